//! Gives a test a network of its own, in which it is root. An agent calls its master on the standard port, and reads the files of a master
//! with a loopback address directly. So the machines need other addresses.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::{env, thread};

/// Set for the process in the namespace.
const MARK: &str = "DSAU_TEST_IN_NAMESPACE";
/// Every address of this network is a local one there.
pub const NETWORK: [u8; 2] = [10, 80];

/// A shell in the namespace, which executes its arguments.
fn unshare() -> Command {
    let [first, second] = NETWORK;
    let script = format!(
        "PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && ip route add local {first}.{second}.0.0/16 dev lo && exec \"$@\""
    );

    let mut command = Command::new("unshare");
    if !support::user().uid.is_root() {
        command.arg("--map-root-user");
    }
    command.args(["--net", "sh", "-c", &script, "sh"]);
    command
}

/// What this machine lacks.
fn missing() -> Option<&'static str> {
    if let Some(program) = testkit::missing(&["age", "curl", "tar", "unshare", "mount"]) {
        return Some(program);
    }

    let mounts = "mount -n --bind /tmp /opt && mount -n --bind /tmp /srv";
    let probe = unshare().args(["unshare", "--mount", "sh", "-c", mounts]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return Some("namespaces");
    }

    let used = [support::programs().canonicalize().unwrap(), env::temp_dir()];
    let is_hidden = used
        .iter()
        .any(|dir| dir.starts_with("/opt") || dir.starts_with("/srv"));
    is_hidden.then_some("a project and a TMPDIR outside of /opt and /srv")
}

/// Runs the current test again in the namespace, where it calls `test`.
pub fn run(test: impl FnOnce()) {
    if env::var_os(MARK).is_some() {
        return test();
    }
    if let Some(need) = missing() {
        return testkit::skip(format_args!("needs {need}"));
    }

    // The summary of that harness must not count as a second test.
    let mut child = unshare()
        .arg(env::current_exe().unwrap())
        .args([
            "--exact",
            "--include-ignored",
            "--nocapture",
            thread::current().name().unwrap(),
        ])
        .env(MARK, "1")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    for line in BufReader::new(child.stderr.take().unwrap()).lines() {
        println!("{}", line.unwrap());
    }
    assert!(child.wait().unwrap().success(), "the test has failed in its namespace");
}
