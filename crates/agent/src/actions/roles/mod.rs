//! What the agent does for roles that have a `role.toml`; see cfroles(5).
//!
//! The crate `policy` refuses a role for its system or its values, and `takeover` for the settings that it would replace. In both
//! cases [`dsau_policy::Program::refuse`] takes the rules out before any of them runs. What remains for a run is to fail for each
//! refusal, to leave out the golden files that belong with the role (`copy/role_files`), and to remove nothing as former.
//!
//! | file | owns |
//! |---|---|
//! | `takeover` | whether a role that comes to this host would replace settings |
//! | `shipped` | whether a file is as its package shipped it |
//! | `left_behind` | what present and former roles list as left behind |
//! | `probe` | running a command of `role.toml` |

mod left_behind;
mod probe;
mod shipped;
mod takeover;

use crate::action::Promises;
use crate::records::present_roles;
use crate::{Action, Outcome, Run, Work};
use dsau_policy::role_description::Refusal;
use dsau_policy::{Attrs, Body, ClassExpr, Rule, Section};

pub use left_behind::list as list_left_behind;
pub use takeover::{examine as examine_takeover, note_generated};

pub static ACTION: Action = Action {
    name: "role",
    section: Section::Control,
    operator: "role",
    work: Work::All(work),
    is_reversible: true,
    ..Action::DEFAULT
};

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    for refusal in run.query.described_roles.refusals.clone() {
        let job = run.query.add_rule(rule(&refusal));
        // No lock applies, so each run fails until the cause is gone.
        if promises.begin_unlocked(run, &job) {
            report(run, &refusal);
            run.record(&job, Outcome::Failed);
            promises.end(run, &job);
        }
    }
    record_roles(run);
}

fn report(run: &mut Run<'_>, refusal: &Refusal) {
    let hint = refusal.hint.iter().map(|hint| format!("hint: {hint}"));
    let lines: Vec<_> = refusal.details.iter().cloned().chain(hint).collect();
    let effects = &mut run.effects;
    effects.report.error(refusal.message());
    for line in &lines {
        effects.report.error(format_args!("  {line}"));
    }
    effects.failed(&refusal.role, format_args!("refused: {}", refusal.cause), &lines);
}

/// The rule to which reports attribute a refusal.
fn rule(refusal: &Refusal) -> Rule {
    Rule {
        section: ACTION.section,
        class: ClassExpr::any(),
        promiser: refusal.role.as_str().into(),
        quoted: true,
        attrs: Attrs::default(),
        body: Body::None,
        pos: refusal.pos.clone(),
        origin: None,
    }
}

/// Records the roles that are about to run. That comes before their first change, so that the run after a killed one does not take
/// half of their work for hand-made settings. A role that the master no longer serves has left.
fn record_roles(run: &mut Run<'_>) {
    if run.effects.state.writable_store().is_none() || !run.query.options.applies_revision() {
        return;
    }

    let running = run.query.current_context().roles();
    let fetched = present_roles::fetched(run.query.paths);
    let ledger = &run.effects.ledger;
    let mut present = ledger.progress().roles.clone();
    present.extend(running.iter().cloned());
    present.retain(|role| fetched.contains(role));
    if let Err(error) = present_roles::save(ledger, present) {
        run.effects
            .report
            .error(format_args!("Cannot record the roles of this host: {error}"));
    }
}
