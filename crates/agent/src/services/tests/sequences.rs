//! Random edits, crashes and reboots, with the agent killed after any action. `PROPTEST_RNG_SEED` chooses other sequences.

use proptest::prelude::*;
use proptest::sample::select;

use super::host::{Contents, Host, WATCHED, config};

#[derive(Clone, Debug)]
enum Happening {
    Edit(&'static str, String),
    /// All files get this number, which makes them valid.
    Release(u8),
    Crash(usize),
    Reboot,
    Run,
    KilledRun(usize),
}

fn happening() -> impl Strategy<Value = Happening> {
    prop_oneof![
        4 => (select(WATCHED.concat()), "[1-3]?(|x|typo|fatal|sick)").prop_map(|(name, text)| Happening::Edit(name, text)),
        2 => (1..4u8).prop_map(Happening::Release),
        1 => (0..3usize).prop_map(Happening::Crash),
        1 => Just(Happening::Reboot),
        2 => Just(Happening::Run),
        3 => (0..60usize).prop_map(Happening::KilledRun),
    ]
}

fn is_valid(index: usize, files: &Contents) -> bool {
    !["typo", "fatal", "sick"]
        .iter()
        .any(|word| config(index, files).contains(word))
}

/// The rule that holds at every moment.
fn assert_recoverable(host: &Host) {
    for (index, service) in host.services.iter().enumerate() {
        let is_stale = service
            .daemon
            .loaded
            .as_ref()
            .is_some_and(|loaded| *loaded != config(index, &host.disk));
        assert!(
            !is_stale || !service.journal.is_empty() || service.owed.is_some(),
            "{index}: {host:?}"
        );
    }
}

/// The rules that hold after each whole run.
fn assert_settled(host: &Host) {
    for (index, service) in host.services.iter().enumerate() {
        assert!(is_valid(index, &host.disk), "{index}: {host:?}");
        assert_eq!(service.daemon.loaded, Some(config(index, &host.disk)), "{host:?}");
        assert!(
            service.journal.is_empty() && service.owed.is_none(),
            "{index}: {host:?}"
        );
    }

    assert_eq!(host.has_failed(), host.disk != host.golden, "{host:?}");
    for transaction in [0..2, 2..3] {
        if transaction.clone().all(|index| is_valid(index, &host.golden)) {
            assert!(
                WATCHED[transaction]
                    .concat()
                    .iter()
                    .all(|name| host.disk[name] == host.golden[name]),
                "{host:?}"
            );
        }
    }
}

proptest! {
    #[test]
    fn run_after_any_kill_leaves_all_services_healthy(happenings in proptest::collection::vec(happening(), 1..25)) {
        let mut host = Host::new();
        for happening in happenings {
            match happening {
                Happening::Edit(name, text) => host.edit(&[(name, &text)]),
                Happening::Release(number) => host.golden.values_mut().for_each(|text| *text = number.to_string()),
                Happening::Crash(index) => host.services[index].daemon.loaded = None,
                Happening::Reboot => host.reboot(),
                Happening::Run => {
                    host.run();
                    assert_settled(&host);
                }
                Happening::KilledRun(actions) => drop(host.run_for(actions)),
            }
            assert_recoverable(&host);
        }
        for actions in 0.. {
            let mut host = host.clone();
            let has_ended = host.run_for(actions);
            assert_recoverable(&host);
            host.run();
            assert_settled(&host);
            if has_ended {
                break;
            }
        }
    }
}
