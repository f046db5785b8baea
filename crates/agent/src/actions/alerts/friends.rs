//! `FriendStatus` and `ShowState` of `alerts:`.

use bstr::{BString, ByteSlice};

use crate::run::statistics::show_measure;
use crate::{Level, Run};
use dsau_policy::Ere;
use dsau_policy::facts::MEASURES;
use dsau_transfer::state::{Contact, History, Hosts, Store};

const SECONDS_PER_HOUR: f64 = 3600.0;

/// `FriendStatus(hours)`: reports hosts that were not seen for that time, if it is also more than the average of their
/// intervals plus two standard deviations. `IgnoreFriendRegex` excludes hosts by name or address.
pub(super) fn status(run: &mut Run<'_>, args: &[BString]) -> Result<(), String> {
    let [hours] = args else {
        return Err("FriendStatus takes a number of hours".to_string());
    };

    let hours: f64 = hours
        .to_str_lossy()
        .trim()
        .parse()
        .map_err(|_| format!("FriendStatus: '{hours}' is not a number"))?;
    let mut ignored = Vec::new();
    for regex in run.query.list("IgnoreFriendRegex") {
        let regex = run.query.expand(regex.as_bstr());
        ignored.push(Ere::new(&regex).map_err(|error| format!("IgnoreFriendRegex: {error}"))?);
    }

    let hosts = read::<Hosts>(run, Hosts::FILE)?;
    let now = run.query.now.timestamp().as_second();
    for (key, contact) in &hosts.seen {
        // A key is an address after one character, which is `+` if this host makes the connections.
        let address = key.get(1..).unwrap_or_default();
        let matches_host = |regex: &Ere| regex.matches(contact.name.as_bytes()) || regex.matches(address.as_bytes());
        let silent = (now - contact.at) as f64 / SECONDS_PER_HOUR;
        if ignored.iter().any(matches_host) || silent <= hours.max(expected_hours(contact)) {
            continue;
        }

        let complaint = if key.starts_with('+') {
            "has not responded"
        } else {
            "has not connected"
        };
        run.effects.report.say(
            Level::Silent,
            format_args!(
                "Host {} ({address}) {complaint} for {silent:.2} hours, usually {:.2} +/- {:.2}",
                contact.name,
                contact.interval.average / SECONDS_PER_HOUR,
                contact.interval.deviation() / SECONDS_PER_HOUR
            ),
        );
    }
    Ok(())
}

/// Hours between two contacts: the average plus two standard deviations.
fn expected_hours(contact: &Contact) -> f64 {
    (contact.interval.average + 2.0 * contact.interval.deviation()) / SECONDS_PER_HOUR
}

/// `ShowState(rootprocs)`: reports a measured value and its average.
pub(super) fn show(run: &mut Run<'_>, args: &[BString]) -> Result<(), String> {
    let [name] = args else {
        return Err("ShowState takes the name of a metric".to_string());
    };
    let Some(measure) = MEASURES
        .iter()
        .find(|measure| name.eq_ignore_ascii_case(measure.name.as_bytes()))
    else {
        let names: Vec<&str> = MEASURES.iter().map(|measure| measure.name).collect();
        return Err(format!(
            "ShowState: unknown measure {name}; available: {}",
            names.join(", ")
        ));
    };

    let history = read::<History>(run, History::FILE)?;
    let past = history.measures.get(measure.name).copied().unwrap_or_default();
    show_measure(run, measure, past);
    Ok(())
}

fn read<T: serde::de::DeserializeOwned + Default>(run: &Run<'_>, file: &str) -> Result<T, String> {
    let Some(store) = run.effects.state.store() else {
        return Ok(T::default());
    };
    let path = store.dir().join(file);
    let read = Store::peek(&path).map_err(|error| format!("Cannot read {}: {error}", path.display()))?;
    Ok(read.unwrap_or_default())
}
