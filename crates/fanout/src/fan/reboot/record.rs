//! What the report of a run with reboots stores, so that the run can continue. The names are a file format.
//!
//! A *turn* is the work on one host: its command, its reboot and the check of its health.

use serde::{Deserialize, Serialize};

use crate::fan::logins::Login;

/// Which hosts are rebooted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum When {
    Always,
    /// All but those that are known not to need it.
    Needed,
    /// `--upgrade` without `--reboot`.
    Never,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub when: When,
    /// The command is the upgrade of all packages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub upgrade: bool,
    /// The command that replaces the default checks of health.
    pub health: Option<String>,
    /// The limits are in seconds.
    pub command_timeout: Option<u64>,
    pub reboot_timeout: u64,
    pub health_timeout: u64,
}

impl Settings {
    /// The options of the run, as the list of reports shows them.
    pub fn options(&self) -> &'static str {
        match (self.upgrade, self.when) {
            (true, When::Never) => "--upgrade",
            (true, _) => "--upgrade --reboot",
            (false, _) => "--reboot",
        }
    }
}

/// A phase is recorded before its first action, and may be repeated from its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    #[default]
    Waiting,
    Halting,
    Command,
    Rebooting,
    Joining,
    Checking,
    Done,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Phase::Waiting => "waiting",
            Phase::Halting => "halting",
            Phase::Command => "command",
            Phase::Rebooting => "rebooting",
            Phase::Joining => "joining",
            Phase::Checking => "checking",
            Phase::Done => "done",
        }
    }

    /// Whether the turn of the host has begun, and has not ended.
    pub fn is_open(self) -> bool {
        !matches!(self, Phase::Waiting | Phase::Done)
    }
}

/// What the health of a host is compared with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    /// The boot in which it was taken.
    pub boot_id: String,
    pub failed_units: Vec<String>,
    /// The active units of all types.
    pub running_services: Vec<String>,
    pub mounts: Vec<String>,
    /// Those of `mounts` that must not become read-only.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub writable_mounts: Vec<String>,
    /// The host had not finished booting when the baseline was taken, so the turn does not wait for the next boot to finish.
    pub was_booting: bool,
}

/// How far one host has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    pub phase: Phase,
    /// The boot in which the command ran. A reboot is only ever requested for this one.
    pub boot_id: String,
    pub rebooted: bool,
    /// How often the command has failed. It is part of the name under which the host keeps the result.
    pub failures: u32,
    /// The state of the host before the first command, even if that was the command of an earlier run.
    pub baseline: Option<Baseline>,
    /// The services that ran before, and no longer do.
    pub lost_services: Vec<String>,
    /// The mount points that were mounted before, and no longer are. With `--health`, a turn can end without them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_mounts: Vec<String>,
    /// The same for those that were writable before.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_only_mounts: Vec<String>,
    /// The jobs of timers that have newly failed.
    pub failed_jobs: Vec<String>,
    /// Why the host needs a reboot at the end of its turn.
    pub still_needed: Option<String>,
    /// Identifies the cluster of which the host is a node.
    pub cluster: Option<String>,
    pub is_quorum_server: bool,
    /// This run or an earlier one has halted the cluster node, so this run must start the node again.
    pub is_halted: bool,
    /// This run or an earlier one has drained the host, so this run must undrain it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_drained: bool,
    /// Somebody else has halted the node, and it has not joined at its boot.
    pub stays_halted: bool,
    /// The login that has worked. A host that is down cannot be probed for it.
    pub login: Option<Login>,
}

impl Progress {
    /// The progress with which a new turn begins after this unfinished one. It takes over the baseline, and the duty to undo a halt or a
    /// drain.
    pub fn handed_over(self) -> Progress {
        Progress {
            baseline: self.baseline,
            is_halted: self.is_halted,
            is_drained: self.is_drained,
            ..Progress::default()
        }
    }

    /// Whether an unfinished turn has changed the host.
    pub fn is_touched(&self) -> bool {
        self.baseline.is_some() || self.is_halted
    }
}
