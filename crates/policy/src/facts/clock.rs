//! The local time.

use std::io::Read;

use jiff::ZonedDateTime;
use jiff::tz::TimeZone;

/// The time zone of this machine, tzfile(5).
const LOCALTIME: &str = "/etc/localtime";
/// The limit of bytes that are read from that file.
const MAX_ZONE_FILE: u64 = 64 << 10;

/// The current time in the zone of `TZ` or `/etc/localtime`. The file is read directly, because finding the name of its zone
/// among all installed ones takes longer than a small run.
pub fn now() -> ZonedDateTime {
    let has_tz = std::env::var_os("TZ").is_some_and(|zone| !zone.is_empty());
    match (has_tz, local()) {
        (false, Some(zone)) => jiff::Timestamp::now().to_zoned_datetime(zone),
        _ => ZonedDateTime::now(),
    }
}

fn local() -> Option<TimeZone> {
    let mut rules = Vec::with_capacity(4096);
    std::fs::File::open(LOCALTIME)
        .ok()?
        .take(MAX_ZONE_FILE)
        .read_to_end(&mut rules)
        .ok()?;
    TimeZone::tzif("Local", &rules).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_time_uses_the_system_zone() {
        let ours = now();
        let theirs = ZonedDateTime::now();
        assert_eq!(ours.offset(), theirs.offset());
        assert_eq!(ours.strftime("%Z").to_string(), theirs.strftime("%Z").to_string());
        assert!(ours.duration_until(&theirs).as_secs() < 10);
    }
}
