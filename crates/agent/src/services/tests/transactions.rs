//! What becomes of a change, by example.

use super::host::{Host, config};
use crate::services::ConfigChange;
use crate::services::decisions::machine::{Action, Event, Load, Report, State, Turn, step};
use crate::services::decisions::status::Obstacle;

const ALL_NEW: [(&str, &str); 4] = [("a", "2"), ("b", "2"), ("shared", "2"), ("c", "2")];

fn edited(edits: &[(&'static str, &str)]) -> Host {
    let mut host = Host::new();
    host.edit(edits);
    host
}

fn calls(host: &Host) -> [String; 3] {
    host.services.each_ref().map(|service| service.daemon.calls.join(" "))
}

fn loaded(host: &Host) -> [&str; 3] {
    host.services
        .each_ref()
        .map(|service| service.daemon.loaded.as_deref().unwrap_or("down"))
}

#[test]
fn good_change_reloads_each_service_once() {
    let mut host = edited(&ALL_NEW);
    host.run();
    assert_eq!(calls(&host), ["reload"; 3]);
    host.run();
    assert_eq!(calls(&host), [""; 3]);
}

#[test]
fn rejected_change_is_not_loaded_again() {
    for (text, expected) in [("typo", ""), ("fatal", "reload start"), ("sick", "reload reload")] {
        let mut host = edited(&[("c", text)]);
        host.run();
        assert_eq!(calls(&host), ["", "", expected]);
        host.run();
        assert_eq!(calls(&host), [""; 3]);
        assert!(host.reports.contains(&(2, Report::Rejection)));
        assert_eq!(host.disk, Host::new().disk);
    }
}

#[test]
fn services_that_share_a_file_go_back_together() {
    let mut host = edited(&ALL_NEW);
    host.edit(&[("b", "2sick")]);
    host.run();
    assert_eq!(loaded(&host), ["1 1", "1 1", "2 1"]);
}

#[test]
fn change_that_fits_the_reverted_shared_file_stays() {
    let mut host = edited(&[("a", "x"), ("b", "sick"), ("shared", "2")]);
    host.run();
    assert_eq!(loaded(&host), ["x 1", "1 1", "1 1"]);
}

#[test]
fn service_waits_for_the_one_that_it_needs() {
    let mut host = edited(&ALL_NEW);
    host.has_dependency = true;
    host.run();
    assert!(!host.has_failed() && host.disk == host.golden);
}

#[test]
fn service_that_does_not_start_gives_up_first() {
    let mut host = edited(&[("a", "x"), ("c", "fatal")]);
    host.has_dependency = true;
    host.run();
    assert_eq!(loaded(&host), ["x 1", "1 1", "1 1"]);
}

#[test]
fn victim_of_another_change_gets_a_second_try() {
    let mut host = edited(&[("a", "x"), ("c", "2sick")]);
    host.services[2].daemon.loaded = None;
    host.has_dependency = true;
    host.run();
    assert_eq!(loaded(&host), ["1 1"; 3]);
    host.run();
    assert_eq!(loaded(&host), ["x 1", "1 1", "1 1"]);
}

#[test]
fn obstacle_is_no_reason_to_revert() {
    let mut host = edited(&[("c", "2")]);
    host.services[2].daemon.obstacle = Some(Obstacle::RefusesStop);
    host.run();
    assert!(host.has_failed() && host.disk == host.golden);
}

#[test]
fn files_wait_until_the_service_is_installed() {
    let mut host = edited(&[("c", "sick")]);
    for (installed, expected) in [(false, "sick"), (true, "1")] {
        host.services[2].daemon.status.installed = installed;
        host.run();
        assert_eq!(host.disk["c"], expected);
    }
}

#[test]
fn full_disk_does_not_prevent_a_revert() {
    let mut host = edited(&[("a", "sick"), ("c", "fatal")]);
    host.is_disk_full = true;
    host.run();
    assert_eq!(loaded(&host), ["1 1"; 3]);
}

#[test]
fn method_neither_accepts_nor_reverts() {
    for (text, owed) in [
        ("2", Some(ConfigChange::Files)),
        ("sick", Some(ConfigChange::Files)),
        ("typo", None),
    ] {
        let mut host = edited(&[("c", text)]);
        host.install(usize::MAX);
        host.take_turn(2, Turn::ForCaller { has_work: true });
        let service = &host.services[2];
        assert_eq!((service.owed, service.journal.len()), (owed, 1));
        assert_eq!(host.disk, host.golden);
        assert_eq!(loaded(&host)[2] == config(2, &host.disk), owed.is_some());
    }
}

#[test]
fn failed_reload_of_a_withdrawal_stays_owed() {
    for (text, owed) in [("0", None), ("fatal", Some(ConfigChange::Files))] {
        let mut host = Host::new();
        host.install(usize::MAX);
        host.disk.insert("c", text.into());
        host.feed(
            2,
            Event::Withdrawn(Load {
                change: Some(ConfigChange::Files),
                restart: true,
            }),
        );
        assert_eq!((calls(&host)[2].as_str(), host.services[2].owed), ("restart", owed));
    }
}

#[test]
fn unexpected_answer_is_reported() {
    let next = step(State::Idle, Event::Activated(Default::default()));
    assert_eq!(next, (State::Idle, vec![Action::Report(Report::UnexpectedEvent)]));
}
