//! `cmrunserv`: starts a service of a package, from the package's control script.

use std::ffi::OsString;

use clap::Args;

use super::control_script;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::sys::Paths;
use dsau_cluster::package;

pub static TOOL: Tool = Tool {
    name: "cmrunserv",
    about: "Run a service of a package",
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
    /// Start the service again when it ends, up to N times [0]
    #[arg(short, value_name = "N", conflicts_with = "unlimited")]
    restarts: Option<u32>,
    /// Start the service again whenever it ends
    #[arg(short = 'R')]
    unlimited: bool,
    /// The name of the service
    service: String,
    /// A line for /bin/sh, as one argument
    #[arg(allow_hyphen_values = true)]
    command: String,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let service = options.service;
    // `None` means no limit.
    let restarts = if options.unlimited {
        None
    } else {
        Some(options.restarts.unwrap_or(0))
    };
    let package = control_script::package().map_err(control_script::explain)?;
    package::run_service(&Paths::from_env(), &package, &service, &options.command, restarts)
        .map_err(|why| Fail::new(Exit::Failed, format!("cannot run service {service}")).because(why))
        .map_err(control_script::explain)?;
    if options.verbose {
        let _ = Out::stdout().line(format!("The service {service} of the package {package} is running."));
    }
    Ok(Exit::Done)
}
