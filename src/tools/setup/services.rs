//! What the scripts of a package do besides installing files: the user of cfservd, SELinux labels, and the services.
//!
//! A failure leaves the installation usable, and the programs report it themselves. Below `DSAU_ROOT`, only the start scripts are called.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use dsau_base::sys::{Paths, child};

/// The limit for a start script, systemctl or the labelling of files.
const STEP_TIMEOUT: Duration = Duration::from_secs(900);
const LABELS: &str = "/opt/dsau/libexec/selinux_labels";
const UNITS: [&str; 5] = [
    "cfservd.service",
    "cfexecd.service",
    "cmcluster.service",
    "clogd.service",
    "clog_tail.service",
];
/// Each daemon with its start script. A cluster node is left as it is.
const DAEMONS: [(&str, &str); 4] = [
    ("cfservd", "cfservd"),
    ("cfexecd", "cfexecd"),
    ("clog_tail", "clog"),
    ("clogd", "clog"),
];

/// Provides what the services need, once the files are installed.
pub(super) fn prepare(paths: &Paths) {
    if is_this_machine(paths) {
        let _ = child::status(Command::new(LABELS).arg("install"), STEP_TIMEOUT);
        // Without its own user, cfservd takes nobody.
        let _ = child::output(Command::new("systemd-sysusers").arg("dsau.conf"), STEP_TIMEOUT);
    }
}

/// Starts what an earlier installation has left configured, as a boot would.
pub(super) fn start(paths: &Paths) {
    if !has_systemd(paths) {
        return;
    }
    systemctl(&["daemon-reload"]);
    systemctl(&[&["--quiet", "preset"], &UNITS[..]].concat());
    for daemon in configured_daemons(paths) {
        systemctl(&["--quiet", "enable", "--now", daemon]);
    }
}

/// Gives the running daemons their new programs.
pub(super) fn restart(paths: &Paths) {
    if !has_systemd(paths) {
        return;
    }
    systemctl(&["daemon-reload"]);
    for daemon in configured_daemons(paths) {
        systemctl(&["try-restart", daemon]);
    }
}

/// Stops and disables the services, before their files are removed.
pub(super) fn remove(paths: &Paths) {
    for script in ["clog", "cfexecd", "cfservd"] {
        run_script(paths, script, &["stop"]);
    }
    if has_systemd(paths) {
        systemctl(&["daemon-reload"]);
        systemctl(&[&["--quiet", "disable"], &UNITS[..]].concat());
    }
    if is_this_machine(paths) {
        let _ = child::status(Command::new(LABELS).arg("remove"), STEP_TIMEOUT);
    }
}

fn configured_daemons(paths: &Paths) -> impl Iterator<Item = &'static str> {
    DAEMONS
        .into_iter()
        .filter(|(daemon, script)| run_script(paths, script, &["configured", daemon]))
        .map(|(daemon, _)| daemon)
}

/// Returns whether the start script has succeeded.
fn run_script(paths: &Paths, script: &str, words: &[&str]) -> bool {
    let mut command = Command::new(paths.init_d().join(script));
    child::status(command.args(words).stdout(Stdio::null()), STEP_TIMEOUT).is_ok_and(|status| status.success())
}

fn systemctl(words: &[&str]) {
    let _ = child::status(Command::new("systemctl").args(words), STEP_TIMEOUT);
}

fn is_this_machine(paths: &Paths) -> bool {
    paths.at("/") == Path::new("/")
}

fn has_systemd(paths: &Paths) -> bool {
    is_this_machine(paths) && Path::new("/run/systemd/system").is_dir()
}
