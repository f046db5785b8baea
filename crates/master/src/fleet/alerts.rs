//! One message when hosts become failing, silent or outdated, when they have a new failure, when they recover, and when a pause
//! without an end has lasted a day. The same message tells of logs that no longer arrive, and of a degraded cluster.

mod outages;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::overview::Fold;
use super::{HostState, HostView, Overview, PromiseNote, problems};
use dsau_base::text::counted;
use dsau_transfer::state::{Pause, Store};
use outages::Outages;

const FILE: &str = "alerts";
/// The failures that were reported.
const FAILURES_FILE: &str = "alerted-failures";
/// The pauses that were reported, each as its host, user and beginning.
const PAUSES_FILE: &str = "alerted-pauses";
/// Seconds after which a pause without an end is reported, because the administrator may have forgotten it.
const LONG_PAUSE: i64 = 24 * 3600;
/// Causes that one message lists.
const MAX_CAUSES: usize = 50;

/// The hosts that the last message reported as failing, silent or outdated.
type Reported = BTreeMap<String, HostState>;

/// The failures that a failing host had at the last check.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Failures {
    /// From [`identities`].
    described: BTreeSet<String>,
    /// A report describes only the first failures, and counts the rest.
    undescribed: u64,
    /// For the digest of each promise: the number of its failed objects besides the first.
    more: BTreeMap<String, u64>,
}

impl Failures {
    fn of(host: &HostView) -> Failures {
        let why = (!host.why.is_empty()).then(|| digest(&host.why));
        let mut more = BTreeMap::new();
        for note in &host.failures {
            let count = more.entry(digest(&note.promise)).or_default();
            let (_, further_objects) = note.first_and_more();
            *count = further_objects.max(*count);
        }
        Failures {
            described: host.failures.iter().flat_map(identities).chain(why).collect(),
            undescribed: host.failed.saturating_sub(host.failures.len() as u64),
            more,
        }
    }

    /// Whether the failure in `note` concerns more objects than at the last check, or was unknown then.
    fn lacks(&self, note: &PromiseNote) -> bool {
        let (_, more) = note.first_and_more();
        let known_more = self.more.get(&digest(&note.promise)).copied().unwrap_or(0);
        more > known_more
            || identities(note)
                .iter()
                .any(|identity| !self.described.contains(identity))
    }
}

/// One digest for each error in a note, by which the same error is recognized in a later run. It covers the promise or its object, and
/// the cause. It leaves out what changes from run to run: line numbers, a program's output, the numbers in a cause, and the position
/// among the errors of a rule.
fn identities(note: &PromiseNote) -> Vec<String> {
    let of_promise = |cause: &u32| digest(&format!("{}\n{cause}", note.promise));
    let mut all: Vec<String> = note.errors.iter().map(of_promise).collect();
    if !note.cause.is_empty() {
        let owner = match note.promise.split(' ').next() {
            // The object of a command is only its program, so it takes the whole promise to tell two commands apart.
            Some("shellcommands" | "processes") | None => &note.promise,
            Some(action) => action,
        };
        all.push(digest(&format!(
            "{owner}\n{}\n{}",
            note.object,
            note.digest_of(&note.cause)
        )));
    } else if all.is_empty() {
        let (first_error, _) = note.first_and_more();
        all.push(of_promise(&note.digest_of(first_error)));
    }
    all
}

/// Only digests are stored, because a promise may have the arguments of a command.
fn digest(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..16].to_string()
}

/// A message about the hosts whose state or failures have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// `1 host failing, 2 recovered`
    pub subject: String,
    pub text: String,
}

fn is_alarming(state: HostState) -> bool {
    matches!(state, HostState::Failing | HostState::Silent | HostState::Outdated)
}

/// Calls `deliver` if there is news since the last delivery that succeeded. Two callers take turns, so that only one delivers. The outer
/// error is that of the records, and the inner one that of the delivery.
pub fn alert<E>(
    records: &Path,
    overview: &Overview,
    fold: Fold,
    deliver: impl FnOnce(&Alert) -> Result<(), E>,
) -> io::Result<Result<(), E>> {
    let mut result = Ok(());
    let store = Store::open(records)?;
    let mut failures_saved = Ok(());
    let mut others_saved = Ok(());
    // `update` locks a file, and saves what its closure leaves. The delivery happens within both closures, and so under both locks.
    store.update(FILE, |reported: &mut Reported| {
        let reported_pauses: BTreeSet<String> = Store::load(&records.join(PAUSES_FILE));
        let outages: Outages = Store::load(&records.join(Outages::FILE));
        failures_saved = store.update(FAILURES_FILE, |known: &mut BTreeMap<String, Failures>| {
            let mut new_pauses = long_pauses(overview);
            new_pauses.retain(|key, _| !reported_pauses.contains(key));
            if let Some(alert) = compose(reported, known, &new_pauses, &outages, overview, fold) {
                result = deliver(&alert);
            }
            // Remember the failures of the failing hosts. A host that cannot be judged keeps those that are known.
            if result.is_ok() {
                let entry = |host: &HostView| match host.state {
                    HostState::Unknown | HostState::Paused => known.remove_entry(&host.name),
                    HostState::Failing => Some((host.name.clone(), Failures::of(host))),
                    _ => None,
                };
                *known = overview.hosts.iter().filter_map(entry).collect();
            }
        });

        // After a delivery, remember what has been reported. A host that cannot be judged keeps its last state.
        if result.is_ok() && failures_saved.is_ok() {
            let state = |host: &HostView| match host.state {
                HostState::Unknown | HostState::Paused => reported.get(&host.name).copied(),
                state => is_alarming(state).then_some(state),
            };
            let entry = |host: &HostView| Some((host.name.clone(), state(host)?));
            *reported = overview.hosts.iter().filter_map(entry).collect();

            let pauses = BTreeSet::from_iter(long_pauses(overview).into_keys());
            if pauses != reported_pauses {
                others_saved = store.put(PAUSES_FILE, &pauses);
            }

            let current = outages.updated(overview);
            if current != outages && others_saved.is_ok() {
                others_saved = store.put(Outages::FILE, &current);
            }
        }
    })?;
    others_saved?;
    failures_saved?;
    Ok(result)
}

/// The pauses that may have been forgotten, each with its host, by their keys in [`PAUSES_FILE`].
fn long_pauses(overview: &Overview) -> BTreeMap<String, (&str, Pause)> {
    let mut found = BTreeMap::new();
    for host in &overview.hosts {
        let is_long = |pause: &Pause| pause.until.is_none() && overview.now.saturating_sub(pause.since) >= LONG_PAUSE;
        for pause in host.pause.iter().flat_map(Pause::all).filter(is_long) {
            found.insert(
                format!("{} {} {}", host.name, pause.user, pause.since),
                (host.name.as_str(), pause),
            );
        }
    }
    found
}

/// Words a failure with the output of its program, but without arguments, which a note that has no structured cause may quote.
fn describe(note: &PromiseNote) -> String {
    if note.cause.is_empty() {
        note.public_summary("failed")
    } else {
        note.summary()
    }
}

/// A copy of a failing host with only the failures that it did not have before. Returns `None` if it has no new ones.
fn new_failures(host: &HostView, known: Option<&Failures>) -> Option<HostView> {
    let now = Failures::of(host);
    let known = known.cloned().unwrap_or_default();
    let has_news = !now.described.is_subset(&known.described)
        || now.undescribed > known.undescribed
        || host.failures.iter().any(|note| known.lacks(note));
    if host.state != HostState::Failing || !has_news {
        return None;
    }

    let mut host = host.clone();
    host.failures.retain(|note| known.lacks(note));
    if now.undescribed > known.undescribed {
        host.why = format!(
            "{} in all",
            counted(usize::try_from(host.failed).unwrap_or(usize::MAX), "failure")
        );
    }
    Some(host)
}

/// The message about what has changed since the last one; `None` if nothing has.
fn compose(
    reported: &Reported,
    known: &BTreeMap<String, Failures>,
    pauses: &BTreeMap<String, (&str, Pause)>,
    outages: &Outages,
    overview: &Overview,
    fold: Fold,
) -> Option<Alert> {
    // `new` are the hosts that have become failing or silent. Of those that were reported so before, `worse` have new failures, and
    // `still` have none.
    let mut worse = Vec::new();
    let mut new = Vec::new();
    let mut recovered = Vec::new();
    let mut still = Vec::new();
    let is_judged = |host: &&HostView| !matches!(host.state, HostState::Unknown | HostState::Paused);
    for host in overview.hosts.iter().filter(is_judged) {
        // Compare the state that was last reported with the present one.
        match (reported.get(&host.name), is_alarming(host.state)) {
            (Some(state), true) if *state == host.state => match new_failures(host, known.get(&host.name)) {
                Some(host) => worse.push(host),
                None => still.push(host.name.as_str()),
            },
            (_, true) => new.push(host),
            (Some(_), false) => recovered.push(host.name.as_str()),
            (None, false) => {}
        }
    }

    // The subject counts the hosts of each kind of news.
    let count = |state| new.iter().filter(|host| host.state == state).count();
    let counts = [
        (count(HostState::Failing), "failing"),
        (worse.len(), "with new failures"),
        (count(HostState::Silent), "silent"),
        (count(HostState::Outdated), "outdated"),
        (
            BTreeSet::from_iter(pauses.values().map(|(host, _)| host)).len(),
            "paused for more than a day",
        ),
        (recovered.len(), "recovered"),
    ];

    let part = |(count, what): (usize, &str)| format!("{} {what}", counted(count, "host"));
    let mut parts: Vec<String> = counts.into_iter().filter(|(count, _)| *count > 0).map(part).collect();
    let news = outages.news(overview, fold);
    parts.extend(news.iter().map(|(subject, _)| subject.clone()));
    if parts.is_empty() {
        return None;
    }

    // The text gives the causes.
    let mut text = String::new();
    for problem in problems(new.into_iter().chain(&worse), describe)
        .iter()
        .take(MAX_CAUSES)
    {
        let cause = dsau_base::log::clean(&problem.cause);
        let _ = writeln!(
            text,
            "{}: {}\n    {cause}",
            problem.state.name(),
            fold(&problem.names())
        );
    }

    for (host, pause) in pauses.values().take(MAX_CAUSES) {
        let _ = writeln!(text, "paused: {host}\n    {pause}");
    }
    for paragraph in news
        .iter()
        .flat_map(|(_, paragraphs)| paragraphs.iter().take(MAX_CAUSES))
    {
        let _ = writeln!(text, "{paragraph}");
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
    fn endless_pause_is_delivered_once_after_a_day() {
        let dir = tempfile::tempdir().unwrap();
        let pause = |user: &str, since, until| Pause {
            user: user.into(),
            since,
            until,
            ..Pause::default()
        };
        let pauses = vec![
            pause("ann", 100, None),
            pause("bob", 200, None),
            pause("cy", 0, Some(i64::MAX)),
        ];
        let host = HostView {
            name: "web1".into(),
            state: HostState::Paused,
            pause: Pause::of_all(pauses),
            ..HostView::default()
        };

        for (age, expected) in [(99, vec![]), (100, vec!["ann"]), (150, vec![]), (200, vec!["bob"])] {
            let overview = Overview {
                now: LONG_PAUSE + age,
                hosts: vec![host.clone()],
                ..Overview::default()
            };
            let mut named = Vec::new();
            let deliver = |alert: &Alert| {
                named.extend(
                    ["ann", "bob", "cy"]
                        .into_iter()
                        .filter(|user| alert.text.contains(user)),
                );
                Ok::<(), ()>(())
            };
            alert(dir.path(), &overview, |names| names.join(","), deliver)
                .unwrap()
                .unwrap();
            assert_eq!(named, expected, "{age}");
        }
    }

    #[test]
    fn each_new_failure_is_delivered_once() {
        let dir = tempfile::tempdir().unwrap();
        let motd = |line: u32, text: &str| PromiseNote::new(format!("cf.main:{line}"), "copy /etc/motd", text);
        let sshd = |output: &str| {
            PromiseNote::new("cf.main:9", "services ssh", "").about("ssh", "reload failed", vec![output.into()])
        };
        let tree = |files: std::ops::Range<u64>| {
            let errors = Vec::from_iter(files.map(|file| format!("/etc/eth0:{file}: is a directory")));
            match errors.len() as u64 {
                1 => motd(2, &errors[0]),
                failed => motd(2, &errors[0]).with_errors(errors.iter(), failed - 1),
            }
        };

        let command =
            |line: &str| PromiseNote::new("", format!("shellcommands {line}"), "").about("sh", "exited", vec![]);
        let user =
            |promise: &str, cause: &str| PromiseNote::new("cf.main:5", promise, "").about("user a", cause, vec![]);
        for (failures, failed, works, expected) in [
            (vec![motd(1, "missing for 3 s")], 1, true, "missing"),
            (vec![motd(2, "missing for 4 s")], 1, true, ""),
            (vec![motd(2, "missing for 4 s"), sshd("a")], 2, false, "reload failed"),
            (vec![motd(2, "missing for 4 s"), sshd("b")], 2, true, "reload failed"),
            (vec![motd(2, "missing for 4 s"), sshd("c")], 2, true, ""),
            (vec![motd(2, "disk full"), sshd("c")], 2, true, "disk full"),
            (vec![motd(2, "disk full")], 1, true, ""),
            (vec![motd(2, "disk full"), sshd("c")], 2, true, "reload failed"),
            (vec![motd(2, "disk full"), sshd("c")], 3, true, "3 failures in all"),
            (vec![motd(2, "disk full"), sshd("c")], 3, true, ""),
            (vec![tree(0..3)], 1, true, "/etc/motd"),
            (vec![tree(1..3)], 1, true, ""),
            (vec![tree(2..3)], 1, true, ""),
            (vec![tree(3..4)], 1, true, "/etc/motd"),
            (vec![tree(3..43)], 1, true, "/etc/motd"),
            (vec![tree(3..42)], 1, true, ""),
            (vec![tree(3..43)], 1, true, "/etc/motd"),
            (vec![user("users user a", "no shell")], 1, true, "no shell"),
            (vec![user("users a", "no shell")], 1, true, ""),
            (vec![command("sh a")], 1, true, "exited"),
            (vec![command("sh a"), command("sh b")], 2, true, "exited"),
            (vec![motd(2, "/inputs/cf.main:2: full (and 1 more)")], 1, true, "full"),
            (vec![motd(2, "/inputs/cf.main:2: full (and 2 more)")], 1, true, "full"),
            (vec![motd(3, "/inputs/cf.main:3: full")], 1, true, ""),
        ] {
            let host = HostView {
                name: "a".into(),
                state: Failing,
                failures,
                failed,
                ..HostView::default()
            };
            let overview = Overview {
                hosts: vec![host],
                ..Overview::default()
            };

            let mut text = String::new();
            let deliver = |alert: &Alert| {
                text.clone_from(&alert.text);
                if works { Ok(()) } else { Err(()) }
            };
            let _ = alert(dir.path(), &overview, |names| names.join(","), deliver).unwrap();
            let causes = text.matches("failing: a").count();
            assert!(
                text.contains(expected) && causes == usize::from(!expected.is_empty()),
                "{expected}: {text}"
            );
        }
    }

    #[test]
    fn each_outage_is_delivered_once() {
        let dir = tempfile::tempdir().unwrap();
        for (collected, reasons, works, expected) in [
            (true, vec![], true, ""),
            (false, vec![], false, "logs of 1 host not collected"),
            (false, vec![], true, "logs of 1 host not collected"),
            (false, vec!["n2 is down for 3 s"], true, "cluster degraded"),
            (false, vec!["n2 is down for 9 s"], true, ""),
            (false, vec!["n3 is down for 9 s"], true, "cluster degraded"),
            (true, vec![], true, "logs of 1 host collected again, cluster recovered"),
            (true, vec![], true, ""),
        ] {
            let mut overview = Overview::default();
            let logs = overview.logs.hosts.entry("a".into()).or_default();
            logs.collected = collected;
            logs.faults.extend((!collected).then(|| "connection".into()));
            overview.cluster.get_or_insert_default().reasons = reasons.into_iter().map(String::from).collect();

            let mut subject = String::new();
            let deliver = |alert: &Alert| {
                subject.clone_from(&alert.subject);
                if works { Ok(()) } else { Err(()) }
            };
            let _ = alert(dir.path(), &overview, |names| names.join(","), deliver).unwrap();
            assert_eq!((&*subject, overview.is_ok()), (expected, true));
            overview.logs.is_required = true;
            assert_eq!(overview.is_ok(), collected);
        }
    }

    #[test]
    fn maintenance_is_no_news_until_its_grace_ends() {
        let dir = tempfile::tempdir().unwrap();
        for (reasons, planned, expected) in [
            (vec!["n2 is halted"], true, ""),
            (vec![], false, ""),
            (vec!["n2 lacks git"], false, "cluster degraded"),
            (vec!["n2 is halted"], true, ""),
            (vec!["n2 lacks git"], false, ""),
            (vec!["n2 is halted", "n3 has failed"], true, "cluster degraded"),
            (
                vec!["n2 is halted"],
                false,
                "logs of 1 host not collected, cluster degraded",
            ),
            (vec![], false, "logs of 1 host collected again, cluster recovered"),
        ] {
            let mut overview = Overview::default();
            let logs = overview.logs.hosts.entry("n2".into()).or_default();
            logs.collected = !reasons.contains(&"n2 is halted");
            logs.faults.extend((!logs.collected).then(|| "connection".into()));
            logs.is_planned = planned;

            let cluster = overview.cluster.get_or_insert_default();
            cluster.reasons = reasons.iter().map(ToString::to_string).collect();
            cluster.planned.extend(planned.then(|| "n2 is halted".into()));

            let mut subject = String::new();
            let deliver = |alert: &Alert| {
                subject.clone_from(&alert.subject);
                Ok::<(), ()>(())
            };
            alert(dir.path(), &overview, |names| names.join(","), deliver)
                .unwrap()
                .unwrap();
            assert_eq!(subject, expected, "{reasons:?}");
        }
    }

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
