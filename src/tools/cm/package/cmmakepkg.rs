//! `cmmakepkg`: makes a package file and its control script.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_cluster::files::{control_script, package_template, read_package};

/// See cmmakepkg(8).
pub static TOOL: Tool = Tool {
    name: "cmmakepkg",
    section: 8,
    place: InstallDir::Sbin,
    command,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    kind: FileKind,
    /// The name of the package; without it, that of FILE up to the first dot
    #[arg(short, value_name = "NAME")]
    name: Option<String>,
    /// The file to create; the default is standard output
    file: Option<PathBuf>,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct FileKind {
    /// A package file, with a comment for each keyword
    #[arg(short = 'p')]
    _package: bool,
    /// A control script for file systems, addresses and services
    #[arg(short)]
    script: bool,
}

fn command() -> clap::Command {
    Options::augment_args(crate::tools::base(
        "cmmakepkg",
        "Make a package file, or its control script, to be filled in",
    ))
}

fn main(args: &crate::tools::cm::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let file = options.file.as_deref();
    let (text, mode) = if options.kind.script {
        (control_script(), 0o755)
    } else {
        let stem = file.and_then(|file| file.file_name()?.to_str()?.split('.').next());
        let stem = stem.filter(|stem| !stem.is_empty()).unwrap_or("package1");
        let name = options.name.as_deref().unwrap_or(stem);
        let text = package_template(name);
        if let Err(problems) = read_package("", text.as_bytes()) {
            let why = problems
                .first()
                .map(|problem| problem.message.clone())
                .unwrap_or_default();
            return Err(Fail::new(Exit::Failed, why).hint("name the package with -n"));
        }
        (text, 0o644)
    };
    match file {
        Some(path) => crate::tools::cm::write_new(path, &text, mode)?,
        None => {
            let _ = Out::stdout().write_all(text.as_bytes());
        }
    }
    Ok(Exit::Done)
}
