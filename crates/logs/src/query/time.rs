//! The forms of `--since` and `--until`, from systemd.time(7).

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use dsau_base::text::parse_duration as duration;

const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// `None`: the text is not a time. Times without a zone are in that of `now`.
pub fn parse_time(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let text = text.trim();
    if let Some(text) = text.strip_suffix(" UTC") {
        return parse_time(text, &now.with_time_zone(TimeZone::UTC));
    }

    // systemctl prints the day of the week, and the abbreviation of the local zone.
    if let Some((day, rest)) = text.split_once(' ')
        && WEEKDAYS.contains(&day)
    {
        let time = parse_time(rest, now)?;
        return (time
            .to_zoned_datetime(now.time_zone().clone())
            .strftime("%a")
            .to_string()
            == day)
            .then_some(time);
    }
    if let Some((rest, zone)) = text.rsplit_once(' ')
        && zone.bytes().all(|byte| byte.is_ascii_uppercase())
        && let Ok(local) = rest.parse::<DateTime>()
    {
        // When the clocks are set back, a local time occurs twice. The abbreviation says which one is meant.
        let times = now.time_zone().to_ambiguous_timestamp(local);
        let is_in_zone = |time: &Timestamp| now.time_zone().to_offset_info(*time).abbreviation() == zone;
        return [times.earlier(), times.later()].into_iter().flatten().find(is_in_zone);
    }

    if let Some(seconds) = text.strip_prefix('@') {
        return Timestamp::UNIX_EPOCH.checked_add(duration(seconds)?).ok();
    }
    if let Some(span) = text.strip_prefix('-').or_else(|| text.strip_suffix(" ago")) {
        return now.timestamp().checked_sub(duration(span)?).ok();
    }
    if let Some(span) = text.strip_prefix('+').or_else(|| text.strip_suffix(" left")) {
        return now.timestamp().checked_add(duration(span)?).ok();
    }

    let local: DateTime = match text {
        "now" => return Some(now.timestamp()),
        "today" => now.date().into(),
        "yesterday" => now.date().yesterday().ok()?.into(),
        "tomorrow" => now.date().tomorrow().ok()?.into(),
        // A date, `2026-12-23…`. With an offset it is a complete time stamp; otherwise it is a local time.
        _ if text.as_bytes().get(4) == Some(&b'-') => match text.parse() {
            Ok(time) => return Some(time),
            Err(_) => text.parse().ok()?,
        },
        _ => {
            // A time of today, such as `9:30`.
            let (hour, rest) = text.split_once(':')?;
            return parse_time(&format!("{}T{:02}:{rest}", now.date(), hour.parse::<u8>().ok()?), now);
        }
    };
    now.time_zone().to_timestamp(local).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journalctl_forms_are_read() {
        let now: Timestamp = "2026-03-10T12:00:00Z".parse().unwrap();
        let now = now.to_zoned_datetime(TimeZone::fixed(jiff::tz::offset(2)));
        for (text, expected) in [
            ("yesterday", "2026-03-08T22:00:00Z"),
            ("9:30", "2026-03-10T07:30:00Z"),
            ("2026-01-02", "2026-01-01T22:00:00Z"),
            ("2026-01-02 03:04:05 UTC", "2026-01-02T03:04:05Z"),
            ("2026-01-02T03:04:05+01:00", "2026-01-02T02:04:05Z"),
            ("-1h30m", "2026-03-10T10:30:00Z"),
            ("2 days ago", "2026-03-08T12:00:00Z"),
            ("@60", "1970-01-01T00:01:00Z"),
        ] {
            assert_eq!(parse_time(text, &now), expected.parse().ok(), "{text}");
        }

        for text in ["", "1h", "10", "2026-13-01", "-", "3 moons ago", "25:00"] {
            assert_eq!(parse_time(text, &now), None, "{text}");
        }
    }

    #[test]
    fn times_of_systemctl_are_read() {
        let now = Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap());
        for (text, expected) in [
            ("Sat 2026-12-26 05:00:00", "2026-12-26T04:00:00Z"),
            ("Sat 2026-12-26 23:30:00 UTC", "2026-12-26T23:30:00Z"),
            ("Sun 2026-10-25 02:30:00 CEST", "2026-10-25T00:30:00Z"),
            ("Sun 2026-10-25 02:30:00 CET", "2026-10-25T01:30:00Z"),
            ("Fri 2026-12-26 05:00:00", ""),
            ("Sat 2026-12-26 05:00:00 EST", ""),
        ] {
            assert_eq!(parse_time(text, &now), expected.parse().ok(), "{text}");
        }
    }
}
