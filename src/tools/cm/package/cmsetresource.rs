//! `cmsetresource`: sets a generic resource on this node.

use clap::Args;

use crate::tools::cm::{self, Site};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::package::resources::{self, Value};

pub static TOOL: Tool = Tool {
    name: "cmsetresource",
    about: "Set the status or value of a generic resource on this node",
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
    /// The status of a resource without up criteria
    #[arg(short, value_parser = ["up", "down"], ignore_case = true, conflicts_with = "value")]
    status: Option<String>,
    /// The value of a resource with up criteria
    #[arg(required_unless_present = "status", allow_negative_numbers = true)]
    value: Option<i32>,
}

fn main(args: &cm::Args) -> Result<Exit, Fail> {
    let Options {
        resource,
        status,
        value,
    } = crate::tools::options(&TOOL, args)?;
    let is_up = status.is_some_and(|status| status.eq_ignore_ascii_case("up"));
    let value = value.map_or(Value::Status(is_up), Value::Number);
    resources::set(&Site::open(None)?.paths, &resource, value).map_err(|error| Fail::new(Exit::Failed, error))?;
    Ok(Exit::Done)
}
