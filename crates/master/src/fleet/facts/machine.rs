//! Reads the facts of this machine from files, without starting a program.

use std::fs;

use nix::time::{ClockId, clock_gettime};

use super::{Facts, reboot, updates};
use dsau_base::sys::procfs::Stat;
use dsau_base::sys::{Paths, clock};
use dsau_base::text::abridged;

/// The unit of times in /proc.
const TICKS_PER_SECOND: u64 = 100;

impl Facts {
    pub fn read(paths: &Paths) -> Facts {
        let since_boot = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(0, |time| time.tv_sec().unsigned_abs());
        // A container is younger than its kernel.
        let uptime = since_boot.saturating_sub(Stat::of(1).map_or(0, |init| init.start / TICKS_PER_SECOND));
        let kernel = nix::sys::utsname::uname().map_or_default(|names| names.release().to_string_lossy().into_owned());
        let reasons = reboot::reasons(paths, clock::seconds().saturating_sub_unsigned(uptime), &kernel);
        let mut facts = Facts {
            system: system(paths).unwrap_or_default(),
            kernel,
            uptime,
            reboot_needed: reasons.as_ref().map(|reasons| !reasons.is_empty()),
            reboot_reason: abridged(&reasons.unwrap_or_default()),
            updates: updates::last_count(paths),
        };
        facts.shorten();
        facts
    }
}

fn system(paths: &Paths) -> Option<String> {
    let read = |file| fs::read_to_string(paths.at(file)).ok();
    let text = read("/etc/os-release").or_else(|| read("/usr/lib/os-release"))?;
    let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="))?;
    Some(name.trim().trim_matches(['"', '\'']).into())
}
