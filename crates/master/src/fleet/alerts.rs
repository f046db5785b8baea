//! One message when hosts become failing or silent, and when they recover.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::path::Path;

use super::names::Fold;
use super::{HostState, HostView, Overview, PromiseNote, problems};
use dsau_base::text::counted;
use dsau_transfer::state::Store;

const FILE: &str = "alerts";
/// Causes that one message lists.
const MAX_CAUSES: usize = 50;

/// The hosts that the last message reported as failing or silent.
type Reported = BTreeMap<String, HostState>;

/// A message about the hosts whose state has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// `1 host failing, 2 recovered`
    pub subject: String,
    pub text: String,
}

fn is_alarming(state: HostState) -> bool {
    matches!(state, HostState::Failing | HostState::Silent)
}

/// Calls `deliver` if there is news since the last delivery that succeeded. Two callers take turns, so that only one delivers.
pub fn alert<E>(
    records: &Path,
    overview: &Overview,
    fold: Fold,
    deliver: impl FnOnce(&Alert) -> Result<(), E>,
) -> io::Result<Result<(), E>> {
    let mut result = Ok(());
    Store::open(records)?.update(FILE, |reported: &mut Reported| {
        if let Some(alert) = compose(reported, overview, fold) {
            result = deliver(&alert);
        }
        if result.is_ok() {
            let state = |host: &HostView| match host.state {
                HostState::Unknown => reported.get(&host.name).copied(),
                state => is_alarming(state).then_some(state),
            };
            let entry = |host: &HostView| Some((host.name.clone(), state(host)?));
            *reported = overview.hosts.iter().filter_map(entry).collect();
        }
    })?;
    Ok(result)
}

/// With the output of a program, but without arguments, which a note that has no structured cause may quote.
fn describe(note: &PromiseNote) -> String {
    if note.cause.is_empty() {
        note.public_summary("failed")
    } else {
        note.summary()
    }
}

fn compose(reported: &Reported, overview: &Overview, fold: Fold) -> Option<Alert> {
    let (mut new, mut recovered, mut still) = (Vec::new(), Vec::new(), Vec::new());
    for host in overview.hosts.iter().filter(|host| host.state != HostState::Unknown) {
        match (reported.get(&host.name), is_alarming(host.state)) {
            (Some(state), true) if *state == host.state => still.push(host.name.as_str()),
            (_, true) => new.push(host),
            (Some(_), false) => recovered.push(host.name.as_str()),
            (None, false) => {}
        }
    }
    let count = |state| new.iter().filter(|host| host.state == state).count();
    let counts = [
        (count(HostState::Failing), "failing"),
        (count(HostState::Silent), "silent"),
        (recovered.len(), "recovered"),
    ];
    let part = |(count, what): (usize, &str)| format!("{} {what}", counted(count, "host"));
    let parts: Vec<String> = counts.into_iter().filter(|(count, _)| *count > 0).map(part).collect();
    if parts.is_empty() {
        return None;
    }
    let mut text = String::new();
    for problem in problems(new, describe).iter().take(MAX_CAUSES) {
        let cause = dsau_base::log::clean(&problem.cause);
        let _ = writeln!(
            text,
            "{}: {}\n    {cause}",
            problem.state.name(),
            fold(&problem.names())
        );
    }
    for (what, names) in [("recovered", recovered), ("still failing or silent", still)] {
        if !names.is_empty() {
            let _ = writeln!(text, "{what}: {}", fold(&names));
        }
    }
    let _ = writeln!(text, "\nRun 'cfshow --fleet' on {} for details.", overview.master);
    Some(Alert {
        subject: parts.join(", "),
        text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use HostState::{Behind, Failing, InSync, Silent, Unknown};

    #[test]
    fn each_change_of_state_is_delivered_once() {
        let dir = tempfile::tempdir().unwrap();
        for (states, works, expected) in [
            ([InSync, Behind], true, ""),
            ([Failing, Silent], false, "1 host failing, 1 host silent"),
            ([Failing, Silent], true, "1 host failing, 1 host silent"),
            ([Failing, Silent], true, ""),
            ([Unknown, Unknown], true, ""),
            ([Failing, Failing], true, "1 host failing"),
            ([InSync, Behind], true, "2 hosts recovered"),
            ([InSync, InSync], true, ""),
        ] {
            let host = |(name, state): (&str, HostState)| HostView {
                name: name.into(),
                state,
                ..HostView::default()
            };
            let overview = Overview {
                hosts: ["a", "b"].into_iter().zip(states).map(host).collect(),
                ..Overview::default()
            };
            let mut subject = String::new();
            let deliver = |alert: &Alert| {
                subject.clone_from(&alert.subject);
                if works { Ok(()) } else { Err(()) }
            };
            let result = alert(dir.path(), &overview, |names| names.join(","), deliver).unwrap();
            assert_eq!((&*subject, result.is_ok()), (expected, works));
        }
    }
}
