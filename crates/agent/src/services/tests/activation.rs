//! The steps and checks for one service.

use std::time::Duration;

use super::fake::{Fake, LIFETIME, spec};
use crate::services::decisions::status::{Obstacle, Restarts};
use crate::services::{Activated, ConfigChange, Failure, Files, Spec, Step, activate, forecast};

fn files(change: Option<ConfigChange>) -> Files {
    change.map_or(Files::Unchanged, |_| Files::New)
}

fn run(spec: &Spec, fake: &mut Fake, change: Option<ConfigChange>) -> Activated {
    activate(spec, fake, change, files(change), &mut |_| ())
}

fn changed_to(config: &str) -> Fake {
    Fake {
        config: config.into(),
        ..Fake::running("old")
    }
}

/// Every combination of a rule, a state and a change.
fn table() -> impl Iterator<Item = (Spec, Fake, Option<ConfigChange>)> {
    let changes = [None, Some(ConfigChange::Files), Some(ConfigChange::Unit)];
    (0..3 << 7).map(move |row: usize| {
        let [running, enabled, restart, is_up, is_enabled, can_reload, is_stale] =
            std::array::from_fn(|bit| row >> bit & 1 == 1);
        let change = changes[row >> 7];
        let mut fake = changed_to(change.map_or("old", |_| "new"));
        fake.loaded.take_if(|_| !is_up);
        (fake.status.enabled, fake.status.can_reload, fake.status.is_stale) = (Some(is_enabled), can_reload, is_stale);
        (
            Spec {
                running,
                enabled,
                restart,
                ..spec()
            },
            fake,
            change,
        )
    })
}

#[test]
fn every_state_converges_in_one_run() {
    for (spec, mut fake, change) in table() {
        let result = run(&spec, &mut fake, change);
        assert_eq!(result.failure, None, "{spec:?} {fake:?}");
        assert_eq!(fake.loaded.as_ref(), spec.running.then_some(&fake.config));
        assert_eq!(fake.status.enabled, Some(spec.enabled));
        assert!(result.steps.iter().filter(|step| step.loads()).count() <= 1);
        fake.calls.clear();
        run(&spec, &mut fake, None);
        assert_eq!(fake.calls, [""; 0]);
    }
}

#[test]
fn forecast_equals_the_run_and_changes_nothing() {
    for obstacle in [None, Some(Obstacle::RefusesStop)] {
        for (spec, mut fake, change) in table() {
            // A forecast cannot see what a new unit file allows.
            fake.obstacle = obstacle.filter(|_| change != Some(ConfigChange::Unit));
            let expected = forecast(&spec, &mut fake, change, files(change));
            assert!(fake.calls.is_empty() && fake.clock.is_zero());
            assert_eq!(run(&spec, &mut fake, change), expected, "{spec:?} {fake:?}");
        }
    }
}

#[test]
fn unit_of_a_package_is_never_started_or_stopped() {
    for (spec, mut fake, change) in table() {
        fake.status.is_clustered = true;
        let before = (fake.loaded.is_some(), fake.status.enabled);
        run(&spec, &mut fake, change);
        assert_eq!((fake.loaded.is_some(), fake.status.enabled), before);
    }
}

#[test]
fn changed_unit_is_read_before_a_restart_and_after_a_stop() {
    let mut fake = changed_to("new");
    run(&spec(), &mut fake, Some(ConfigChange::Unit));
    run(
        &Spec {
            running: false,
            enabled: false,
            ..spec()
        },
        &mut fake,
        Some(ConfigChange::Unit),
    );
    assert_eq!(
        fake.calls.join(" "),
        "daemon-reload restart enable stop daemon-reload disable"
    );
}

#[test]
fn invalid_unit_is_not_read() {
    let mut fake = changed_to("typo");
    let result = run(&spec(), &mut fake, Some(ConfigChange::Unit));
    assert!(matches!(result.failure, Some(Failure::Validate(_))));
    assert_eq!(fake.calls, [""; 0]);
}

#[test]
fn validator_does_not_keep_unchanged_files_from_starting() {
    let mut fake = Fake {
        loaded: None,
        ..changed_to("typo")
    };
    assert!(
        run(&spec(), &mut fake, Some(ConfigChange::Files))
            .failure
            .unwrap()
            .precedes_load()
    );
    assert_eq!(run(&spec(), &mut fake, None).steps, [Step::Start]);
}

#[test]
fn failing_service_is_not_enabled() {
    let mut fake = Fake {
        loaded: None,
        ..changed_to("fatal")
    };
    fake.status.enabled = Some(false);
    assert!(matches!(
        run(&spec(), &mut fake, None).failure,
        Some(Failure::Died(Step::Start, _))
    ));
    assert_eq!(fake.calls, ["start"]);
}

#[test]
fn slow_start_has_the_whole_health_timeout() {
    for (seconds, is_in_time) in [(11, true), (12, false)] {
        let mut fake = Fake {
            loaded: None,
            ready_at: Duration::from_secs(seconds),
            ..changed_to("old")
        };
        assert_eq!(run(&spec(), &mut fake, None).failure.is_none(), is_in_time);
    }
}

#[test]
fn daemon_that_crashed_early_must_outlive_that_process() {
    for has_crashed in [false, true] {
        let mut fake = Fake {
            loaded: None,
            ..changed_to("late")
        };
        (fake.status.has_crashed, fake.status.last_lifetime) = (has_crashed, Some(LIFETIME));
        assert_eq!(run(&spec(), &mut fake, None).failure.is_some(), has_crashed);
    }
}

#[test]
fn only_a_young_daemon_is_asked_again_to_reload() {
    for (age, calls) in [(0, 3), (100, 1)] {
        let clock = Duration::from_secs(age);
        let mut fake = Fake {
            clock,
            ready_at: clock + Duration::from_secs(2),
            ..changed_to("new")
        };
        fake.status.started_at = Some(Duration::ZERO);
        let result = run(&spec(), &mut fake, Some(ConfigChange::Files));
        assert_eq!(
            (fake.calls, result.failure.is_none()),
            (vec!["reload"; calls], age == 0)
        );
    }
}

#[test]
fn crash_loop_fails_the_run_and_the_forecast() {
    let mut fake = Fake::running("old");
    fake.status.restarts = Some(Restarts {
        count: 4,
        uptime: Duration::ZERO,
        interval: Some(LIFETIME),
    });
    let expected = Some(Failure::Restarts(4, Vec::new()));
    assert_eq!(forecast(&spec(), &mut fake, None, Files::Unchanged).failure, expected);
    assert_eq!(run(&spec(), &mut fake, None).failure, expected);
}
