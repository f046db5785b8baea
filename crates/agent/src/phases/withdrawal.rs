//! Reverts withdrawn revisions, outside of both phases, and reports it.
//!
//! The master withdraws a revision in a rollback, or when its trial fails. The host then reverts the changes that it has recorded for that
//! revision. Where a revert would not lead to the revision that comes next, the host takes a *shortcut*: a dry run shows how the disk
//! should be with the next revision, and the host goes there directly. See [`crate::revisions::trial`].

use std::io;

use super::ending::End;
use super::{AgentRun, EarlyExit, Setup, exit_status};
use crate::Query;
use crate::actions::shellcommands;
use crate::going_back::is_transient;
use crate::options::RunOptions;
use crate::records::ledger::Ledger;
use crate::records::remnant::CommandLine;
use crate::reporting::event::{ActionFinding, Change, ChangeKind, What};
use crate::reporting::report::{Level, Levels, Report, Sink};
use crate::revisions::trial::{self, Promised, Shortcut, Way, Withdrawal};
use dsau_policy::{Context, Section};

/// The result of the dry run that precedes a shortcut.
enum Forecast {
    Shortcut(Box<Shortcut>),
    CannotFetch,
    /// The policy of the revision cannot be run to its end.
    Incomplete,
}

/// Drops the messages of the dry run that precedes a shortcut.
struct Discard;

impl Sink for Discard {
    fn out(&mut self, _line: &[u8]) {}

    fn err(&mut self, _line: &[u8]) {}

    fn syslog(&mut self, _priority: &str, _line: &str) {}
}

/// In the dry run before a shortcut, at the end of a phase: notes in `promised` which files the next revision copies, and which commands
/// it has. A command counts even if its class does not hold now, because it may already have done its work.
pub(super) fn add_policy(promised: &mut Promised, query: &Query<'_>, ledger: &Ledger) {
    promised.copies.clone_from(&ledger.observed.borrow().provided);
    for rule in query
        .all_rules()
        .iter()
        .filter(|rule| rule.section == Section::ShellCommands)
    {
        let lines = shellcommands::commands(query, rule)
            .into_iter()
            .map(|(line, _)| CommandLine(line.to_string()));
        promised.next.commands.extend(lines);
    }
}

/// Sends a finding that belongs to no action and no rule.
fn report_finding(report: &mut Report<'_>, object: &str, what: What, is_shown: bool) {
    let finding = ActionFinding {
        in_update_phase: false,
        action: "",
        rule: None,
        object: object.to_string(),
        what,
    };
    report.finding(&finding, is_shown);
}

impl AgentRun<'_> {
    /// Makes a silent dry run of the withdrawal and of the revision that follows it.
    fn forecast(&mut self, way: Way) -> Forecast {
        let parts = &mut self.parts;
        let real = parts.options;
        let options = RunOptions {
            dry_run: true,
            no_locks: true,
            no_preconf: true,
            withdraw: real.withdraw.clone(),
            define: real.define.clone(),
            force_net_copy: real.force_net_copy,
            program: real.program.clone(),
            ..RunOptions::default()
        };

        let mut sink = Discard;
        let setup = Setup {
            options: &options,
            paths: parts.paths,
            host: self.host,
            machine: &mut *parts.machine,
            sources: &mut *parts.sources,
            sink: &mut sink,
            levels: Levels::default(),
            now: parts.now.clone(),
            env: self.env.clone(),
        };
        let (mut dry, result) = AgentRun::new(setup, self.actions).execute(Some(Promised::default()));
        let is_whole = result.is_ok() && dry.results.end == End::Whole && !dry.results.outdated;

        let trial = &mut dry.parts.state.trial;
        match (trial.revision().cloned(), trial.promised.take()) {
            (None, _) => Forecast::CannotFetch,
            (Some(revision), Some(mut promised)) if is_whole => {
                promised.next.is_new = way != Way::PreferShortcut;
                Forecast::Shortcut(Box::new(Shortcut {
                    revision,
                    promised,
                    outcome: dry.parts.files.clone(),
                    ledger: Ledger::of(&dry.parts.paths.state()),
                }))
            }
            _ => Forecast::Incomplete,
        }
    }

    /// In the preview of a rollback: finds the shortcut that the host would take, so that the main phase can show it.
    pub(super) fn plan_shortcut(&mut self) {
        let options = self.parts.options;
        if options.withdraw_to.is_none() {
            return;
        }

        let way = trial::way(
            self.parts.paths,
            &self.parts.state.undo(),
            &options.withdraw,
            None,
            options.withdraw_to,
        );
        if way != Way::Revert
            && let Forecast::Shortcut(shortcut) = self.forecast(way)
        {
            self.parts.state.shortcut = Some(*shortcut);
        }
    }

    /// Reverts what the command line or the server of this run has withdrawn, and what an interrupted revert has left.
    pub(super) fn withdraw(&mut self, context: &Context) -> Result<(), EarlyExit> {
        self.begin(context)?;
        let parts = &mut self.parts;
        let ended_trial = std::mem::take(&mut parts.state.trial);
        let options = parts.options;
        let paths = parts.paths;
        let undo = parts.state.undo();
        let served = ended_trial.revision();

        undo.set_digests(parts.state.digests());
        // Choose between a revert and a shortcut. A shortcut needs a forecast of the next revision.
        let way = trial::way(paths, &undo, &options.withdraw, served, options.withdraw_to);
        let mut forecast = (way != Way::Revert).then(|| self.forecast(way));
        if matches!((way, &forecast), (Way::Shortcut { .. }, Some(Forecast::CannotFetch))) {
            // The `update.conf` of the withdrawn revision may be why nothing can be fetched. Try again with the earlier one.
            trial::revert_update_conf(paths, &undo, &options.withdraw);
            forecast = Some(self.forecast(way));
        }

        // There are three cases. With a complete forecast, take the shortcut. If the host needs a shortcut but cannot fetch the next
        // revision, and its current revision is not on trial, keep the current revision. In every other case, revert.
        let withdrawal = match (forecast, way) {
            (Some(Forecast::Shortcut(shortcut)), _) => match shortcut.take(paths, &undo, &options.withdraw) {
                // The disk may be full. The host has had this revision, so a revert leads there too, and that needs no room in
                // the work directory.
                Err(error) if shortcut.is_known() && is_transient(&error) => {
                    trial::withdraw(paths, &undo, &options.withdraw, served)
                }
                taken => taken,
            },
            (
                Some(Forecast::CannotFetch),
                Way::Shortcut {
                    number,
                    is_on_trial: false,
                },
            ) => Err(io::Error::other(format!(
                "this host has never had the revision to return to and cannot fetch it, so it keeps revision {number}"
            ))),
            _ => trial::withdraw(paths, &undo, &options.withdraw, served),
        };
        self.report_withdrawal(withdrawal)
    }

    /// Reports a withdrawal, and takes over its results. An unfinished revert ends the run, unless a rule may remove its cause.
    pub(super) fn report_withdrawal(&mut self, withdrawal: io::Result<Withdrawal>) -> Result<(), EarlyExit> {
        let parts = &mut self.parts;
        let withdrawal = withdrawal.unwrap_or_else(|error| {
            let mut withdrawal = Withdrawal::default();
            withdrawal.outcome.unfinished = Some(error);
            withdrawal
        });

        report_changes(&mut parts.report, &withdrawal, parts.options);
        report_problems(&mut parts.report, &withdrawal, parts.options);

        parts.state.drains.results.extend(withdrawal.outcome.drains.results);
        parts.state.drains.is_way_back = true;
        parts.state.begun_services = withdrawal.begun_services;
        if !withdrawal.outcome.changes.is_empty() {
            self.results.counts.repaired += 1;
        }

        let Some(error) = withdrawal.outcome.unfinished else {
            return Ok(());
        };
        self.results.counts.failed += 1;
        self.results.status = exit_status::FAILED;
        self.results.may_have_withdrawn_policy = !withdrawal.has_earlier_policy;
        parts.state.trial.is_reverting = true;

        parts.report.error(format_args!(
            "Cannot revert the withdrawn revision: {error}; the next run tries again"
        ));
        let failure = What::Failure {
            cause: error.to_string(),
            output: Vec::new(),
        };
        report_finding(&mut parts.report, "withdrawn revision", failure, false);

        // A rule of the policy may remove a transient cause, such as a full disk. On a paused host no rule runs.
        if is_transient(&error) && self.results.pause.is_none() {
            Ok(())
        } else {
            Err(EarlyExit::FAILED)
        }
    }
}

/// Reports the reverted revisions and their changes.
fn report_changes(report: &mut Report<'_>, withdrawal: &Withdrawal, options: &RunOptions) {
    // No policy has been read that could set `SyslogChanges`, so a revert is logged on every site.
    let may_log = nix::unistd::geteuid().is_root() && !options.dry_run;
    let logs_changes = std::mem::replace(&mut report.levels.syslog_changes, may_log);
    for number in &withdrawal.revisions {
        if may_log {
            report.log("LOG_NOTICE", &format!("revision {number} is withdrawn"));
        }
        report.say(Level::Inform, format_args!("Reverting revision {number}"));
    }

    report.hold_output();
    for (object, kind) in &withdrawal.outcome.changes {
        // The files of a download get one summary instead of a line each.
        let is_file_change = matches!(kind, ChangeKind::Removed | ChangeKind::Reverted);
        if report.itemizes(object.as_ref()) || !is_file_change {
            report.inform(format_args!("{object}: {}", kind.name()));
        }
        let change = Change {
            is_first: false,
            kind: *kind,
            detail: String::new(),
            may_follow: false,
            diff: Vec::new(),
            private: false,
        };
        report_finding(report, object, What::Change(change), options.diff);
    }
    report.release_output();

    report.summarize_downloads();
    report.flush_change_log();
    report.levels.syslog_changes = logs_changes;
}

/// Reports what was not undone, what has failed with the previous files, and the warnings.
fn report_problems(report: &mut Report<'_>, withdrawal: &Withdrawal, options: &RunOptions) {
    // In a push, cfrun itself lists what was not undone.
    if !options.pushed {
        for line in &withdrawal.outcome.remains {
            report.error(format_args!("Not undone: {line}"));
        }
    }
    for (object, cause) in &withdrawal.outcome.failures {
        report.error(format_args!("{object}, with the previous files: {cause}"));
    }
    for warning in &withdrawal.outcome.warnings {
        report.say(Level::Silent, format_args!("Warning: {warning}"));
    }
}
