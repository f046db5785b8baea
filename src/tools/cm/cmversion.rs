//! `cmversion`: the release of Serviceguard whose commands and files this suite follows.

use std::ffi::OsString;

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::sys::Paths;

pub static TOOL: Tool = Tool {
    name: "cmversion",
    about: "Print the release of Serviceguard that the cm commands are compatible with",
    section: 8,
    place: InstallDir::Sbin,
    options: |command| command,
    main,
};

/// Control scripts compare the second and third part, and want at least 11.14.
const RELEASE: &str = "A.11.19.00";

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    crate::tools::parse(&TOOL, args)?;
    let written = Out::stdout().line(RELEASE);
    written.map_err(|error| Fail::new(Exit::Failed, "cannot write the output").because(error))?;
    // Scripts run this to find out whether the cluster commands are there. Without Pacemaker's packages those do not work.
    if let Err(missing) = super::require_engine(&Paths::from_env()) {
        missing.report(TOOL.name);
    }
    Ok(Exit::Done)
}
