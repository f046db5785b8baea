//! The rules that a container of cftest(1) cannot carry out, because it shares the kernel of its machine. The agent leaves them out there,
//! and cftest lists them as not tested. Both ask [`machine_need`].

use std::fmt;

use bstr::{BStr, ByteSlice};

use crate::classes::expression::ClassExpr;
pub use crate::classes::hard_classes::TEST_CLASS;
use crate::context::Context;
use crate::keywords::section::Section;
use crate::program::Program;
use crate::syntax::rule::{Body, Rule};

/// Why a rule needs a real machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineNeed {
    Clock,
    Modules,
    KernelSettings,
    Devices,
    Network,
    Cluster,
}

impl fmt::Display for MachineNeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MachineNeed::Clock => "a container cannot set the clock",
            MachineNeed::Modules => "a container cannot load modules",
            MachineNeed::KernelSettings => "a container cannot change most kernel settings",
            MachineNeed::Devices => "a container has no disks or other devices",
            MachineNeed::Network => "the network of a test is fixed",
            MachineNeed::Cluster => "a test has no cluster",
        })
    }
}

/// The programs and services with each need, separated by blanks.
const NAMES: [(MachineNeed, &str); 5] = [
    (
        MachineNeed::Clock,
        "chrony chronyc chronyd hwclock ntp ntpd ntpdate ntpsec openntpd set-ntp set-time systemd-timesyncd",
    ),
    (
        MachineNeed::Modules,
        "depmod insmod kmod modprobe rmmod systemd-modules-load",
    ),
    (
        MachineNeed::KernelSettings,
        "aa-enforce apparmor apparmor_parser auditctl auditd augenrules irqbalance procps setenforce setsebool sysctl systemd-sysctl \
         tuned tuned-adm",
    ),
    (
        MachineNeed::Devices,
        "drbdadm grub-install grub2-mkconfig iscsid lvcreate mdadm mdmonitor multipathd nfs-kernel-server nfs-server qemu-guest-agent \
         smartd smartmontools swapoff swapon udevadm update-grub vgchange vgcreate watchdog",
    ),
    (
        MachineNeed::Cluster,
        "cmapplyconf cmcheckconf cmcluster cmhaltpkg cmmodpkg cmrunnode cmrunpkg cmviewcl corosync pacemaker sbd",
    ),
];

/// These services skip the settings that they may not write, and apply the others, such as those below `net`. So they run in a container,
/// and only their health checks are left out.
const TOLERANT_SERVICES: [&str; 2] = ["procps", "systemd-sysctl"];

fn need_of_name(name: &[u8]) -> Option<MachineNeed> {
    let name = name.trim_suffix(b".service");
    NAMES
        .iter()
        .find(|(_, names)| names.split(' ').any(|known| known.as_bytes() == name))
        .map(|(need, _)| *need)
}

/// Any word of a command may be its program, as behind `sh -c`, or the service that it restarts. A path counts only in a directory of
/// programs.
fn need_of_command(command: &BStr) -> Option<MachineNeed> {
    command
        .fields_with(|character| character.is_whitespace() || "'\";&|()`".contains(character))
        .find_map(|word| match word.rsplit_once_str("/") {
            None => need_of_name(word),
            Some((dir, name)) if dir.ends_with(b"bin") || dir.ends_with(b"init.d") => need_of_name(name),
            Some(_) => None,
        })
}

/// `None` for a rule that a container can carry out.
pub fn machine_need(rule: &Rule, context: &Context) -> Option<MachineNeed> {
    match (rule.section, &rule.body) {
        (Section::Services, _) => need_of_name(&context.expand(rule.promiser.as_bstr())),
        (Section::ShellCommands, _) => need_of_command(context.expand(rule.promiser.as_bstr()).as_bstr()),
        (Section::Processes, Body::Restart(command)) => need_of_command(context.expand(command.as_bstr()).as_bstr()),
        (Section::Disks | Section::MiscMounts | Section::Mountables | Section::Unmount, _) => {
            Some(MachineNeed::Devices)
        }
        (Section::Broadcast | Section::DefaultRoute | Section::Interfaces, _) => Some(MachineNeed::Network),
        _ => None,
    }
}

/// On a test host, keeps the rules that need a real machine from running. They stay in the program, which refers to rules by position.
pub(crate) fn leave_out_untestable(program: &mut Program) {
    if !program.context.has(TEST_CLASS) {
        return;
    }
    let Ok(elsewhere) = ClassExpr::parse(format!("!{TEST_CLASS}")) else {
        return;
    };

    for rule in &mut program.rules {
        if machine_need(rule, &program.context).is_none() {
            continue;
        }
        let name = rule.promiser.trim_suffix(b".service");
        if rule.section == Section::Services && TOLERANT_SERVICES.iter().any(|service| service.as_bytes() == name) {
            rule.attrs.0.retain(|attr| attr.name != "health");
        } else {
            rule.class = elsewhere.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_known_by_any_program_or_service() {
        for (command, expected) in [
            ("/sbin/modprobe br_netfilter", Some(MachineNeed::Modules)),
            ("/bin/sh -c 'true;sysctl -p'", Some(MachineNeed::KernelSettings)),
            ("/bin/systemctl restart chrony.service", Some(MachineNeed::Clock)),
            ("/etc/init.d/ntp restart", Some(MachineNeed::Clock)),
            ("/usr/bin/timedatectl set-timezone UTC", None),
            ("/bin/mkdir /var/lib/chrony /etc/sysctl.d", None),
        ] {
            assert_eq!(need_of_command(command.into()), expected, "{command}");
        }
    }
}
