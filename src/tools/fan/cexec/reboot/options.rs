//! The options of `cexec --reboot`.

use clap::builder::NonEmptyStringValueParser;

use dsau_base::text::parse_duration;
use dsau_fanout::fan::reboot::{Settings, When};

/// Seconds. The firmware of a server may take many minutes.
const REBOOT_TIMEOUT: u64 = 900;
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

#[derive(clap::Args)]
pub struct RebootOptions {
    /// Reboot the hosts in turn after the command, and wait until each is healthy
    #[arg(long, value_name = "WHEN", num_args = 0..=1, require_equals = true, conflicts_with_all = CONFLICTS)]
    reboot: Option<Option<WhenOption>>,
    /// With --reboot: a host is healthy if this command succeeds there [default: no new failure of units and services]
    #[arg(long, value_name = "COMMAND", requires = "reboot", value_parser = NonEmptyStringValueParser::new())]
    health: Option<String>,
    /// With --reboot: how long a host may take to return [default: 900]
    #[arg(long, value_name = "SECONDS", requires = "reboot", value_parser = seconds)]
    reboot_timeout: Option<u64>,
    /// With --reboot: how long a host and its cluster may take to become healthy [default: 120]
    #[arg(long, value_name = "SECONDS", requires = "reboot", value_parser = seconds)]
    health_timeout: Option<u64>,
    /// With --reboot: ask the hosts, print the batches, and change nothing
    #[arg(long, requires = "reboot")]
    pub plan: bool,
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
        self.reboot.is_some()
    }

    /// The options take precedence over the settings of the run that is continued.
    pub(super) fn settings(&self, command_timeout: Option<u32>, earlier: Option<&Settings>) -> Settings {
        let command_timeout = command_timeout.map(u64::from).or_else(|| earlier?.command_timeout);
        Settings {
            when: match self.reboot.flatten() {
                Some(WhenOption::Always) => When::Always,
                Some(WhenOption::Needed) => When::Needed,
                None => earlier.map_or(When::Always, |earlier| earlier.when),
            },
            health: self.health.clone().or_else(|| earlier?.health.clone()),
            command_timeout: command_timeout.filter(|seconds| *seconds > 0),
            reboot_timeout: self
                .reboot_timeout
                .or(earlier.map(|it| it.reboot_timeout))
                .unwrap_or(REBOOT_TIMEOUT),
            health_timeout: self
                .health_timeout
                .or(earlier.map(|it| it.health_timeout))
                .unwrap_or(HEALTH_TIMEOUT),
        }
    }
}
