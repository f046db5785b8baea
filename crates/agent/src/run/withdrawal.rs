//! What the main phase does about a *withdrawal*: the master has taken a revision back, and the host reverts its changes.
//!
//! In a real run the revert has already happened, and the rules only have to react to the restored files. A dry run reverts nothing. It
//! shows what the revert would do, and its rules see the files as the revert would leave them.

use std::io::{self, Read};

use bstr::{ByteSlice, ByteVec};

use super::{Effects, FileChange, NewObject, Run, ShownDiff};
use crate::changes::Operation;
use crate::changes::undo::{NetChange, ObjectState};
use crate::going_back::{Preparation, is_shown};
use crate::records::ledger::Ledger;
use crate::reporting::diff;
use crate::reporting::event::ChangeKind;
use crate::reporting::notice::Notice;
use crate::reporting::report::Level;
use crate::revisions::trial;
use crate::services::key_of_name;
use dsau_transfer::fsx::digest_of;

impl Run<'_> {
    /// Lets the rules react to the files that a withdrawal has restored, as if a rule had changed those files. To be called before the
    /// first rule of the main phase, or when that phase is the first to reach the master.
    pub fn follow_withdrawal(&mut self) {
        if !self.query.options.applies_revision() {
            return;
        }
        if self.query.options.dry_run {
            return self.plan_withdrawal();
        }

        // If this run has not reached the master, its changes are added to the record of the last revision.
        let undo = self.effects.state.undo();
        let options = self.query.options;
        if !self.effects.dry
            && let Err(error) = self
                .effects
                .state
                .trial
                .continue_last(&self.query.paths.state(), &undo, options)
        {
            self.effects
                .report
                .error(format_args!("Cannot record the changes of this revision: {error}"));
        }

        // The reverted changes had defined these classes. They hold again, so that the same commands run with the restored files.
        for class in self.effects.state.trial.begin_main(&undo) {
            self.define(class.as_bstr());
            self.effects.state.triggers.classes.insert(class);
        }
    }

    /// In a dry run: reports what the withdrawal would do, and adds its files to the plan.
    fn plan_withdrawal(&mut self) {
        let effects = &mut self.effects;
        let served = effects.state.trial.revision();
        let trial::Preview {
            revisions,
            plan,
            earlier_ledger,
        } = trial::preview(
            self.query.paths,
            &self.query.options.withdraw,
            served,
            effects.state.shortcut.as_ref(),
        );
        let paths = self.query.paths;
        let withdrawal = plan.preview(paths);
        effects.state.has_planned_withdrawal |= !revisions.is_empty();
        effects.state.drains.results.extend(withdrawal.drains.results);
        for number in &revisions {
            effects
                .report
                .say(Level::Silent, format_args!("Need to revert revision {number}"));
        }

        for (Preparation::Build(link), _) in &plan.waiting {
            let link = link.display();
            let detail = "stays until its release is built";
            effects.report.say(Level::Silent, format_args!("{link} {detail}"));
            effects.changed(link, ChangeKind::Changed, detail);
        }
        for change in plan
            .stages
            .iter()
            .flat_map(|stage| stage.files.restored())
            .filter(|change| is_shown(paths, change))
        {
            let path = change.path();
            effects.say_about(&path, Notice::Needed(format!("Need to revert {}", path.display())));
            if let Err(error) = plan_revert(effects, change, earlier_ledger.as_ref()) {
                effects.changed(path.display(), ChangeKind::Changed, format_args!("not undone: {error}"));
            }
        }
        for (object, kind) in &withdrawal.changes {
            effects.changed(object, *kind, "");
            if *kind == ChangeKind::Started
                && let Some(key) = key_of_name(object)
            {
                effects.state.services.restored.insert(key.into());
            }
        }

        for line in plan.stages.iter().flat_map(|stage| &stage.sequel.remains) {
            effects
                .report
                .say(Level::Silent, format_args!("Would not be undone: {line}"));
            effects.changed("not undone", ChangeKind::Changed, line);
        }
    }
}

impl Effects<'_> {
    /// To be called before a command runs. After a withdrawal, a command may bring back what the restored services depend on, so
    /// they must load their files again.
    pub(crate) fn reload_after_command(&mut self) {
        for (key, change) in self.state.trial.take_reloads() {
            if let Some(watch) = self.state.services.by_key.get_mut(&key)
                && let Err(error) = watch.add_owed(Some(change))
            {
                self.report
                    .error(format_args!("Service {key}: cannot update its state: {error}"));
            }
        }
    }
}

/// Plans and reports the return of one path to its old state.
fn plan_revert(effects: &mut Effects<'_>, change: &NetChange, earlier_ledger: Option<&Ledger>) -> io::Result<()> {
    let path = change.path();
    let Some(was) = change.was().rights() else {
        // Nothing was at this path before, so the revert removes it.
        let _ = effects.foresee(&path, None, ShownDiff::default());
        return Ok(());
    };

    // A file that returns is in the ledger again, so the rules remove it if no copy provides it.
    if let Some(earlier) = earlier_ledger
        && effects.ledger.get(&path)?.is_none()
    {
        effects.ledger.set(&path, earlier.get(&path)?)?;
    }

    let owned = |new: NewObject| new.owned_by(Some(was.uid), Some(was.gid));
    let now = effects.files.node(&path)?;
    match (change.was(), now) {
        // The object stays in place, and only gets its old mode and owner back.
        (kind, Some(now))
            if change.is_of_permissions() || (matches!(kind, ObjectState::Dir(_)) && now.meta.is_dir()) =>
        {
            let operation = Operation::Permissions {
                object: None,
                path: &path,
                old: &now.meta,
                new: was,
            };
            effects.change(FileChange::step(operation)).map(drop)
        }
        (ObjectState::File(file), now) => {
            let old = || change.old_content().ok_or(io::ErrorKind::NotFound);
            let mut content = Vec::new();
            old()?.take(diff::MAX_SIZE + 1).read_to_end(&mut content)?;
            let modes = [was.mode, now.as_ref().map_or(was.mode, |now| now.meta.mode())];
            let current = now.and_then(|now| now.open().ok().flatten());
            let lines = if effects.shows_diffs {
                diff::with_file(&path, current, &content)
            } else {
                Vec::new()
            };
            let shown = effects.show_diff(&path, lines, &modes);

            // Of a large file only the beginning was read, so the plan gets no content for it.
            let mut new = owned(NewObject::file(was.mode, content));
            new.content.take_if(|content| content.len() as u64 != file.size);
            new.size = file.size;
            new.digest = Some(digest_of(old()?)?);
            new.mtime = Some(file.mtime());
            effects.foresee(&path, Some(new), shown)
        }
        (ObjectState::Link { target, .. }, _) => {
            let link = NewObject::link(Vec::unescape_bytes(target).as_slice().into());
            effects.foresee(&path, Some(owned(link)), ShownDiff::default())
        }
        _ => effects.foresee(&path, Some(owned(NewObject::directory(was.mode))), ShownDiff::default()),
    }
}
