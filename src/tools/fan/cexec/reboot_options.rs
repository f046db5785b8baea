//! The options of `cexec --reboot` and `--upgrade`.

use clap::builder::NonEmptyStringValueParser;

use dsau_base::text::parse_duration;
use dsau_fanout::fan::reboot::{Settings, When, local_upgrade_script};

/// Seconds. The firmware of a server may take many minutes.
pub const REBOOT_TIMEOUT: u64 = 900;
const HEALTH_TIMEOUT: u64 = 120;

/// The options of `cexec` that a run with reboots cannot have.
pub const CONFLICTS: [&str; 8] = [
    "interactive",
    "local",
    "stdin",
    "detach",
    "subst",
    "sudo_user",
    "gateway",
    "halt",
];

// The group `turns` has the options that take the hosts in turn, and `waits` those that wait for a busy host.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("turns").args(["reboot", "upgrade"]).multiple(true))]
#[command(group = clap::ArgGroup::new("waits").args(["reboot", "upgrade", "wait_idle"]).multiple(true))]
pub struct RebootOptions {
    /// Reboot the hosts in turn after the command, and wait until each is healthy
    #[arg(long, value_name = "WHEN", num_args = 0..=1, require_equals = true, conflicts_with_all = CONFLICTS)]
    reboot: Option<Option<WhenOption>>,
    /// Upgrade all packages of the hosts in turn, with apt, dnf or zypper, instead of running a command
    #[arg(long, conflicts_with_all = CONFLICTS.iter().filter(|name| **name != "local").chain(&["words", "script"]))]
    pub upgrade: bool,
    /// With --reboot or --upgrade: a host is healthy if this command succeeds there [default: no new failure of units and services]
    #[arg(long, value_name = "COMMAND", requires = "turns", value_parser = NonEmptyStringValueParser::new())]
    health: Option<String>,
    /// With --reboot, --upgrade or --wait-idle: how long a host may be busy, and take to return [default: 900]
    #[arg(long, value_name = "SECONDS", requires = "waits", value_parser = seconds)]
    reboot_timeout: Option<u64>,
    /// With --reboot or --upgrade: how long a host and its cluster may take to become healthy [default: 120]
    #[arg(long, value_name = "SECONDS", requires = "turns", value_parser = seconds)]
    health_timeout: Option<u64>,
    /// With --reboot or --upgrade: ask the hosts, print the batches, and change nothing
    #[arg(long, requires = "turns", conflicts_with = "local")]
    pub plan: bool,
    /// Wait until a reboot of this machine would cut nothing off; fail if it is paused
    #[arg(long, conflicts_with_all = ["turns", "words", "script", "hosts", "retry", "interactive"])]
    pub wait_idle: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum WhenOption {
    Always,
    Needed,
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    let seconds = parse_duration(text).and_then(|duration| u32::try_from(duration.as_secs()).ok());
    seconds
        .filter(|seconds| *seconds > 0)
        .map(u64::from)
        .ok_or("expected seconds, or a duration such as 20min")
}

impl RebootOptions {
    pub fn is_given(&self) -> bool {
        self.reboot.is_some() || self.upgrade
    }

    /// The script of `--upgrade` with `--local`, which runs like any other command and not host by host.
    pub fn upgrade_script(&self) -> Option<Vec<u8>> {
        self.upgrade.then(|| local_upgrade_script(self.local_timeout()))
    }

    /// How many seconds this machine may be busy.
    pub fn local_timeout(&self) -> u64 {
        self.reboot_timeout.unwrap_or(REBOOT_TIMEOUT)
    }

    /// The settings of this run. With `--retry`, `earlier` has those of the run that is continued. Each value comes from the command line,
    /// or else from `earlier`, or else is the default. Only `upgrade` cannot be changed in a retry.
    pub(super) fn settings(&self, command_timeout: Option<u32>, earlier: Option<&Settings>) -> Settings {
        let command_timeout = command_timeout.map(u64::from).or_else(|| earlier?.command_timeout);
        Settings {
            when: match self.reboot.flatten() {
                Some(WhenOption::Always) => When::Always,
                Some(WhenOption::Needed) => When::Needed,
                // There is no `--reboot`, as with `--upgrade` alone.
                None if self.reboot.is_none() => earlier.map_or(When::Never, |earlier| earlier.when),
                // `--reboot` has no value.
                None => earlier.map_or(When::Always, |earlier| earlier.when),
            },
            upgrade: earlier.map_or(self.upgrade, |earlier| earlier.upgrade),
            health: self.health.clone().or_else(|| earlier?.health.clone()),
            // 0 seconds means no limit.
            command_timeout: command_timeout.filter(|seconds| *seconds > 0),
            reboot_timeout: self
                .reboot_timeout
                .or(earlier.map(|settings| settings.reboot_timeout))
                .unwrap_or(REBOOT_TIMEOUT),
            health_timeout: self
                .health_timeout
                .or(earlier.map(|settings| settings.health_timeout))
                .unwrap_or(HEALTH_TIMEOUT),
        }
    }
}
