//! `cmmakepkg`: writes a package file, or the control script of a legacy package.

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::tools::cm;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::text::{self, read_file};
use dsau_cluster::control::ProposalError;
use dsau_cluster::files::{self, BASE_MODULES, Detail, MODULES, TemplateError};
use dsau_cluster::model::PackageConfig;

pub static TOOL: Tool = Tool {
    name: "cmmakepkg",
    about: "Generate a template for a package file or a control script",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Add this module to a modular package; may be repeated. The default is sg/all
    #[arg(short, value_name = "MODULE", conflicts_with_all = ["package", "script"])]
    modules: Vec<String>,
    /// The configuration file of the toolkit that -m names; its settings become parameters
    #[arg(short, value_name = "FILE", requires = "modules", conflicts_with = "list")]
    toolkit: Option<PathBuf>,
    /// Begin with the parameters of this modular package file
    #[arg(short, value_name = "FILE", group = "kind")]
    input: Option<PathBuf>,
    /// Rewrite this modular package file for the current modules
    #[arg(short, value_name = "FILE", group = "kind")]
    upgrade: Option<PathBuf>,
    /// List the modules
    #[arg(short, group = "kind", conflicts_with_all = ["name", "file"])]
    list: bool,
    /// A legacy package file, with a comment for each keyword
    #[arg(short, group = "kind")]
    package: bool,
    /// A legacy control script for file systems, addresses and services
    #[arg(short, group = "kind")]
    script: bool,
    /// The comments of a modular file: 0 none, 1 headings, 2 all
    #[arg(short, value_name = "LEVEL", value_parser = clap::value_parser!(u8).range(0..=2), conflicts_with_all = ["package", "script"])]
    verbosity: Option<u8>,
    /// The name of the package; without it, that of FILE up to the first dot
    #[arg(short, value_name = "NAME")]
    name: Option<String>,
    /// The file to create; the default is standard output
    file: Option<PathBuf>,
}

fn main(args: &cm::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let file = options.file.as_deref();
    // `mode` is that of the file to create. `-l` excludes a file, so its mode is not used.
    let (text, mode) = if options.list {
        (list(&options)?, 0)
    } else if options.script {
        (files::control_script(), 0o755)
    } else {
        let name = options.name.as_deref().unwrap_or(default_name(file));
        let text = if options.package {
            files::package_template(name)
        } else {
            modular(&options, name)?
        };
        check_template(&text, name)?;

        // What comes from another file may include passwords.
        let is_copied = options.input.is_some() || options.upgrade.is_some() || options.toolkit.is_some();
        (text, if is_copied { 0o600 } else { 0o644 })
    };
    match file {
        Some(path) => cm::write_new(path, &text, mode)?,
        None => {
            let _ = Out::stdout().write_all(text.as_bytes());
        }
    }
    Ok(Exit::Done)
}

/// The name of the file up to its first dot, or else `package1`.
fn default_name(file: Option<&Path>) -> &str {
    let file_name = file.and_then(Path::file_name).and_then(|name| name.to_str());
    match file_name.and_then(|name| name.split('.').next()) {
        Some("") | None => "package1",
        Some(stem) => stem,
    }
}

/// Reads the generated text back, and fails with its first problem, such as an invalid package `name`.
fn check_template(text: &str, name: &str) -> Result<(), Fail> {
    let problems = files::read_package("", text.as_bytes()).err().unwrap_or_default();
    let Some(problem) = problems.into_iter().next() else {
        return Ok(());
    };

    let fail = Fail::new(Exit::Failed, problem.message);
    // If the faulty line is the one with the name of the package, the user can correct it with `-n`.
    let line_index = problem.pos.line.saturating_sub(1) as usize;
    if text.lines().nth(line_index).is_some_and(|line| line.ends_with(name)) {
        return Err(fail.hint("name the package with -n"));
    }
    Err(fail)
}

fn refused(error: TemplateError) -> Fail {
    match error {
        TemplateError::UnknownModule(_) => Fail::new(Exit::Failed, error)
            .hint("'cmmakepkg -l' lists the modules; a toolkit needs -t with its configuration file"),
        error => Fail::new(Exit::Failed, error),
    }
}

fn is_built_in(name: &str) -> bool {
    BASE_MODULES.iter().chain(MODULES).any(|module| module.name == name)
}

fn list(options: &Options) -> Result<String, Fail> {
    if let Some(name) = options.modules.iter().find(|name| !is_built_in(name)) {
        return Err(refused(TemplateError::UnknownModule(name.clone())));
    }
    Ok(BASE_MODULES
        .iter()
        .chain(MODULES)
        .filter(|module| options.modules.is_empty() || options.modules.iter().any(|name| name == module.name))
        .map(|module| match options.verbosity {
            Some(0) => format!("{}\n", module.name),
            _ => format!("{:<22}{}\n", module.name, module.about),
        })
        .collect())
}

fn read_modular(path: &Path) -> Result<PackageConfig, Fail> {
    let bytes = read_file(path).map_err(|error| Fail::new(Exit::Failed, error))?;
    let config = files::read_package(&path.to_string_lossy(), &bytes)
        .and_then(files::Checked::without_mistakes)
        .map_err(|problems| cm::refused(&TOOL, ProposalError::Files(problems)))?
        .config;
    if !config.is_modular() {
        let fail = Fail::new(Exit::Failed, format!("{} is a legacy package file", path.display()));
        return Err(fail.hint("cmmigratepkg(8) converts a legacy package"));
    }
    Ok(config)
}

/// The text of a modular package file.
fn modular(options: &Options, name: &str) -> Result<String, Fail> {
    let earlier = options.input.as_deref().or(options.upgrade.as_deref());
    let mut config = earlier.map_or_else(|| Ok(files::new_modular(name)), read_modular)?;
    if let Some(name) = &options.name {
        config.name = name.clone().into();
    }

    // `names` are the modules to add. With `-t`, the one module that is not built in is the toolkit. It is taken out of `names`, and
    // added to the configuration directly, with version 1 and the settings of its file as parameters.
    let mut names = options.modules.clone();
    if let Some(path) = &options.toolkit {
        let toolkits: Vec<String> = names.extract_if(.., |name| !is_built_in(name)).collect();
        let [toolkit] = toolkits.as_slice() else {
            return Err(Fail::usage("-t needs exactly one -m that names a toolkit"));
        };

        let failed = || Fail::new(Exit::Failed, format!("cannot read {}", path.display()));
        let bytes = read_file(path).map_err(|error| Fail::new(Exit::Failed, error))?;
        let bytes = text::read(&bytes).map_err(|error| failed().because(error))?;
        let parameters = files::toolkit_parameters(toolkit, &String::from_utf8_lossy(&bytes));
        let modules = config.modules.get_or_insert_default();
        modules
            .toolkit
            .extend(parameters.map_err(|error| failed().because(error))?);
        modules.names.push((toolkit.clone(), Some("1".to_string())));
        cm::warner(&TOOL)(&format!(
            "add the {toolkit} script as an external_script: otherwise it will not be run"
        ));
    } else if names.is_empty() && earlier.is_none() {
        names.push("sg/all".to_string());
    }

    let detail = match options.verbosity {
        Some(0) => Detail::Bare,
        Some(1) => Detail::Headings,
        _ => Detail::Full,
    };
    files::modular_template(config, &names, detail).map_err(refused)
}
