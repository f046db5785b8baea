//! Reverts withdrawn revisions, outside of both phases, and reports it.

use std::io;

use bstr::ByteSlice;

use super::ending::End;
use super::{AgentRun, EarlyExit, Setup};
use crate::Query;
use crate::options::RunOptions;
use crate::records::ledger::Ledger;
use crate::reporting::event::{ActionFinding, Change, ChangeKind, What, program_of};
use crate::reporting::report::{Level, Levels, Report, Sink};
use crate::revisions::trial::{self, Promised, Shortcut, Way, Withdrawal};
use dsau_policy::{Context, Section};

enum Forecast {
    Shortcut(Box<Shortcut>),
    CannotFetch,
    /// The policy of the revision cannot be run to its end.
    Incomplete,
}

struct Discard;

impl Sink for Discard {
    fn out(&mut self, _line: &[u8]) {}

    fn err(&mut self, _line: &[u8]) {}

    fn syslog(&mut self, _priority: &str, _line: &str) {}
}

/// At the end of a phase. A command counts also if its class does not hold now: it may have run to make that so.
pub(super) fn add_policy(promised: &mut Promised, query: &Query<'_>, ledger: &Ledger) {
    promised.copies.clone_from(&ledger.observed.borrow().provided);
    let rules = query.all_rules().iter();
    for rule in rules.filter(|rule| rule.section == Section::ShellCommands) {
        let line = query.context().expand(rule.promiser.as_bstr());
        let title = format!("shellcommands {}", program_of(&line.to_str_lossy()));
        promised.titles.insert(title);
    }
}

fn found(report: &mut Report<'_>, object: &str, what: What, is_shown: bool) {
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
    fn forecast(&mut self, way: Way) -> Result<Forecast, EarlyExit> {
        let host = self.host;
        let actions = self.actions;
        let env = self.env.clone();
        let parts = self.parts()?;
        let own = parts.options;
        let options = RunOptions {
            dry_run: true,
            no_locks: true,
            no_preconf: true,
            withdraw: own.withdraw.clone(),
            define: own.define.clone(),
            force_net_copy: own.force_net_copy,
            program: own.program.clone(),
            ..RunOptions::default()
        };

        let mut sink = Discard;
        let setup = Setup {
            options: &options,
            paths: parts.paths,
            host,
            machine: &mut *parts.machine,
            sources: &mut *parts.sources,
            sink: &mut sink,
            levels: Levels::default(),
            now: parts.now.clone(),
            env,
        };
        let mut dry = AgentRun::new(setup, actions);
        let result = dry.execute(Some(Promised::default()));
        let is_whole = result.is_ok() && dry.results.end == End::Whole && !dry.results.outdated;
        let parts = dry.parts()?;
        Ok(
            match (parts.state.trial.revision().cloned(), parts.state.trial.promised.take()) {
                (None, _) => Forecast::CannotFetch,
                (Some(revision), Some(promised)) if is_whole => Forecast::Shortcut(Box::new(Shortcut {
                    revision,
                    promised,
                    outcome: parts.files.clone(),
                    ledger: Ledger::of(&parts.paths.state()),
                    is_known: way == Way::PreferShortcut,
                })),
                _ => Forecast::Incomplete,
            },
        )
    }

    /// Has the preview of a rollback show the shortcut that the host would take.
    pub(super) fn plan_shortcut(&mut self) -> Result<(), EarlyExit> {
        let parts = self.parts()?;
        let options = parts.options;
        let way = |target| trial::way(parts.paths, &parts.state.undo(), &options.withdraw, None, Some(target));
        if let Some(way) = options.withdraw_to.map(way).filter(|way| *way != Way::Revert)
            && let Forecast::Shortcut(shortcut) = self.forecast(way)?
        {
            self.parts()?.state.shortcut = Some(*shortcut);
        }
        Ok(())
    }

    /// Reverts what the command line or the server of this run has withdrawn, and what an interrupted revert has left.
    pub(super) fn withdraw(&mut self, context: &Context) -> Result<(), EarlyExit> {
        self.begin(context)?;
        let parts = self.parts()?;
        let served = std::mem::take(&mut parts.state.trial);
        let options = parts.options;
        let paths = parts.paths;
        let undo = parts.state.undo();
        let served = served.revision();

        undo.set_digests(parts.state.digests());
        let way = trial::way(paths, &undo, &options.withdraw, served, options.withdraw_to);
        let mut forecast = (way != Way::Revert).then(|| self.forecast(way)).transpose()?;
        if matches!((way, &forecast), (Way::Shortcut { .. }, Some(Forecast::CannotFetch))) {
            trial::revert_update_conf(paths, &undo, &options.withdraw);
            forecast = Some(self.forecast(way)?);
        }

        let withdrawal = match (forecast, way) {
            (Some(Forecast::Shortcut(shortcut)), _) => match shortcut.take(paths, &undo, &options.withdraw) {
                // Unlike a shortcut, a revert gets along without room in the work directory.
                Err(error) if shortcut.is_known && trial::is_transient(&error) => {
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

    /// An unfinished revert ends the run, unless a rule may remove its cause.
    pub(super) fn report_withdrawal(&mut self, withdrawal: io::Result<Withdrawal>) -> Result<(), EarlyExit> {
        let parts = self.parts()?;
        let options = parts.options;
        let report = &mut parts.report;
        let withdrawal = withdrawal.unwrap_or_else(|error| Withdrawal {
            unfinished: Some(error),
            ..Withdrawal::default()
        });

        // No policy has been read that could ask for it, so a revert is logged on every site.
        let may_log = nix::unistd::geteuid().is_root() && !options.dry_run;
        let logs_changes = std::mem::replace(&mut report.levels.syslog_changes, may_log);
        for number in &withdrawal.revisions {
            if may_log {
                report.log("LOG_NOTICE", &format!("revision {number} is withdrawn"));
            }
            report.say(Level::Inform, format_args!("Reverting revision {number}"));
        }

        for (object, kind) in &withdrawal.changes {
            if report.itemizes(object.as_ref()) || !matches!(kind, ChangeKind::Removed | ChangeKind::Reverted) {
                report.inform(format_args!("{object}: {}", kind.name()));
            }
            let change = Change {
                kind: *kind,
                detail: String::new(),
                may_follow: false,
                diff: Vec::new(),
                private: false,
            };
            found(report, object, What::Change(change), options.diff);
        }

        report.summarize_downloads();
        report.flush_change_log();
        report.levels.syslog_changes = logs_changes;
        // cfrun lists them at the end of a push.
        for line in withdrawal.remains.iter().filter(|_| !options.pushed) {
            report.error(format_args!("Not undone: {line}"));
        }
        for (object, cause) in &withdrawal.failures {
            report.error(format_args!("{object}, with the previous files: {cause}"));
        }
        for warning in &withdrawal.warnings {
            report.say(Level::Silent, format_args!("Warning: {warning}"));
        }
        parts.state.drains.results.extend(withdrawal.drains.results);
        parts.state.drains.is_way_back = true;
        parts.state.begun_services = withdrawal.begun_services;
        self.results.counts.repaired += u64::from(!withdrawal.changes.is_empty());

        let Some(error) = withdrawal.unfinished else {
            return Ok(());
        };

        self.results.counts.failed += 1;
        self.results.status = 1;
        self.results.may_have_withdrawn_policy = !withdrawal.has_earlier_policy;
        let parts = self.parts()?;
        parts.state.trial.is_reverting = true;
        parts.report.error(format_args!(
            "Cannot revert the withdrawn revision: {error}; the next run tries again"
        ));

        let failure = What::Failure {
            cause: error.to_string(),
            output: Vec::new(),
        };
        found(&mut parts.report, "withdrawn revision", failure, false);
        if trial::is_transient(&error) && self.results.pause.is_none() {
            Ok(())
        } else {
            Err(EarlyExit(1))
        }
    }
}
