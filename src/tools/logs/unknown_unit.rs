//! Tells a misspelt `-u` from a unit that has nothing to say.

use std::collections::BTreeMap;

use bstr::ByteSlice;
use jiff::{SignedDuration, Timestamp};

use dsau_base::diag::stderr_line;
use dsau_base::log::clean;
use dsau_base::text::did_you_mean;
use dsau_logs::query::{self, Field, Filter, Log};
use dsau_logs::record::{self, Record, unescape};

/// The fields whose values a user may mistake for a unit, each with the text that selects such a value on the command line.
const KINDS: [(Field, &str); 5] = [
    (Field::Unit, "-u "),
    (Field::File, "-u "),
    (Field::UserUnit, "--user-unit "),
    (Field::Container, "CONTAINER_NAME="),
    (Field::Identifier, "-t "),
];

/// To be called after a search for `units` has found nothing. Searches again for the units alone, without the other conditions. A
/// period shorter than 24 hours is extended backwards to that length. If this finds nothing either, the name is probably wrong: warns,
/// and suggests a name from the last 24 hours of the period.
pub(super) fn warn(units: &[String], logs: &[Log], filter: &Filter) {
    let Some(first) = units.first() else { return };
    let end = filter
        .until
        .as_ref()
        .and_then(record::time_of)
        .unwrap_or_else(Timestamp::now);
    let last_day = Filter {
        since: end.checked_sub(SignedDuration::from_hours(24)).ok().map(record::stamp),
        until: filter.until,
        ..Filter::default()
    };
    let of_units = Filter {
        // The earlier of the two starts. `None`, for no limit, is less than any time.
        since: filter.since.min(last_day.since),
        units: filter.units.clone(),
        user_units: filter.user_units.clone(),
        ..last_day.clone()
    };

    // Search backwards, and stop at the first entry.
    let mut is_known = false;
    let reverse = true;
    query::search(logs, &of_units, reverse, &mut |_, _| {
        is_known = true;
        false
    });
    if is_known {
        return;
    }
    stderr_line(&format!("clog: warning: no entries of the unit {}", units.join(" or ")));

    let names = names(logs, &last_day);
    let first = first.trim_end_matches(".service");
    // The name may be right but of another kind, such as a container. Otherwise look for a similar name.
    let hint = match names.get(first) {
        Some(option) => Some(format!("try '{option}{first}'")),
        None => did_you_mean(first.as_bytes(), names.keys().map(String::as_str)),
    };
    let hint = hint.unwrap_or_else(|| "'clog -F unit' lists the units".into());
    stderr_line(&format!("  hint: {}", clean(&hint)));
}

/// The unit-like names in the selected entries, each with the option that selects it.
fn names(logs: &[Log], filter: &Filter) -> BTreeMap<String, &'static str> {
    let mut names = BTreeMap::new();
    // The callback returns true to continue the search.
    let reverse = false;
    query::search(logs, filter, reverse, &mut |_, line| {
        let Some(record) = Record::parse(line) else { return true };
        for (field, option) in KINDS {
            // The name of the log is left empty, because only `Field::Host` uses it.
            for value in field.values("", record).map(unescape) {
                let name = value.to_str().unwrap_or_default().trim_end_matches(".service");
                if !names.contains_key(name) {
                    names.insert(name.to_string(), option);
                }
            }
        }
        true
    });
    names
}
