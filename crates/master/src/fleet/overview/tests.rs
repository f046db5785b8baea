use std::path::Path;

use super::*;
use crate::attempts::AttemptResult;
use crate::fleet::RunReport;
use crate::testing::Site;
use dsau_transfer::state::RunningAverage;

const NOW: i64 = 1_000_000;

fn revision(number: u64) -> Option<ReportedRevision> {
    let id = format!("content {}", number % 10);
    Some(ReportedRevision { number, id })
}

fn stored(name: &str, address: &str, age: i64, failed: u64) -> StoredReport {
    StoredReport {
        name: name.into(),
        address: address.into(),
        received: NOW - age,
        report: RunReport {
            began: NOW - age,
            failed,
            revision: revision(1),
            ..RunReport::default()
        },
        ..StoredReport::default()
    }
}

fn site(hosts: &[(&str, &str)], reports: Vec<StoredReport>) -> Sources {
    let expected = |(name, address): &(&str, &str)| ExpectedHost {
        name: name.to_string(),
        addresses: vec![address.to_string()],
        role: HostRole::Client,
        target: revision(1),
    };
    Sources {
        expected: hosts.iter().map(expected).collect(),
        list_changed: (NOW - 100) * 1000,
        reports,
        contacts: BTreeMap::new(),
        attempts: Attempts::new(),
        tree: MasterTree::at(Path::new("/nonexistent"), Path::new("/nonexistent")),
        revisions: Revisions::of(&Site::new().master),
        default_target: revision(1),
        has_moved: false,
        now: NOW * 1000,
    }
}

fn attempt(age: i64, result: AttemptResult) -> Attempt {
    Attempt {
        at: NOW - age,
        result,
        ..Attempt::default()
    }
}

fn states(sources: &Sources) -> String {
    let state = |view: &HostView| format!("{} {}", view.name, view.state.name());
    sources.overview().iter().map(state).collect::<Vec<_>>().join(", ")
}

#[test]
fn state_tells_what_needs_attention() {
    let names = ["good", "bad", "old", "same", "gone", "daily", "never", "older"];
    let hosts: Vec<(&str, &str)> = names.iter().map(|name| (*name, *name)).collect();
    let mut daily = stored("daily", "1", 80_000, 0);
    daily.interval = RunningAverage {
        count: 9,
        average: 86_400.0,
        variance: 0.0,
    };

    let reports = vec![
        stored("good.x", "2", 60, 0),
        stored("", "bad", 60, 1),
        stored("old", "3", 60, 0),
        stored("same", "4", 60, 0),
        stored("gone", "5", 80_000, 0),
        daily,
    ];
    let mut sources = site(&hosts, reports);
    sources.expected[2].target = revision(2);
    sources.expected[3].target = revision(11);

    let contact = Contact {
        at: NOW - 9,
        ..Contact::default()
    };
    sources.contacts.insert("older".into(), contact);
    assert_eq!(
        states(&sources),
        "good in sync, bad failing, old behind, same in sync, gone silent, daily in sync, never silent, older unknown"
    );
}

#[test]
fn failed_call_counts_until_the_next_report() {
    let mut sources = site(&[("c", "1")], vec![stored("c.x", "1", 60, 0)]);
    for (age, result, state) in [
        (30, AttemptResult::Unreachable, "c silent"),
        (30, AttemptResult::Failed, "c failing"),
        (30, AttemptResult::Done, "c in sync"),
        (90, AttemptResult::Unreachable, "c in sync"),
    ] {
        sources.attempts.insert("c.x 5309".into(), attempt(age, result));
        assert_eq!(states(&sources), state);
    }
}

#[test]
fn refused_host_is_silent_until_it_is_let_in() {
    let mut sources = site(&[("c", "1")], vec![stored("c", "1", 100, 0)]);
    for (age, state) in [(100, "c silent"), (40, "c in sync")] {
        let contact = Contact {
            at: NOW - age,
            refused: Some((NOW - 50, "wrong key".into())),
            ..Contact::default()
        };
        sources.contacts.insert("1".into(), contact);
        assert_eq!(states(&sources), state);
    }
}

#[test]
fn retired_hosts_disappear_and_hosts_that_only_pull_stay() {
    let reports = vec![
        stored("removed", "1", 200, 0),
        stored("removed", "", 200, 0),
        stored("dead", "2", 80_000, 0),
        stored("pulls", "3", 200, 0),
        stored("alive", "4", 50, 0),
    ];
    let mut sources = site(&[], reports);
    for name in ["removed", "alive"] {
        sources.attempts.insert(name.into(), attempt(200, AttemptResult::Done));
    }
    assert_eq!(states(&sources), "pulls in sync, alive in sync");
}

#[test]
fn newest_of_all_records_counts_and_each_run_is_listed_once() {
    // Two members have had the address of the package.
    let reports = vec![
        stored("n1.x", "vip", 90, 0),
        stored("n1", "", 90, 0),
        stored("n1.x", "1", 30, 1),
        stored("n2.x", "vip", 10, 0),
    ];
    let mut sources = site(&[("n1", "vip"), ("n2", "2"), ("n3", "3")], reports);
    sources.has_moved = true;
    assert_eq!(states(&sources), "n1 failing, n2 in sync, n3 unknown");
    let n1 = sources.overview().remove(0);
    assert_eq!((n1.runs.len(), n1.failing_since), (2, NOW - 30));
}

#[test]
fn sequence_orders_reports_and_calls() {
    let numbered = |sequence, stored| StoredReport { sequence, ..stored };
    let reports = vec![
        numbered(1, stored("c", "", 10, 0)),
        numbered(3, stored("c", "1", 900, 1)),
    ];
    let mut sources = site(&[("c", "1")], reports);
    for (sequence, age, state) in [(2, 0, "c failing"), (4, 2000, "c silent")] {
        let attempt = Attempt {
            sequence,
            ..attempt(age, AttemptResult::Unreachable)
        };
        sources.attempts.insert("c".into(), attempt);
        assert_eq!(states(&sources), state);
    }
}

#[test]
fn old_record_from_the_future_hides_nothing() {
    let mut sources = site(&[("c", "1")], vec![stored("c", "", -3600, 0), stored("c", "1", 5, 1)]);
    assert_eq!(states(&sources), "c failing");
    assert_eq!(sources.overview()[0].runs[1].outcome, RunOutcome::Failed);
    sources.reports[1].report.failed = 0;
    sources
        .attempts
        .insert("c".into(), attempt(-3600, AttemptResult::Failed));
    assert_eq!(states(&sources), "c in sync");
    sources.attempts.clear();
    sources.reports = vec![stored("c", "1", -80_000, 0)];
    assert_eq!(states(&sources), "c unknown");
}

#[test]
fn upgraded_master_is_not_outdated() {
    let mut sources = site(
        &[("m", "1"), ("a", "2")],
        vec![stored("m", "1", 5, 0), stored("a", "2", 5, 0)],
    );
    sources.expected[0].role = HostRole::Master;
    for stored in &mut sources.reports {
        stored.report.version = "0.8.0".into();
    }
    assert_eq!(states(&sources), "m behind, a outdated");
}

#[test]
fn run_that_left_files_unapplied_is_behind() {
    let mut sources = site(
        &[("a", "1"), ("b", "2")],
        vec![stored("a", "1", 5, 0), stored("b", "2", 5, 0)],
    );
    sources.reports[0].report.locked_revisions.extend(revision(2));
    sources.reports[1].report.unapplied = true;
    assert_eq!(states(&sources), "a behind, b behind");
}

#[test]
fn report_of_the_other_mode_is_compared_with_the_tree() {
    let master = Site::new();
    master.write("master_files/motd", "one");
    let number = master.record();
    let tree = master.master.tree();
    let id = master.master.push_log().unwrap().newest().unwrap().id();
    let mut sources = site(&[("c", "1")], vec![stored("c", "1", 5, 0)]);
    sources.reports[0].report.revision = Some(ReportedRevision { number, id });
    sources.reports[0].report.sources = Some(Vec::new());
    sources.expected[0].target = None;
    for (content, state) in [("one", "c in sync"), ("draft", "c behind")] {
        master.write("master_files/motd", content);
        sources.revisions = Revisions::of(&master.master);
        assert_eq!(states(&sources), state);
    }

    // With staging again, while a lock skips the copy that ran without it.
    sources.expected[0]
        .target
        .clone_from(&sources.reports[0].report.revision);
    assert_eq!(states(&sources), "c in sync");

    let unstaged = crate::fleet::SourceDigest::of(
        &tree.join("master_files"),
        &Default::default(),
        dsau_transfer::fsx::Manifest::default().iter(),
        None,
    );
    sources.reports[0].report.sources = Some(vec![unstaged]);
    assert_eq!(states(&sources), "c behind");
}

#[test]
fn namesakes_keep_their_own_reports() {
    for (first, reported) in [("web", "web"), ("web", "web.dc1"), ("web.dc1", "WEB")] {
        for (age, other_age) in [(5, 9), (9, 5)] {
            let reports = vec![stored(reported, "1", age, 0), stored("web.dc2", "2", other_age, 1)];
            let hosts = site(&[(first, "1"), ("web.dc2", "2")], reports).overview();
            assert_eq!(
                Vec::from_iter(hosts.iter().map(|host| host.failed)),
                [0, 1],
                "{first} as {reported}"
            );
        }
    }
}
