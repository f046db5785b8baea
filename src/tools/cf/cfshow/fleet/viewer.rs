//! The overview for a user without root. sudo(8) decides who may see it, and runs one fixed command that only reads; text, page
//! and metrics are made with the user's own rights.

use std::io::ErrorKind;
use std::process::{Command, Stdio};

use crate::tools::fan::master::export::ARGUMENTS;
use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_master::Master;
use dsau_master::fleet::Overview;

/// Whether this user can read the records of the master directly.
pub(super) fn can_read(master: &Master) -> bool {
    let paths = master.paths();
    let is_denied = |dir: &std::path::Path| {
        dir.read_dir()
            .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    };
    // Other users have a work directory of their own. They can read it, but it has no reports, so it does not count.
    paths.work() == paths.at("/var/opt/dsau/cfengine") && !is_denied(&paths.state()) && !is_denied(master.records())
}

/// Gets the overview from `sudo cfshow --fleet --export`.
#[expect(clippy::disallowed_methods, reason = "a user cannot kill what sudo runs")]
pub(super) fn overview(paths: &Paths) -> Result<Overview, Fail> {
    let program = paths.opt().join("sbin/cfshow");
    let sudo = |options: &[&str]| {
        let mut command = Command::new("sudo");
        command.args(options).arg(&program).args(ARGUMENTS).stdin(Stdio::null());
        command
    };
    // `sudo -l` only asks whether the command is allowed. Trying a forbidden command would make sudo report an incident.
    let allowed = sudo(&["-n", "-l"]).output();
    if !allowed.is_ok_and(|output| output.status.success()) {
        let rule = format!(
            "USER ALL=(root) NOPASSWD: {} {}",
            program.display(),
            ARGUMENTS.join(" ")
        );
        return Err(Fail::new(
            Exit::Failed,
            "permission denied: you are not allowed to see the overview",
        )
        .hint(format!("run this as root, or have a line added to sudoers: {rule}")));
    }

    let cannot = || Fail::new(Exit::Failed, "cannot get the overview through sudo");
    let output = sudo(&["-n"])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| cannot().because(error))?;
    if !output.status.success() {
        return Err(cannot().hint("run this as root, or see \"Access without root\" in cfshow(8)"));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| cannot().because(error))
}
