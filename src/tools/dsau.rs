//! `dsau`: the multi-call program. It is the tool that a link to it is named after, or that its first argument names.

use std::ffi::{CString, OsStr, OsString};
use std::io::Write;
use std::path::Path;

use clap::Args;
use clap_complete::Shell;

use super::fan::{password_keeper, spellings};
use super::{InstallDir, Tool, all};
use dsau_base::diag::{Exit, Fail, Out};

pub static TOOL: Tool = Tool {
    name: "dsau",
    about: "Run one of the Distributed Systems Administration Utilities",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// List the tools, one a line
    #[arg(long)]
    list: bool,
    /// Print the completion script of TOOL for this shell
    #[arg(long, value_name = "SHELL", value_parser = ["bash", "zsh", "fish"], conflicts_with = "list", requires = "words")]
    completion: Option<String>,
    /// The tool and its arguments
    #[arg(value_name = "TOOL", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

fn find(name: &OsStr) -> Option<&'static Tool> {
    let base = Path::new(name).file_name()?;
    all()
        .into_iter()
        .find(|tool| OsStr::new(tool.name) == base && tool.name != TOOL.name)
}

/// Runs the tool that the arguments name.
pub fn dispatch(args: &[OsString]) -> Exit {
    if args.first().is_some_and(|name| password_keeper::is_keeper(name)) {
        return password_keeper::serve().map_or(Exit::Failed, |()| Exit::Done);
    }

    dsau_base::sys::environment::correct_home();
    // A spelling is the name of a similar tool, such as pdsh, whose options are translated.
    match args.first().and_then(|name| find(name)) {
        Some(tool) => {
            // A small program (src/launcher.rs) starts this one as dsau; pkill(1) and killall(1) look for the tool.
            let _ = CString::new(tool.name).map(|name| nix::sys::prctl::set_name(&name));
            super::call(tool, args)
        }
        None => match args.first().and_then(|name| spellings::find(name)) {
            Some(spelling) => spellings::call(spelling, args),
            None => super::call(&TOOL, args),
        },
    }
}

fn no_tool(name: &str) -> Fail {
    Fail::usage(format!("unknown tool '{name}'")).hint("'dsau --list' names them")
}

/// Prints the shell completion of one tool, generated from its clap command.
fn completion(shell: &str, words: &[String]) -> Result<Exit, Fail> {
    let [name] = words else {
        return Err(Fail::usage("--completion takes one tool"));
    };
    let tool = all()
        .into_iter()
        .find(|tool| tool.name == name)
        .ok_or_else(|| no_tool(name))?;
    let generator: Shell = shell.parse().map_err(Fail::usage)?;
    let _ = Out::stdout().write_all(&super::completion::generate(generator, tool));
    Ok(Exit::Done)
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    // ssh starts the executable of csshsetup as SSH_ASKPASS, which is this program.
    if let Some(answer) = dsau_fanout::fan::trust::password::helper(args) {
        return super::fan::csshsetup::print_password(answer);
    }
    if let Some(tool) = args.get(1).and_then(|name| find(name)) {
        return Ok(super::call(tool, &args[1..]));
    }
    if let Some(spelling) = args.get(1).and_then(|name| spellings::find(name)) {
        return Ok(spellings::call(spelling, &args[1..]));
    }
    if super::setup::is_requested(args) {
        return super::setup::main(&args[1..]);
    }

    let options: Options = super::options(&TOOL, args)?;
    if let Some(shell) = &options.completion {
        return completion(shell, &options.words);
    }
    if let Some(name) = options.words.first() {
        return Err(no_tool(name));
    }

    let mut out = Out::stdout();
    for tool in all().into_iter().filter(|tool| tool.name != TOOL.name) {
        let text = if options.list {
            tool.name.to_string()
        } else {
            format!(
                "{:<14} {}",
                tool.name,
                tool.command().get_about().map_or_default(ToString::to_string)
            )
        };
        let _ = out.line(text);
    }
    Ok(Exit::Done)
}
