//! `cmgetresource`: prints the value of a generic resource on this node.

use clap::Args;

use crate::tools::cm::{self, Site};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::package::resources;

pub static TOOL: Tool = Tool {
    name: "cmgetresource",
    about: "Print the status or value of a generic resource on this node",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The name of the resource
    #[arg(short, value_name = "NAME")]
    resource: String,
}

fn main(args: &cm::Args) -> Result<Exit, Fail> {
    let Options { resource } = crate::tools::options(&TOOL, args)?;
    let value = resources::get(&Site::open(None)?.paths, &resource).map_err(|error| Fail::new(Exit::Failed, error))?;
    cm::print(value.as_deref().unwrap_or("unknown"));
    Ok(Exit::Done)
}
