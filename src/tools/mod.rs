//! The tools: command lines, and glue to the modules that do the work.
//!
//! The multi-call program, completions, checks of man pages, and package lists use the table [`all`]. A bin names its own
//! [`Tool`] instead, because the table would link every tool into it.

pub mod cf;
pub mod cm;
mod completion;
pub mod csync;
pub mod dsau;
pub mod fan;
pub mod logs;
mod packaged;
mod setup;

use std::ffi::OsString;
use std::process::ExitCode;

use dsau_base::diag::{self, Exit, Fail};

/// The directory of a tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstallDir {
    /// `/opt/dsau/bin`
    Bin,
    /// `/opt/dsau/sbin`
    Sbin,
}

pub struct Tool {
    pub name: &'static str,
    /// One line for `--help`.
    pub about: &'static str,
    /// The section of its man page.
    pub section: u8,
    pub place: InstallDir,
    /// Adds its options to the command line that all tools share.
    pub options: fn(clap::Command) -> clap::Command,
    /// `args[0]` is the program name.
    pub main: fn(args: &[OsString]) -> Result<Exit, Fail>,
}

impl Tool {
    /// The command line, also used for completions and checks of the man page.
    pub fn command(&self) -> clap::Command {
        let shared = clap::Command::new(self.name)
            .version(env!("CARGO_PKG_VERSION"))
            .about(self.about)
            .color(clap::ColorChoice::Never)
            // The last one of repeated options wins, because scripts and cfservd add options of their own.
            .args_override_self(true);
        (self.options)(shared)
    }
}

/// All tools, sorted by name.
pub fn all() -> Vec<&'static Tool> {
    let mut tools = [
        cf::TOOLS,
        cm::TOOLS,
        cm::package::TOOLS,
        csync::TOOLS,
        fan::TOOLS,
        logs::TOOLS,
    ]
    .concat();
    tools.push(&dsau::TOOL);
    tools.sort_by_key(|tool| tool.name);
    tools
}

/// The `main` of a bin that is not a cluster command.
pub fn run(tool: &'static Tool) -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    // `call` is avoided here, because it would link the cluster code into the bin.
    ExitCode::from(exit_status(tool, (tool.main)(&args)).code())
}

/// Runs a tool, prints its error, and returns its exit status.
pub fn call(tool: &'static Tool, args: &[OsString]) -> Exit {
    let ended = (tool.main)(args);
    cm::conclude(matches!(ended, Ok(Exit::Done)));
    exit_status(tool, ended)
}

/// Prints the error of a tool, if it has one, and returns its exit status.
fn exit_status(tool: &Tool, ended: Result<Exit, Fail>) -> Exit {
    for damage in dsau_transfer::state::take_damage() {
        diag::stderr_line(&format!("{}: warning: {damage}", tool.name));
    }

    // Output that could not be written fails a tool that has no error of its own.
    let result = match (ended, diag::lost_output()) {
        (Ok(_), Some(error)) => Err(Fail::new(Exit::Failed, "cannot write the output").because(error)),
        (ended, _) => ended,
    };
    match result {
        Ok(exit) => exit,
        Err(fail) => {
            fail.report(tool.name);
            fail.exit()
        }
    }
}

/// Parses arguments. `--help` and `--version` print and end with status 0. A wrong option is reported in one sentence with a
/// hint to `--help`, and ends with status 2.
pub fn parse(tool: &Tool, args: &[OsString]) -> Result<clap::ArgMatches, Fail> {
    use clap::error::ErrorKind;
    tool.command()
        .try_get_matches_from(args)
        .map_err(|error| match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
                use std::io::Write;
                let _ = write!(diag::Out::stdout(), "{}", error.render());
                Fail::silent(Exit::Done)
            }
            _ => {
                let text = error.render().to_string();
                // clap lists missing arguments on indented lines below the sentence.
                let mut lines = text.lines();
                let mut message = lines
                    .next()
                    .unwrap_or_default()
                    .trim_start_matches("error: ")
                    .to_string();
                for line in lines.take_while(|line| line.starts_with(' ')) {
                    message.push(' ');
                    message.push_str(line.trim());
                }
                Fail::usage(message).hint(format!("try '{} --help'", tool.name))
            }
        })
}

/// As [`parse`], into the struct of the tool's options.
pub fn options<T: clap::FromArgMatches>(tool: &Tool, args: &[OsString]) -> Result<T, Fail> {
    T::from_arg_matches(&parse(tool, args)?).map_err(Fail::usage)
}
