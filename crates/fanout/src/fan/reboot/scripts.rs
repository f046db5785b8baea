//! Puts the shell scripts for the hosts together.

use crate::ssh;

const PACKAGES: &str = include_str!("packages.sh");

/// Calls a function of host.sh. The arguments are part of the script, so no process list shows them.
pub(super) fn host_script(call: &[&[u8]]) -> Vec<u8> {
    let parts = [PACKAGES, include_str!("needed.sh"), include_str!("host.sh")];
    let mut script = ssh::without_comments(&parts.concat()).into_bytes();
    script.extend(bstr::join(" ", call.iter().map(|word| ssh::quote(word))));
    script
}

/// Upgrades all packages of a host, and prints `NAME OLD -> NEW` for each. It waits this many seconds for other package managers.
pub fn upgrade_script(seconds: u64) -> Vec<u8> {
    format!("#!/bin/sh\n{}upgrade {seconds}\n", ssh::without_comments(PACKAGES)).into_bytes()
}

/// As [`upgrade_script`], for this machine. The upgrade goes on if the script is killed.
pub fn local_upgrade_script(seconds: u64) -> Vec<u8> {
    host_script(&[b"upgrade_here", &upgrade_script(seconds)])
}
