//! `cmexec`: runs a command on a node.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use clap::Args;

use super::Site;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::hosts::Host;
use dsau_base::sys::child;
use dsau_cluster::node::root_ssh;

/// The exit status for a command that a signal has ended.
const KILLED_BY_SIGNAL: u8 = 255;

pub static TOOL: Tool = Tool {
    name: "cmexec",
    about: "Run a command on a node of the cluster",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The node
    node: String,
    #[command(flatten)]
    command: RemoteCommand,
}

// The options that cmexec and cmdo share. This is no doc comment, because clap would print that as the description of the tool.
#[derive(clap::Args)]
pub(super) struct RemoteCommand {
    /// Give up after this time
    #[arg(short, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    timeout: Option<u32>,
    /// The command; the shell of root on the node reads it
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    pub words: Vec<OsString>,
}

impl RemoteCommand {
    /// Runs the command on `node` with the input and output of this process, and returns its exit status.
    pub fn run(&self, site: &Site, node: &str) -> Result<u8, Fail> {
        let launch = if node == site.here {
            dsau_fanout::ssh::local(&self.words)
        } else {
            let host = Host::named(node).map_err(|error| Fail::new(Exit::Failed, error))?;
            root_ssh().launch(&host, &self.words)
        };
        let failed = |error| Fail::new(Exit::Failed, format!("cannot run the command on {node}")).because(error);
        let mut words = launch.argv.iter();
        let mut command = Command::new(words.next().cloned().unwrap_or_default());
        let mut child = command.args(words).envs(launch.env).spawn().map_err(failed)?;
        let seconds = self.timeout.map_or(u64::MAX, u64::from);
        match child::wait_or_kill(&mut child, Duration::from_secs(seconds)) {
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => Err(Fail::new(
                Exit::Failed,
                format!("the command on {node} timed out after {seconds} s"),
            )),
            status => Ok(status
                .map_err(failed)?
                .code()
                .map_or(KILLED_BY_SIGNAL, |code| code as u8)),
        }
    }
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let site = Site::open(None)?;
    site.check_node(&options.node)?;
    Ok(match options.command.run(&site, &options.node)? {
        0 => Exit::Done,
        status => Exit::Code(status),
    })
}
