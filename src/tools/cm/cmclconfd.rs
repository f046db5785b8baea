//! `cmclconfd`: the agent that cm commands start on each node over ssh.

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_cluster::node::NodeAgent;

pub static TOOL: Tool = Tool {
    name: "cmclconfd",
    about: "Handle cm commands from other nodes on standard input and output",
    section: 8,
    place: InstallDir::Sbin,
    options: |command| command,
    main,
};

fn main(args: &super::Args) -> Result<Exit, Fail> {
    crate::tools::parse(&TOOL, args)?;
    let agent = NodeAgent::new(Paths::from_env());
    let served = agent.serve(std::io::stdin().lock(), std::io::stdout().lock());
    served.map_err(|error| Fail::new(Exit::Failed, "connection lost").because(error))?;
    Ok(Exit::Done)
}
