//! Recovery from a run that was killed, and the rollback that a failed run has in common with it.

use std::fs;
use std::io;
use std::path::Path;

use dsau_base::diag::Exit;
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::{self, DeferredSignals};

use super::answers::{Action, Answers};
use super::client::{self, CONFIGURED};
use super::cluster::{ClusterError, PolicyPlace};
use super::context::Wizard;
use super::error::WizardError;
use super::files;
use super::fleet::{Fleet, Member};
use super::journal::Journal;
use super::local;
use super::names::ResolvedHost;
use super::question;
use super::revert::{Revert, Versions, revert};
use super::staging;
use super::text;
use super::transaction::{KEY_PREFIX, START_UP};
use dsau_setup::backup::{Backups, SavedFile};

/// A run that has not ended.
pub(super) struct Interrupted {
    pub journal: Journal,
    /// What it saved.
    pub backups: Backups,
    /// It was started on another member of the cluster.
    pub is_copy: bool,
}

impl<'w> Wizard<'w> {
    /// Takes a run back, on all systems that it has changed. Can be repeated after a crash.
    pub(super) fn roll_back(&mut self, run: &Interrupted) -> Result<(), WizardError> {
        let action = run.journal.answers.as_ref().map(|answers| answers.action);
        if matches!(action, Some(Action::Master | Action::Add)) {
            self.undo_set_up(run)?;
        }
        self.restore_files(run)?;
        staging::follow_restore(self.paths)?;
        if !run.is_copy {
            let verb = if run.journal.running { "restart" } else { "stop" };
            if let Err(error) = local::service(self.paths, verb) {
                self.note(&format!(
                    "cfservd on this system could not be returned to its earlier state: {error}."
                ));
            }
        }
        self.end_run(run)
    }

    /// Puts the saved files back. Those of the master are where its package runs.
    fn restore_files(&mut self, run: &Interrupted) -> Result<(), WizardError> {
        let saved = run.backups.read(None).map_err(WizardError::io(TAKE_BACK))?;
        let place = self.policy_place()?;
        for saved in saved {
            if files::NAMES.contains(&saved.name.as_str()) {
                if run.is_copy && run.journal.new_package {
                    // These are files of the earlier standalone master, on the node that started the run. That node restores them itself.
                    continue;
                }
                self.restore_policy(run, &saved, &place)?;
            } else if !run.is_copy || saved.name.starts_with(KEY_PREFIX) {
                restore_local(&saved).map_err(WizardError::io(TAKE_BACK))?;
                if saved.name.starts_with(KEY_PREFIX) {
                    self.restore_key_at(&place, &saved)?;
                }
            }
        }
        Ok(())
    }

    fn restore_policy(&mut self, run: &Interrupted, saved: &SavedFile, place: &PolicyPlace) -> Result<(), WizardError> {
        let (name, old) = (&saved.name, saved.content.as_ref().map(|(_, bytes)| bytes.as_slice()));
        let now = self.read_policy(place, name)?;
        let written = run.backups.written(name);
        let versions = Versions {
            old,
            written: written.as_deref(),
            now: now.as_deref(),
        };
        let new = match revert(name, versions, &run.journal.touched, &self.paths.templates()) {
            Revert::Keep => {
                if old.is_none() && now.is_some() {
                    self.note(&format!("{name} was edited after the run and has been kept."));
                }
                return Ok(());
            }
            Revert::Restore => old,
            Revert::SetAside => {
                let kept = run.backups.keep_edited(name, now.as_deref().unwrap_or_default());
                let kept = kept.map_err(WizardError::io(TAKE_BACK))?;
                self.note(&format!(
                    "{name} was edited after the run. That version has been saved as {}.",
                    kept.display()
                ));
                old
            }
            Revert::Merge(ref merged) => {
                self.note(&format!("{name} was edited after the run; the edits have been kept."));
                return self.write_policy_at(place, name, Some(merged));
            }
        };
        self.write_policy_at(place, name, new)
    }

    /// Clients without resolved addresses.
    pub(super) fn named(&self, names: &[String]) -> Fleet<'w> {
        let member = |name: &String| {
            let host = ResolvedHost {
                name: name.clone(),
                addresses: Vec::new(),
            };
            Member::new(host, true)
        };
        Fleet::new(self.remote, names.iter().map(member).collect())
    }

    /// Finishes or rolls back an interrupted run. Without an answer it is rolled back.
    pub(super) fn recover(&mut self) -> Result<Exit, WizardError> {
        self.load_logins();
        let Some(run) = self.interrupted()? else {
            return Ok(Exit::Done);
        };
        let journal = &run.journal;
        for client in &journal.logins {
            self.take_login(client);
        }
        self.options.no_run |= journal.no_run;
        if journal.run.is_empty() {
            // There are saved files and no journal: nothing else is known of the run.
            self.restore_files(&run)?;
            run.backups.finish().map_err(WizardError::io(TAKE_BACK))?;
            self.dialog.say(text::FILES_TAKEN_BACK)?;
            return Ok(Exit::Done);
        }
        if journal
            .answers
            .as_ref()
            .is_some_and(|answers| answers.action == Action::Keys)
        {
            return self.recover_keys(&run);
        }
        self.note(&text::interrupted(
            journal.doing(),
            run.is_copy.then_some(journal.origin.as_deref()).flatten(),
        ));
        let finish = match journal.answers {
            Some(_) => self.ask_yes(&question::FINISH),
            None => Ok(false),
        };
        if matches!(finish, Ok(true)) {
            self.can_finish(journal)?;
        }
        let hold = DeferredSignals::new().map_err(WizardError::io("cannot block signals"))?;
        self.roll_back(&run)?;
        let mut exit = Exit::Done;
        match (&journal.answers, &finish) {
            (Some(answers), Ok(true)) => {
                exit = match self.execute_anywhere(answers) {
                    // The failed run is already rolled back, so the wizard can continue with the menu.
                    Err(error) if !matches!(error, WizardError::DialogError(_)) => {
                        self.report(&error)?;
                        error.exit()
                    }
                    done => done?,
                };
            }
            (answers, _) => {
                self.note(text::TAKEN_BACK);
                // Clients that were being removed are in the files again and need their configuration.
                let leaving = answers.as_ref().is_none_or(|answers| answers.action == Action::Remove);
                if leaving && !journal.touched.is_empty() {
                    exit = self.add_again(&journal.touched)?;
                }
            }
        }
        hold.release();
        finish.map(|_| exit)
    }

    /// The run that was interrupted on this system, or on another member of its cluster.
    fn interrupted(&mut self) -> Result<Option<Interrupted>, WizardError> {
        let backups = Backups::at(self.paths.backups());
        let unfinished = backups.unfinished();
        let journal = match Journal::load(self.paths)? {
            Some(journal) => journal,
            None if unfinished => Journal::default(),
            None => return self.interrupted_elsewhere(),
        };
        let run = Interrupted {
            journal,
            backups,
            is_copy: false,
        };
        let has_files = run
            .journal
            .answers
            .as_ref()
            .is_none_or(|answers| answers.action != Action::Keys);
        if has_files && !unfinished {
            // The run was interrupted before its first change or after its last one.
            self.end_run(&run)?;
            return Ok(None);
        }
        // New keys that no system uses yet concern no other member.
        if (has_files || run.journal.switching) && self.was_recovered(&run.journal) {
            if has_files {
                self.restore_this_member(&run)?;
            } else {
                // The master gives this member the new keys.
                super::rekey::discard_next_key(self.paths).and_then(|()| self.end_run(&run))?;
            }
            return Ok(None);
        }
        Ok(Some(run))
    }

    /// Replays answers on the member that runs the package, which may have changed since they were given.
    fn execute_anywhere(&mut self, answers: &Answers) -> Result<Exit, WizardError> {
        match self.execute(answers) {
            Err(WizardError::Cluster(ClusterError::RunsOn(node))) => self.execute_on(&node, answers),
            done => done,
        }
    }

    /// New keys that no system uses yet are removed or created again. If one system uses them, all others switch too.
    fn recover_keys(&mut self, run: &Interrupted) -> Result<Exit, WizardError> {
        let journal = &run.journal;
        if journal.switching {
            self.note(text::KEYS_GO_ON);
            return self.finish_keys(run);
        }
        self.note(&text::interrupted(journal.doing(), None));
        let finish = self.ask_yes(&question::FINISH);
        self.drop_next_keys(&journal.touched)?;
        match finish {
            Ok(true) => self.new_keys(),
            other => {
                self.note(text::TAKEN_BACK);
                other.map(|_| Exit::Done)
            }
        }
    }

    /// Removes next key pairs that are not in use.
    pub(super) fn drop_next_keys(&mut self, clients: &[String]) -> Result<(), WizardError> {
        // A pair left on an unreachable client is harmless; the next change of keys replaces it.
        self.named(clients).all(|member| client::unstage_key(&member.host.name));
        super::rekey::discard_next_key(self.paths)?;
        Journal::remove(self.paths).map_err(WizardError::io("cannot remove the journal"))
    }
}

/// What fails when a run cannot be taken back.
pub(super) const TAKE_BACK: &str = "cannot roll back the interrupted run";

/// Puts a file of this system back. In the start-up file only the line of the wizard changes.
fn restore_local(saved: &SavedFile) -> io::Result<()> {
    if saved.name == START_UP
        && let Some((_, old)) = &saved.content
        && let Some(merged) = with_old_start(&saved.path, old)
    {
        return sys::replace(&saved.path, &merged, 0o644);
    }
    saved.put_back()
}

/// The start-up file as it is now, with the old value of the variable. `None`: one of the files has none, or cannot be read.
fn with_old_start(path: &Path, old: &[u8]) -> Option<Vec<u8>> {
    let parse = |bytes: &[u8]| RcFile::parse("cfservd", bytes, UnknownLines::Keep).ok();
    let value = parse(old)?.get(CONFIGURED)?.to_vec();
    let mut now = parse(&fs::read(path).ok()?)?;
    now.set(CONFIGURED, value).ok()?;
    Some(now.to_bytes())
}
