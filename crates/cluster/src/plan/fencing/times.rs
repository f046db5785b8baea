//! The time that a fence device is configured for. Pacemaker and dsau's own queries both go by it.

use std::time::Duration;

use crate::model::FenceDevice;

/// Pacemaker's default for the start of a device, which queries it.
const QUERY: Duration = Duration::from_secs(20);
/// Pacemaker's default for fencing.
pub(super) const ACTION: Duration = Duration::from_secs(60);
/// The waits of an agent, which can add up.
const WAITS: [&str; 5] = [
    "login_timeout",
    "shell_timeout",
    "power_timeout",
    "power_wait",
    "timeout",
];
pub(super) const ACTION_TIMEOUTS: [&str; 2] = ["pcmk_reboot_timeout", "pcmk_off_timeout"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FenceTimes {
    /// For the status of the device or of a node.
    pub query: Duration,
    /// For cutting the power.
    pub action: Duration,
}

impl FenceTimes {
    pub fn of(device: &FenceDevice) -> FenceTimes {
        FenceTimes::of_parameters(&device.plain_parameters())
    }

    /// No time is shorter than Pacemaker's default.
    pub fn of_parameters(parameters: &[(String, String)]) -> FenceTimes {
        let times = |names: &'static [&str]| {
            parameters
                .iter()
                .filter(move |(name, _)| names.contains(&name.as_str()))
                .filter_map(|(_, value)| parse(value))
        };
        // Without a configured timeout, an action gets the sum of the waits of the agent, plus `QUERY` as a margin in which the agent
        // can report that it has given up. Without a configured timeout, a query gets as long as an action.
        let waits = QUERY + times(&WAITS).sum();
        let action = times(&ACTION_TIMEOUTS).max().unwrap_or(waits);
        let query = times(&["pcmk_monitor_timeout", "pcmk_status_timeout"])
            .max()
            .unwrap_or(action);
        FenceTimes {
            query: query.max(QUERY),
            action: action.max(ACTION),
        }
    }

    pub(super) fn has_slow_queries(self) -> bool {
        self.query > QUERY
    }
}

/// A number of seconds, or one with a unit of Pacemaker.
fn parse(text: &str) -> Option<Duration> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let milliseconds = match unit.trim() {
        "ms" | "msec" => 1,
        "" | "s" | "sec" => 1000,
        "m" | "min" => 60_000,
        "h" | "hr" => 3_600_000,
        _ => return None,
    };
    Some(Duration::from_millis(
        u64::from(number.parse::<u32>().ok()?) * milliseconds,
    ))
}
