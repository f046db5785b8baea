//! `cwall`: a message to everybody who is logged in, on many hosts.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use clap::Args;

use super::survey::Survey;
use super::target_options::TargetOptions;
use super::targets::{GroupsOf, Targets};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_fanout::fan::{Input, Spool};

pub static TOOL: Tool = Tool {
    name: "cwall",
    about: "Send a message to all logged-in users on many hosts",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

/// The longest message, in bytes.
const MAX_MESSAGE: u64 = 64 * 1024;

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    targets: TargetOptions,
    /// The message [default: standard input]
    #[arg(value_name = "MESSAGE", trailing_var_arg = true)]
    words: Vec<OsString>,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let targets = Targets::from_args(&options.targets, &GroupsOf::Dsau)?;
    targets.report_exclusions(TOOL.name, false);
    targets.report_default(TOOL.name);
    if let Some(exit) = targets.dry_run(&options.targets) {
        return Ok(exit);
    }

    let internal = |error: io::Error| Fail::new(Exit::Internal, "cannot buffer the message").because(error);
    let words: Vec<&OsStr> = options.words.iter().map(OsString::as_os_str).collect();
    let mut message = words.join(OsStr::new(" ")).as_bytes().to_vec();
    if words.is_empty() {
        if targets.stdin_used {
            return Err(Fail::usage(
                "standard input cannot be used for both the list of hosts and the message",
            ));
        }
        io::stdin()
            .lock()
            .take(MAX_MESSAGE + 1)
            .read_to_end(&mut message)
            .map_err(internal)?;
    }

    if message.iter().all(u8::is_ascii_whitespace) {
        return Err(Fail::usage("no message given").hint("try 'cwall the cluster goes down at 18:00'"));
    }
    if message.len() as u64 > MAX_MESSAGE {
        return Err(Fail::usage("the message is longer than 64 KiB"));
    }
    if !message.ends_with(b"\n") {
        message.push(b'\n');
    }

    let input = Input::Spool(Arc::new(Spool::of(&message).map_err(internal)?));
    let survey = Survey::ask(TOOL.name, &targets, &input, vec!["wall".into()])?;
    Ok(survey.status())
}
