//! `cmgetpkgenv`: prints the parameters of a package as shell variables.

use clap::Args;

use crate::tools::cm::{self, Site};
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail};
use dsau_cluster::files::package_environment;

pub static TOOL: Tool = Tool {
    name: "cmgetpkgenv",
    about: "Print the parameters of a package as shell variables",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// The name of the package
    package: String,
}

fn main(args: &cm::Args) -> Result<Exit, Fail> {
    let Options { package } = crate::tools::options(&TOOL, args)?;
    cm::print(package_environment(Site::open(None)?.package(&package)?).trim_end());
    Ok(Exit::Done)
}
