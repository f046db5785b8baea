//! `cmmigratepkg`: writes the modular file for a legacy package.

use std::path::PathBuf;

use clap::Args;

use crate::tools::cm::{self, Site};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::text::read_file;
use dsau_cluster::files::write_package;
use dsau_cluster::package::migrate::{MigrateError, migrate};

pub static TOOL: Tool = Tool {
    name: "cmmigratepkg",
    about: "Write a modular package file for a legacy package",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The legacy package
    #[arg(short, value_name = "NAME")]
    package: String,
    /// The package file to create
    #[arg(short, value_name = "FILE")]
    output: PathBuf,
    /// Create this external script from the customer-defined functions
    #[arg(short = 'x', value_name = "SCRIPT")]
    external: Option<PathBuf>,
    /// Turn the customer's own variables into pev_ parameters
    #[arg(short)]
    environment: bool,
    /// Write the services as comments
    #[arg(short = 's')]
    without_services: bool,
}

fn main(args: &cm::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let site = Site::open(None)?;
    let legacy = site.package(&options.package)?;
    let failed = || Fail::new(Exit::Failed, format!("cannot convert package {}", legacy.name));
    if legacy.is_modular() {
        return Err(failed().because("it is already modular"));
    }
    if *legacy.name == "csync" {
        return Err(failed().because("csync_wizard maintains its control script"));
    }

    let script = read_file(&legacy.run_script).map_err(|error| failed().because(error))?;
    let external = options
        .external
        .map(std::path::absolute)
        .transpose()
        .map_err(|error| failed().because(error))?;
    let migrated = migrate(
        legacy,
        &String::from_utf8_lossy(&script),
        external.as_deref(),
        options.environment,
    );
    let migrated = migrated.map_err(|error| match error {
        MigrateError::NeedsScript => failed().because(error).hint("name the script to create with -x"),
        MigrateError::NoTemplate | MigrateError::TwoScripts => failed()
            .because(error)
            .hint("it keeps working as a legacy package; 'cmmakepkg' generates a modular template"),
        error => failed().because(error),
    })?;

    // With `-s`, the lines of the services become comments.
    let output_line = |line: &str| {
        let commented = options.without_services && line.starts_with("service_");
        format!("{}{line}\n", if commented { "#" } else { "" })
    };
    let with_comments = true;
    let text: String = write_package(&migrated.config, with_comments)
        .lines()
        .map(output_line)
        .collect();
    cm::write_new(&options.output, &text, 0o600)?;
    if let (Some(path), Some(script)) = (&external, &migrated.script) {
        // The package file is of no use without its script, so it is removed if the script cannot be written.
        cm::write_new(path, script, 0o700).inspect_err(|_| drop(std::fs::remove_file(&options.output)))?;
    }
    for warning in &migrated.warnings {
        cm::warner(&TOOL)(warning);
    }
    Ok(Exit::Done)
}
