//! Time classes (`Hr03`, `Min00_05`, `Q1`, `Monday` …) and variables of a given local time:
//! cfagent.conf(5).

use jiff::ZonedDateTime;

/// Class names do not depend on the locale.
pub const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// From Monday on.
pub const WEEKDAYS: [&str; 7] = [
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
    "Sunday",
];

/// The time classes: weekday, `Hr07`, `Min05`, `Min05_10`, `Q1`, `Hr07_Q1`, `Day5`, `November`, `Yr2026`, `GMT_Hr6`.
pub fn classes(now: &ZonedDateTime) -> Vec<String> {
    let hour = now.hour();
    let minute = now.minute();
    let five = minute / 5 * 5;
    let quarter = minute / 15 + 1;
    let gmt = now.with_time_zone(jiff::tz::TimeZone::UTC);
    vec![
        weekday(now).to_string(),
        format!("Hr{hour:02}"),
        format!("Min{minute:02}"),
        format!("Min{five:02}_{:02}", (five + 5) % 60),
        format!("Q{quarter}"),
        format!("Hr{hour:02}_Q{quarter}"),
        format!("Day{}", now.day()),
        month(now).to_string(),
        format!("Yr{}", now.year()),
        format!("GMT_Hr{}", gmt.hour()),
    ]
}

/// The special variables `date year month day hr min`, as name and value.
pub fn variables(now: &ZonedDateTime) -> Vec<(&'static str, String)> {
    vec![
        ("date", date_text(now)),
        ("year", now.year().to_string()),
        ("month", month(now)[..3].to_string()),
        ("day", now.day().to_string()),
        ("hr", format!("{:02}", now.hour())),
        ("min", format!("{:02}", now.minute())),
    ]
}

/// ctime(3) with `_` for blanks: `Sat_Nov_21_20:48:37_2026`.
pub fn date_text(now: &ZonedDateTime) -> String {
    ctime(now).replace(' ', "_")
}

/// ctime(3) without the newline: `Sat Nov 21 20:48:37 2026`.
pub fn ctime(now: &ZonedDateTime) -> String {
    let weekday = weekday(now);
    let month = month(now);
    let day = now.day();
    let hour = now.hour();
    let minute = now.minute();
    let second = now.second();
    let year = now.year();
    format!(
        "{} {} {day:2} {hour:02}:{minute:02}:{second:02} {year}",
        &weekday[..3],
        &month[..3]
    )
}

fn weekday(now: &ZonedDateTime) -> &'static str {
    WEEKDAYS[usize::from(now.weekday().to_monday_zero_offset().unsigned_abs()) % 7]
}

fn month(now: &ZonedDateTime) -> &'static str {
    MONTHS[usize::from(now.month().unsigned_abs() - 1) % 12]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> ZonedDateTime {
        text.parse().unwrap()
    }

    #[test]
    fn all_time_classes_are_set() {
        let classes = classes(&at("2026-11-05T07:09:03+01:00[Europe/Paris]"));
        for class in [
            "Thursday", "Hr07", "Min09", "Min05_10", "Q1", "Hr07_Q1", "Day5", "November", "Yr2026", "GMT_Hr6",
        ] {
            assert!(classes.iter().any(|c| c == class), "{class} is missing in {classes:?}");
        }
    }

    #[test]
    fn last_five_minutes_end_at_zero() {
        assert!(classes(&at("2026-11-05T07:59:03+00:00[UTC]")).contains(&"Min55_00".to_string()));
        assert!(classes(&at("2026-11-05T07:59:03+00:00[UTC]")).contains(&"Q4".to_string()));
    }

    #[test]
    fn date_is_ctime_with_underscores() {
        assert_eq!(
            date_text(&at("2026-11-21T20:48:37+00:00[UTC]")),
            "Sat_Nov_21_20:48:37_2026"
        );
        assert_eq!(ctime(&at("2026-11-05T07:09:03+00:00[UTC]")), "Thu Nov  5 07:09:03 2026");
        assert!(variables(&at("2026-11-05T07:09:03+00:00[UTC]")).contains(&("month", "Nov".to_string())));
    }
}
