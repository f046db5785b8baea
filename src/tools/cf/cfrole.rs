//! `cfrole`: lists, adds, compares and updates the roles of a site.

mod add;
mod context;
mod diff;
mod list;
mod show;
mod source;
mod update;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;

use self::context::Context;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, stderr_line};
use dsau_base::sys::Paths;
use dsau_roles::Site;

pub static TOOL: Tool = Tool {
    name: "cfrole",
    about: "List, add, compare and update the roles of a site",
    section: 1,
    place: InstallDir::Bin,
    options: add_options,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Work on the site that has DIR [default: the site of the current directory, or else that of this master]
    #[arg(short = 'C', long, value_name = "DIR", global = true)]
    directory: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the roles of the site and of the library, with their states
    List(list::Options),
    /// Describe a role: its purpose, systems and values
    Show(show::Options),
    /// Copy roles into the site, from the library or a git repository
    Add(add::Options),
    /// Show what an update would change, and what was edited locally
    Diff(diff::Options),
    /// Replace copies by the version that their source has now
    Update(update::Options),
}

fn add_options(command: clap::Command) -> clap::Command {
    Options::augment_args(command).disable_help_subcommand(true)
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let Some(command) = options.command else {
        return Err(Fail::usage("missing command: list, show, add, diff or update").hint("try 'cfrole --help'"));
    };

    let context = Context::new(options.directory.as_deref())?;
    match command {
        Command::List(options) => list::run(&context, &options),
        Command::Show(options) => show::run(&context, &options),
        Command::Add(options) => add::run(&context, &options),
        Command::Diff(options) => diff::run(&context, &options),
        Command::Update(options) => update::run(&context, &options),
    }
}

/// Says in one line which unedited copies of the site in `dir` differ from the library.
pub(super) fn mention_updates(program: &str, dir: &Path) {
    let outdated = Site::at(dir).outdated(&context::library(&Paths::from_env()));
    if !outdated.is_empty() {
        let noun = if outdated.len() == 1 { "role" } else { "roles" };
        let names = outdated.join(", ");
        stderr_line(&format!(
            "{program}: the library has another version of the {noun} {names}; see 'cfrole diff' and 'cfrole update'"
        ));
    }
}
