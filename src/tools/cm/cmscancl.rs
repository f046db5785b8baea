//! `cmscancl`: reports the software, networks and configuration of each node.

use std::path::PathBuf;

use clap::Args;

use super::Site;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::status;

pub static TOOL: Tool = Tool {
    name: "cmscancl",
    about: "Report the software, networks and configuration of each node",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Only this node
    #[arg(short = 'n', value_name = "NODE")]
    nodes: Vec<String>,
    /// Write to standard output; this is the default
    #[arg(short = 's', conflicts_with = "output")]
    _screen: bool,
    /// Write to this new file
    #[arg(short, value_name = "FILE")]
    output: Option<PathBuf>,
}

fn main(args: &super::Args) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let site = Site::open(None)?;
    let nodes = site.connect_all(&site.nodes_or_all(&options.nodes)?)?;
    let mut exit = Exit::Done;
    let mut sections = Vec::new();
    for report in nodes.for_each(status::scan) {
        match report {
            Ok(section) => sections.push(section),
            Err(error) => {
                exit = Exit::Failed;
                super::warner(&TOOL)(&error.to_string());
                sections.push(format!("NODE {}\n  {error}\n", error.node()));
            }
        }
    }

    let text = sections.join("\n");
    match &options.output {
        Some(path) => super::write_new(path, &text, 0o600)?,
        None => super::print(text.trim_end()),
    }
    Ok(exit)
}
