//! Copies of the journal on the other members, so that each of them can finish a run or take it back when the one that it was
//! started on is gone.
//!
//! All members get the copy before the first change, and lose it at the end. While one has it, the run may have to be recovered.

use std::fs;
use std::io;
use std::path::PathBuf;

use crate::WizardError;
use crate::answers::Answers;
use crate::bundle;
use crate::client::{self, RunState};
use crate::context::Wizard;
use crate::journal::{self, Journal};
use crate::local;
use crate::recover::Interrupted;
use dsau_base::diag::Exit;
use dsau_base::hosts::HostName;
use dsau_setup::backup::Backups;

use super::error::ClusterError;
use super::host::ThisNode;
use super::node_step;

/// The copy of another member's run, beside the answer file.
const COPY: &str = "csync_wizard.run";

impl Wizard<'_> {
    /// Notes the members that share the journal: all others, if the cluster's package is concerned.
    pub(crate) fn name_members(&self, journal: &mut Journal) -> Result<(), WizardError> {
        let Some(cluster) = self.cluster()? else { return Ok(()) };
        if journal.new_package || cluster.has_package() {
            journal.members = cluster.others().into_iter().map(|node| node.name).collect();
            journal.origin = Some(cluster.here);
        }
        Ok(())
    }

    fn copy_dir(&self) -> PathBuf {
        self.paths.wizard_answers().with_file_name(COPY)
    }

    /// Gives journal and saved files to the other members. Where the run makes the package, or changes all members, all of them
    /// must get it.
    pub(crate) fn copy_journal(&mut self, run: &Interrupted) -> Result<(), WizardError> {
        let journal = &run.journal;
        if journal.members.is_empty() {
            return Ok(());
        }
        let tmp = local::tmpdir(self.paths).map_err(WizardError::io("cannot read the journal"))?;
        let parts = [(run.backups.dir(), "."), (&tmp, journal::FILE)];
        let archive = bundle::pack(&parts, &|name| name.starts_with(b"v_"))?;
        let mut nodes = self.named(&journal.members);
        nodes.all(|node| client::copy_run(&node.host.name, archive.clone()));
        if journal
            .answers
            .as_ref()
            .is_some_and(|answers| answers.package.is_some())
        {
            Ok(node_step::all_done(&mut nodes)?)
        } else {
            Ok(())
        }
    }

    /// Gives the journal and the master's next key pair to the other members, before the first client uses new keys.
    pub(crate) fn copy_next_keys(&mut self, journal: &Journal) -> Result<(), WizardError> {
        if journal.members.is_empty() {
            return Ok(());
        }
        let tmp = local::tmpdir(self.paths).map_err(WizardError::io("cannot read the journal"))?;
        let keys = self.paths.ppkeys();
        let parts = [(&*keys, "next.priv"), (&keys, "next.pub"), (&tmp, journal::FILE)];
        let archive = bundle::pack(&parts, &|_| false)?;
        let mut nodes = self.named(&journal.members);
        nodes.all(|node| client::copy_run(&node.host.name, archive.clone()));
        Ok(node_step::all_done(&mut nodes)?)
    }

    /// Takes the next key pair of the master from the copy of its journal.
    pub(crate) fn take_next_keys(&self) -> Result<(), WizardError> {
        for name in ["next.priv", "next.pub"] {
            let from = self.copy_dir().join(name);
            let bytes = fs::read(&from).map_err(WizardError::io(format!("cannot read {}", from.display())))?;
            local::write(&self.paths.ppkeys().join(name), &bytes, 0o600)?;
        }
        Ok(())
    }

    /// Ends a run: nobody has to recover it any more.
    pub(crate) fn end_run(&mut self, run: &Interrupted) -> Result<(), WizardError> {
        run.backups
            .finish()
            .map_err(WizardError::io("cannot finish the backup"))?;
        let journal = &run.journal;
        let here = self.short_name()?;
        let all = journal.members.iter().chain(&journal.origin);
        let others: Vec<String> = all.filter(|node| **node != here).cloned().collect();
        // A member that cannot be reached now will ask the others before it uses its copy.
        self.named(&others)
            .all(|node| client::end_run(&node.host.name, &journal.run));
        // This is done last: after an interruption, the next wizard here needs the journal to complete this step.
        if run.is_copy {
            self.drop_copy()
        } else {
            Journal::remove(self.paths).map_err(WizardError::io("cannot remove the journal"))
        }
    }

    fn drop_copy(&self) -> Result<(), WizardError> {
        match fs::remove_dir_all(self.copy_dir()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(WizardError::io("cannot remove the copy of the journal")(error))
            }
            _ => Ok(()),
        }
    }

    /// Whether another member has recovered a run that was started here. No other member has a copy of the journal in this case.
    pub(crate) fn was_recovered(&self, journal: &Journal) -> bool {
        let mut nodes = self.named(&journal.members);
        let mut states = Vec::new();
        nodes.each(
            |node| Ok(client::run_state(&node.host.name, &journal.run)),
            |_, state| states.push(state),
        );
        !states.is_empty() && states.iter().all(|state| *state == RunState::Ended)
    }

    /// Whether a member other than this one and the origin has forgotten the run: all had a copy before its first change.
    fn has_ended(&self, journal: &Journal, origin: &str) -> bool {
        let here = self.short_name().unwrap_or_default();
        let others = journal.members.iter().filter(|node| **node != here && *node != origin);
        let mut nodes = self.named(&others.cloned().collect::<Vec<_>>());
        let mut ended = false;
        nodes.each(
            |node| Ok(client::run_state(&node.host.name, &journal.run)),
            |_, state| ended |= state == RunState::Ended,
        );
        ended
    }

    /// Rolls back this member, which could not be reached when another member rolled back the run ([`Wizard::was_recovered`]).
    pub(crate) fn restore_this_member(&mut self, run: &Interrupted) -> Result<(), WizardError> {
        let journal = &run.journal;
        let saved = fs::read_to_string(self.paths.work().join("wizard.before/run")).unwrap_or_default();
        let package = journal.answers.as_ref().and_then(|answers| answers.package.as_ref());
        if let Some(package) = package.filter(|_| journal.new_package && saved.trim() == journal.run) {
            let here = self.short_name()?;
            let this = ThisNode {
                host: self.host,
                paths: self.paths,
            };
            let restored = node_step::restore(&here, &journal.run, package).run(&this);
            restored.map_err(|source| ClusterError::node(&here, source))?;
            self.note("The last run of this wizard was rolled back on another member. Rolling back this member now.");
        }
        self.end_run(run)
    }

    /// A run that was interrupted on another member.
    pub(crate) fn interrupted_elsewhere(&mut self) -> Result<Option<Interrupted>, WizardError> {
        let dir = self.copy_dir();
        let Some(journal) = Journal::load_file(&dir.join(journal::FILE))? else {
            return Ok(None);
        };
        let origin = journal.origin.clone().unwrap_or_default();
        match client::run_state(&origin, &journal.run).run(self.remote) {
            Ok(RunState::Open) => {}
            Ok(RunState::Ended) => return self.drop_copy().map(|()| None),
            Ok(RunState::Busy) => return Err(WizardError::Busy(format!(": on {origin}"))),
            Err(source) => {
                // If the member is up, its wizard may still be running.
                if let Some(cluster) = self.cluster()?
                    && cluster.is_up(self.host, &origin)?
                {
                    return Err(ClusterError::node(&origin, source).into());
                }
                if self.has_ended(&journal, &origin) {
                    return self.drop_copy().map(|()| None);
                }
            }
        }
        Ok(Some(Interrupted {
            journal,
            backups: Backups::at(dir),
            is_copy: true,
        }))
    }

    /// Fails if a run cannot be finished now, before anything is taken back.
    pub(crate) fn can_finish(&self, journal: &Journal) -> Result<(), WizardError> {
        let package = journal.answers.as_ref().and_then(|answers| answers.package.as_ref());
        match self.cluster()? {
            Some(cluster) if package.is_some() => Ok(cluster.all_up(self.host)?),
            _ => Ok(()),
        }
    }

    /// Has the wizard on another member do what the answers say, and shows its output.
    pub(crate) fn execute_on(&mut self, node: &str, answers: &Answers) -> Result<Exit, WizardError> {
        self.note(&format!("The package csync is running on {node}: continuing there."));
        let answers = self.with_logins(answers.clone());
        let done = client::replay(node, answers.to_text().as_bytes(), self.options.no_run).run(self.remote);
        let (said, exit) = done.map_err(|source| ClusterError::node(node, source))?;
        self.dialog.say(&said)?;
        Ok(exit)
    }

    /// The unqualified name of this system, as the cluster uses it.
    pub(crate) fn short_name(&self) -> Result<String, WizardError> {
        let own = self.own_name()?;
        Ok(HostName::new(&own).short().to_string())
    }
}
