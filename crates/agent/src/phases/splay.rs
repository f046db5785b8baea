//! `SplayTime`: spreads the runs of many clients. The delay follows from host name, address and user,
//! so it is always the same on one machine.

use std::time::Duration;

use bstr::ByteSlice;

use super::AgentRun;
use dsau_policy::Context;

/// A larger `SplayTime` counts as one day.
const MAX_MINUTES: u64 = 24 * 60;

impl AgentRun<'_> {
    /// `SplayTime`: sleeps once a run, so that clients do not all come at the same moment.
    pub(super) fn splay(&mut self, context: &Context) {
        let minutes = context
            .get("SplayTime")
            .and_then(|text| text.to_str().ok()?.trim().parse::<u64>().ok())
            .unwrap_or(0);
        if !self.duties.splays || minutes == 0 {
            return;
        }
        self.duties.splays = false;

        let address = context.get("ipaddress").unwrap_or_default();
        let seed = format!("{}+{address}+{}", self.host.full, nix::unistd::getuid());
        let seconds = seconds(&seed, minutes.min(MAX_MINUTES) * 60);
        self.parts
            .report
            .verbose(format_args!("Sleeping for SplayTime {seconds} seconds"));
        std::thread::sleep(Duration::from_secs(seconds));
    }
}

/// The delay in seconds, less than `within`.
fn seconds(seed: &str, within: u64) -> u64 {
    let hash = blake3::hash(seed.as_bytes());
    let first = hash.as_bytes().first_chunk().copied().unwrap_or_default();
    u64::from_be_bytes(first) % within.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_even_and_stable() {
        let machines = 6000u32;
        let minutes = 60u64;
        let mut loads = vec![0u32; 60];
        for n in 0..machines {
            let seed = format!("web{n}.example.com+10.0.{}.{}+0", n / 250, n % 250);
            let at = seconds(&seed, minutes * 60);
            assert_eq!(at, seconds(&seed, minutes * 60));
            loads[usize::try_from(at / 60).unwrap()] += 1;
        }
        // 100 are expected, with a standard deviation of 10.
        assert!(loads.iter().all(|load| (50..=150).contains(load)), "{loads:?}");
        assert_eq!((seconds("x", 0), seconds("x", 1)), (0, 0));
    }
}
