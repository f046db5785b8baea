//! Whether a running Corosync has the settings of its file. A node can receive the file while no cluster reloads it: when it is
//! halted, or waits for the others.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::config_files::ConfigKind;
use dsau_base::sys::{Paths, child};

/// Whether a setting is compared with its loaded value. Votes are left out, because they change at run time.
fn is_compared(key: &str) -> bool {
    matches!(
        key,
        "cluster_name" | "token" | "host" | "tls" | "timeout" | "sync_timeout"
    ) || (key.starts_with("ring") && key.ends_with("_addr"))
}

/// Whether the compared settings differ. `conf` is corosync.conf(5), and `cmap` the output of corosync-cmapctl(8).
fn differs(conf: &str, cmap: &str) -> bool {
    let written = conf.lines().filter_map(|line| line.trim().split_once(": "));
    // A line reads `totem.token (u32) = 3000`.
    let loaded = cmap.lines().filter_map(|line| {
        let (path, _) = line.split_once(" (")?;
        let (_, value) = line.split_once(") = ")?;
        let (section, _) = path.split_once('.')?;
        let (_, key) = path.rsplit_once('.')?;
        matches!(section, "totem" | "nodelist" | "quorum").then_some((key, value))
    });
    let is_kept = |(key, _): &(&str, &str)| is_compared(key);
    written.filter(is_kept).collect::<BTreeSet<_>>() != loaded.filter(is_kept).collect()
}

/// Whether Corosync runs with other settings than its file has. False if it does not answer.
pub(crate) fn is_outdated(paths: &Paths) -> bool {
    let conf = fs::read_to_string(ConfigKind::Corosync.path(paths));
    let cmap = child::output(&mut Command::new("corosync-cmapctl"), child::QUERY_TIMEOUT);
    match (conf, cmap) {
        (Ok(conf), Ok(cmap)) => cmap.status.success() && differs(&conf, &String::from_utf8_lossy(&cmap.stdout)),
        _ => false,
    }
}

/// Whether Corosync waits longer for a lost node than its file says. False if it does not answer.
pub(crate) fn has_longer_timeout(paths: &Paths) -> bool {
    let conf = fs::read_to_string(ConfigKind::Corosync.path(paths)).unwrap_or_default();
    let written = conf
        .lines()
        .find_map(|line| line.trim().strip_prefix("token: ")?.parse::<u64>().ok());
    let mut command = Command::new("corosync-cmapctl");
    let output = child::output(command.args(["-g", "totem.token"]), child::QUERY_TIMEOUT).ok();
    let loaded = output.and_then(|output| {
        let line = String::from_utf8(output.stdout).ok()?;
        let (_, value) = line.rsplit_once("= ")?;
        value.trim().parse().ok()
    });
    // `None` is less than any `Some`, so the result is false if the loaded value is unknown.
    written.is_some() && loaded > written
}
