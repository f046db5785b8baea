//! Removes one object of the ledger, unless it is more than an unchanged copy.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::rc::Rc;

use bstr::{BStr, BString, ByteSlice};
use nix::unistd::User;

use crate::changes::{At, Operation, Owner};
use crate::reporting::notice::Notice;
use crate::run::FileChange;
use crate::changes::undo::PackageOwners;
use crate::records::ledger::Copied;
use crate::records::leftovers::Subject;
use crate::records::triggers::changed_class;
use crate::services::{self, Intent, Spec, Step};
use crate::{BytesPath, Job, Level, Outcome, Run};
use dsau_policy::{Rule, Section};
use dsau_transfer::fsx::{Backup, Dir, Meta, canonical};

#[derive(Debug, PartialEq, Eq)]
pub enum Removal {
    /// It does not exist, is a directory that has other uses, or now belongs to another action.
    Gone,
    /// It was removed, or is held. Its entry stays until a later run finds it gone: a service may still revert the removal.
    Pending,
    /// Another rule manages it.
    Managed,
    /// With the reason.
    Kept(String),
}

/// Removes the objects of one promise.
#[derive(Default)]
pub struct Remover {
    packages: PackageOwners,
    /// The keys of the services whose units were removed, or would be.
    pub stopped: BTreeSet<String>,
}



impl Remover {
    /// For a file that its rule no longer has. `state` says of it why it is removed. One that stays is reported once, and with
    /// staging it is listed.
    pub(super) fn drop_file(
        &mut self,
        run: &mut Run<'_>,
        job: &Job,
        at: At<'_>,
        entry: &Copied,
        state: &str,
    ) -> io::Result<Removal> {
        let (removal, path) = (self.remove(run, job, at, entry, (state, None))?, at.path);
        let why = match &removal {
            Removal::Gone | Removal::Pending => return Ok(removal),
            Removal::Managed => "another rule manages it",
            Removal::Kept(why) => why,
        };
        // It has become the file of an element.
        if !is_destination(run, path, |rule| {
            rule.origin.as_ref().is_some_and(|origin| origin.set.is_some())
        }) {
            let text = format_args!("{} {state}, but was not removed: {why}", path.display());
            run.effects.report.say(Level::Silent, text);
        }
        if removal != Removal::Managed && run.effects.state.trial.revision().is_some() {
            run.effects.ledger.progress().leave(Subject::file(path), why);
        }
        Ok(removal)
    }

    /// `obstacle` is a reason to keep a file that has no other.
    pub fn remove(
        &mut self,
        run: &mut Run<'_>,
        job: &Job,
        at: At<'_>,
        entry: &Copied,
        (state, obstacle): (&str, Option<String>),
    ) -> io::Result<Removal> {
        let At { dir, name, path } = at;
let Some(meta) = run.effects.files.look(dir, name, path)? else {
            return Ok(Removal::Gone);
        };
        if meta.is_dir() {
            let files = &run.effects.files;
            let names = || files.enter(dir, name, path).and_then(|dir| files.names(&dir, path));
            if !entry.created || !(entry.is_dir || entry.is_blank()) || obstacle.is_some() {
                return Ok(Removal::Gone);
            }
            if !names().is_ok_and(|names| names.is_empty()) {
                let is_held = run.effects.state.services.has_held_below(path);
                return Ok(if is_held { Removal::Pending } else { Removal::Gone });
            }
            if run.query.site_rules().removes_former && self.packages.of(path).is_some() {
                return Ok(Removal::Gone);
            }
        } else if is_taken_over(run, path) {
            return Ok(Removal::Gone);
        } else if is_managed(run, path) {
            return Ok(Removal::Managed);
        } else if let Some(why) = self.reason_to_keep(run, at, &meta, entry)?.or(obstacle) {
            return Ok(Removal::Kept(why));
        }
        if run.effects.is_held(path, Intent::Remove) {
            return Ok(Removal::Pending);
        }
        if run.query.site_rules().removes_former && !meta.is_dir() {
            self.stop_unit(run, path)?;
            remove_backups(run, path, entry)?;
        }
        let (what, is_dir) = (format!("{}: it {state}", path.display()), meta.is_dir());
let change = FileChange::step(Operation::Remove { at, is_dir }).saying(format!("Removing {what}"), format!("remove {what}"));
run.effects.change(change.showing(["deleted".into()]))?;
        run.define(changed_class(path).as_bstr());
        run.record(job, Outcome::Repaired);
        Ok(Removal::Pending)
    }

    fn reason_to_keep(
        &self,
        run: &Run<'_>,
        at: At<'_>,
        meta: &Meta,
        entry: &Copied,
    ) -> io::Result<Option<String>> {
        let At { dir, name, path } = at;
if !entry.created { return Ok(Some("it existed before it was first copied".into()));
        }
        // The preview of a rollback may have brought it back.
        if dir.look(name)?.is_some() && !entry.is_unchanged(dir, name, meta)? {
            return Ok(Some("it was changed on this host".into()));
        }
        let package = run
            .query
            .site_rules()
            .removes_former
            .then(|| self.packages.of(path))
            .flatten();
        Ok(package.map(|package| format!("it belongs to the package {package}")))
    }

    /// Stops and disables the unit that a file defines. One that still has a rule is left to that.
    fn stop_unit(&mut self, run: &mut Run<'_>, path: &Path) -> io::Result<()> {
        let Some(spec) = Spec::of_unit_file(path) else {
            return Ok(());
        };
        let (query, paths) = (&run.query, run.query.paths);
        let rules = query.rules(Section::Services);
        let mut names = rules
            .iter()
            .filter(|rule| query.holds(&rule.class))
            .flat_map(|rule| query.iterate(rule.promiser.as_bstr()));
        if names.any(|name| services::key_of_name(&name.to_str_lossy()) == Some(spec.key())) {
            return Ok(());
        }
        let failed =
            |verb: &str, error| io::Error::other(format!("cannot {verb} {}: systemctl failed {error}", spec.name));
        let mut manager = services::manager_of(&spec, paths);
        let status = manager.status().map_err(|error| failed("query", error))?;
        if manager.unit_file().and_then(|file| file.canonicalize().ok()) != path.canonicalize().ok()
            || status.is_clustered
        {
            return Ok(());
        }
        self.stopped.insert(spec.key().into());
        let steps = [
            (status.running, Step::Stop),
            (status.enabled == Some(true), Step::Disable),
        ];
        for (_, step) in steps.into_iter().filter(|(is_due, _)| *is_due) {
            let (verb, name) = (step.verb(), &spec.name);
            if !run.effects.dry {
                run.effects.state.trial.note_status(&spec, status, paths)?;
                manager.perform(step).map_err(|error| failed(verb, error))?;
                run.effects.state.trial.note_neighbours(&spec, paths)?;
            }
            run.effects.say_change(
                format_args!("Service {name}: {}", step.change_kind().name()),
                format_args!("{verb} {name}"),
            );
            run.effects.changed(name, step.change_kind(), "");
        }
        Ok(())
    }
}

/// Fails the promise for an object that could not be removed.
pub fn report_failure(run: &mut Run<'_>, job: &Job, path: &Path, error: &io::Error) {
    run.effects
        .report
        .error(format_args!("Cannot remove {}: {error}", path.display()));
    run.record(job, Outcome::Failed);
}


/// An earlier version of a file would keep what the host is to lose.
fn remove_backups(run: &mut Run<'_>, path: &Path, entry: &Copied) -> io::Result<()> {
    let beside = Backup::beside(path).path_beside();
    let repository = run.query.repository(None).zip(beside.as_ref());
    let moved = repository.map(|((dir, separator), beside)| dir.join(canonical(beside, separator).as_path()));
    for backup in beside.iter().chain(&moved) {
        // The repository may not exist, or the name may be too long for it.
        if let Ok(place) = run.effects.files.place(backup)
            && (run.effects.files.is_empty() || run.effects.files.look_at(&place).is_ok_and(|meta| meta.is_some()))
&& let Ok(Some(meta)) = place.dir.look(place.name())
            && entry.is_unchanged(&place.dir, place.name(), &meta)?
        {
            run.effects.change(FileChange::step(Operation::unlink(At::of(&place))))?;
        }
    }
    Ok(())
}

fn is_destination(run: &Run<'_>, path: &Path, counts: impl Fn(&Rule) -> bool) -> bool {
    let query = &run.query;
    let provides = |rule: &Rc<Rule>| {
        let mut destinations = rule
            .attrs
            .all("destination")
            .flat_map(|to| query.iterate(to.value.as_bstr()));
        counts(rule) && query.could_hold(&rule.class) && destinations.any(|to| to.as_path() == path)
    };
    query.rules(Section::Copy).iter().any(provides)
}

/// Whether a rule copies to a file, reads it or edits it.
fn is_managed(run: &Run<'_>, path: &Path) -> bool {
    let query = &run.query;
    let reads = |rule: &Rc<Rule>| {
        let is_file = rule.section == Section::EditFiles || rule.attrs.get("destination").is_some();
        let is_local = is_file && rule.attrs.get("server").is_none() && query.could_hold(&rule.class);
        is_local
            && query
                .iterate(rule.promiser.as_bstr())
                .iter()
                .any(|top| path.starts_with(top.as_path()))
    };
    let rules = [Section::Copy, Section::EditFiles].map(|section| query.rules(section));
    rules.iter().flatten().any(reads) || is_destination(run, path, |_| true)
}

/// Whether a rule makes a link of the path, or keeps the ssh keys of an account in it.
fn is_taken_over(run: &Run<'_>, path: &Path) -> bool {
    let query = &run.query;
    let names = |section, counts: fn(&Rule) -> bool| {
        let rules = query.rules(section).into_iter();
        let rules = rules.filter(move |rule| counts(rule) && query.holds(&rule.class));
        rules.flat_map(|rule| query.iterate(rule.promiser.as_bstr()))
    };
    let has_keys = |rule: &Rule| {
        ["sshkey", "sshkeyfile"]
            .iter()
            .any(|name| rule.attrs.get(name).is_some())
    };
    let is_key_file_of = |name: BString| {
        let account = User::from_name(&name.to_str_lossy()).ok().flatten();
        account.is_some_and(|account| path == account.dir.join(".ssh/authorized_keys"))
            || path.ends_with(Path::new("authorized_keys").join(name.as_path()))
    };
    names(Section::Links, |_| true).any(|link| link.as_path() == path)
        || names(Section::Users, has_keys).any(is_key_file_of)
}
