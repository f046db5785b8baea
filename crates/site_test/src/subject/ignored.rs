//! What a container leaves out, or accepts without acting on it. No observation shows the latter, so it is known by name.

use std::collections::BTreeSet;

use bstr::ByteSlice;

use super::files::path_of;
use super::tree::SiteTree;
use dsau_policy::Section;
use dsau_policy::test_host::{MachineNeed, machine_need};
use dsau_site_check::HostSummary;

/// The beginnings of the paths with each need, separated by blanks.
const PATHS: [(MachineNeed, &str); 6] = [
    (
        MachineNeed::Devices,
        "/etc/fstab /etc/crypttab /etc/exports /etc/lvm /etc/mdadm /etc/multipath /etc/udev /etc/auto.",
    ),
    (
        MachineNeed::Network,
        "/etc/network/ /etc/netplan /etc/NetworkManager /etc/systemd/network/ /etc/sysconfig/network /etc/dhcp/dhclient /etc/resolv.conf \
         /etc/systemd/resolved.conf",
    ),
    (MachineNeed::Modules, "/etc/modules /etc/modprobe.d"),
    (
        MachineNeed::KernelSettings,
        "/etc/sysctl. /etc/security/limits /etc/apparmor /etc/selinux /etc/audit /boot/ /etc/default/grub /etc/grub.d /etc/initramfs-tools \
         /etc/dracut /etc/kernel",
    ),
    (MachineNeed::Clock, "/etc/chrony /etc/ntp /etc/systemd/timesyncd.conf"),
    (MachineNeed::Cluster, "/etc/cmcluster"),
];

/// The beginnings of the settings of a unit that need privileges on the machine, or its controllers of cgroups. Without them, systemd
/// starts the unit all the same.
const UNIT_SETTINGS: &str = "IPAddress IPIngress IPEgress SocketBind RestrictNetworkInterfaces RestrictFileSystems DeviceAllow DevicePolicy \
    MemoryM MemoryHigh MemoryL MemorySwap CPUQuota CPUWeight AllowedCPUs TasksMax IOWeight IORead IOWrite OOMScoreAdjust Nice Limit \
    AppArmorProfile SELinuxContext";

/// The daemons of these files read them, and act only later.
const JOBS: &str = "/etc/cron /etc/anacrontab /var/spool/cron /etc/logrotate";
/// systemd reports the mistakes in these files only to the log of the kernel.
const EARLY_SETTINGS: &str = "/etc/systemd/system.conf /etc/systemd/journald.conf";

/// Why a file may have no effect in a test.
fn need_of_path(path: &[u8]) -> Option<String> {
    let is_among = |starts: &str| starts.split(' ').any(|start| path.starts_with(start.as_bytes()));
    if is_among(EARLY_SETTINGS) {
        return Some("a container does not show what systemd ignores there".into());
    }
    if is_among(JOBS) {
        return Some("a test does not wait for scheduled jobs".into());
    }
    PATHS
        .iter()
        .find(|(_, starts)| is_among(starts))
        .map(|(need, _)| need.to_string())
}

/// The unit that a file defines, or of which it is a drop-in.
pub(super) fn unit_of(path: &[u8]) -> Option<String> {
    let (_, rest) = path.split_once_str("/systemd/system/")?;
    let name = match rest.split_once_str("/") {
        Some((dir, _)) => dir.strip_suffix(b".d")?,
        None => rest,
    };
    name.contains(&b'.').then(|| name.to_str_lossy().into_owned())
}

fn unenforced_settings(unit: &[u8]) -> BTreeSet<String> {
    unit.lines()
        .filter_map(|line| Some(line.split_once_str("=")?.0.trim().to_str_lossy()))
        .filter(|key| UNIT_SETTINGS.split(' ').any(|start| key.starts_with(start)))
        .map(|key| format!("{key}="))
        .collect()
}

/// A line for each such rule and file of a host.
pub(super) fn by_container(tree: &SiteTree, summary: &HostSummary) -> Vec<String> {
    let mut lines = Vec::new();
    for rule in &summary.rules {
        let place = format!("{}:{}", rule.pos.file, rule.pos.line);
        let path = match rule.section {
            Section::EditFiles | Section::Links | Section::Disable => summary.context.expand(rule.promiser.as_bstr()),
            Section::Resolve => "/etc/resolv.conf".into(),
            _ => "".into(),
        };
        lines.extend(machine_need(rule, &summary.context).map(|need| format!("{place}: {need}")));
        lines.extend(need_of_path(&path).map(|need| format!("{place}: it changes {path}, but {need}")));
    }

    for file in &summary.files {
        let destination = file.destination.as_os_str().as_encoded_bytes();
        lines.extend(need_of_path(destination).map(|need| format!("{}: {need}", file.source)));
        if unit_of(destination).is_some() {
            let text = file.rendered.clone().or_else(|| tree.files.content(&file.source).ok());
            let settings = Vec::from_iter(unenforced_settings(&text.unwrap_or_default())).join(", ");
            if !settings.is_empty() {
                lines.push(format!("{}: a container may not enforce {settings}", file.source));
            }
        }
        if tree.files.has_own_access(path_of(&file.source)) {
            lines.push(format!(
                "{}: it belongs to root in the test, as after 'cfrun --from'; a rule of files: can give it an owner and a group",
                file.source
            ));
        }
    }
    lines
}
