//! `cmmodnet`: adds and removes the relocatable addresses of a package.

use std::ffi::OsString;
use std::net::IpAddr;

use clap::Args;

use super::control_script;
use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::sys::Paths;
use dsau_cluster::package::address::{self, AddressError};

pub static TOOL: Tool = Tool {
    name: "cmmodnet",
    about: "Add or remove a relocatable IP address",
    section: 8,
    place: InstallDir::Sbin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    #[command(flatten)]
    change: AddressAction,
    /// Print a line when it is done
    #[arg(short)]
    verbose: bool,
    /// The relocatable address
    #[arg(short, value_name = "ADDRESS")]
    ip: IpAddr,
    /// The address of its subnet, such as 192.10.25.0; a prefix may follow
    subnet: String,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct AddressAction {
    /// Add the address to this node
    #[arg(short)]
    add: bool,
    /// Remove the address from this node
    #[arg(short = 'r')]
    _remove: bool,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let Options {
        change,
        verbose,
        ip,
        subnet,
    } = crate::tools::options(&TOOL, args)?;
    let paths = Paths::from_env();
    crate::tools::cm::require_engine(&paths)?;

    // The package whose control script has called this command. Outside of a control script there is none, and `owner` is empty.
    let package = control_script::package().ok();
    let owner = package.as_deref().unwrap_or_default();
    let (done, result) = if change.add {
        ("added to", address::add(&paths, ip, &subnet, owner))
    } else {
        ("removed from", address::remove(&paths, ip, &subnet, owner))
    };
    // For a control script, an address that is already gone counts as removed. Otherwise the halt of its package would fail.
    if package.is_some() && matches!(result, Err(AddressError::NotConfigured { .. })) {
        return Ok(Exit::Done);
    }

    let interface = result.map_err(|error| Fail::new(Exit::Failed, error))?;
    if verbose {
        let _ = Out::stdout().line(format!("{ip} {done} {}", interface.name));
    }
    Ok(Exit::Done)
}
