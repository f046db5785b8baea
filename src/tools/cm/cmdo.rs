//! `cmdo`: runs a command on one node after the other.

use clap::Args;

use super::Site;
use super::cmexec::RemoteCommand;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};

pub static TOOL: Tool = Tool {
    name: "cmdo",
    about: "Run a command on each cluster node in turn",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Only on this node
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    command: RemoteCommand,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let site = Site::open(None)?;
    let mut failed = Vec::new();
    for node in site.nodes_or_all(&options.nodes)? {
        super::print(&format!("## Executing on node {node}:"));
        match options.command.run(&site, node) {
            Ok(0) => {}
            Ok(_) => failed.push(node),
            Err(fail) => {
                fail.report(TOOL.name);
                failed.push(node);
            }
        }
    }

    if failed.is_empty() {
        return Ok(Exit::Done);
    }
    Err(Fail::new(
        Exit::Failed,
        format!("the command failed on {}", failed.join(", ")),
    ))
}
