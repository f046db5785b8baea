//! `cmhaltserv`: ends a service of a package, from the package's control script.

use std::ffi::OsString;

use clap::Args;

use super::control_script;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::sys::Paths;
use dsau_cluster::package;

pub static TOOL: Tool = Tool {
    name: "cmhaltserv",
    about: "Halt a service of a package",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Print a line when it is done
    #[arg(short)]
    verbose: bool,
    /// The name of the service
    service: String,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let Options { verbose, service } = crate::tools::options(&TOOL, args)?;
    let package = control_script::package().map_err(control_script::explain)?;
    package::halt_service(&Paths::from_env(), &package, &service)
        .map_err(|why| Fail::new(Exit::Failed, format!("cannot halt service {service}")).because(why))
        .map_err(control_script::explain)?;
    if verbose {
        let _ = Out::stdout().line(format!("The service {service} of the package {package} is halted."));
    }
    Ok(Exit::Done)
}
