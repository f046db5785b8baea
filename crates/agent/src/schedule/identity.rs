//! What identifies a promise in locks and events.

use bstr::ByteSlice;

use crate::reporting::event::{Other, PromiseEvent, Promiser};
use crate::rules::promise::Job;
use crate::run::Run;
use crate::run::state::RunState;
use dsau_policy::Phase;

/// The name of the lock of a promise. In a method it begins with the call, so that other arguments have other locks.
pub(super) fn lock_key(run: &Run<'_>, operator: &str, job: &Job) -> String {
    let key = RunState::key(run.query.phase, operator, job);
    match &run.effects.called {
        Some(called) => format!("{}.{key}", called.lock()),
        None => key,
    }
}

/// The event of a promise, without a result.
pub(super) fn identity(run: &Run<'_>, action: &'static str, job: &Job) -> PromiseEvent {
    let pos = &job.rule.pos;
    PromiseEvent {
        phase: if run.query.phase == Phase::Update {
            "update"
        } else {
            "main"
        },
        action,
        file: pos.file.to_string(),
        line: pos.line,
        column: pos.col,
        promiser: Promiser::of(&job.object),
        other: if job.other.is_empty() {
            Other::default()
        } else {
            Other::of(&job.other)
        },
        class: job.rule.class.text().to_str_lossy().into_owned(),
        key: lock_key(run, action, job),
        written: job.rule.promiser.to_str_lossy().into_owned(),
        dry: run.effects.dry,
        ..PromiseEvent::default()
    }
}
