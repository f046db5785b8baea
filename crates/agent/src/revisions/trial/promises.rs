//! What each promise means for the generation: whether its changes belong to it, whether they can be reverted, and whether a failure
//! is new.
//!
//! A *generation* is one revision as one push gave it to this host. Its record knows promises by the digests of their lock keys. An
//! *objection* is a reason for which the host refuses to confirm the generation.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::Trial;
use super::open::Open;
use crate::changes::undo::Scope;
use crate::records::remnant::{CommandLine, MODULE, Remnant};
use crate::reporting::outcome::PromiseOutcome;
use dsau_base::text::stable_words;
use dsau_transfer::state::{Durability, key_of};

/// The most promises whose digests a record keeps.
const MAX_PROMISES: usize = 200_000;
/// The most files that a record names for each promise that defines classes.
const MAX_SOURCES: usize = 20;

/// A promise that has ended.
pub struct PromiseEnd<'a> {
    /// Its lock key.
    pub key: &'a str,
    pub action: &'a str,
    /// Its name for messages; for a command, without the arguments.
    pub name: &'a str,
    /// Set for a command.
    pub command_line: Option<CommandLine>,
    /// Its path or command line.
    pub object: &'a BStr,
    pub outcome: PromiseOutcome,
    /// Its error messages, without the position of its rule.
    pub errors: Vec<String>,
    /// For a method: the directory of its policy.
    pub method_dir: Option<&'a Path>,
    /// A revert takes back what its action does.
    pub is_reversible: bool,
    /// It has repaired something or run a command.
    pub has_acted: bool,
    /// It is a command with a test or with secrets, which only a run of the policy can repeat.
    pub needs_policy: bool,
    /// The classes that changes have defined, and without which its rule would not hold.
    pub triggers: Vec<BString>,
    /// The classes of `define=`, if it has changed something.
    pub defined: Vec<BString>,
    /// It has changed something in the main phase.
    pub has_changed: bool,
    /// Its action makes changes on any ordinary day, as `tidy` does.
    pub is_routine: bool,
    /// How durable the records of the promise must be, so that it does nothing twice.
    pub durability: Durability,
}

/// The first 64 bits of the BLAKE3 hash.
fn digest(key: &[u8]) -> u64 {
    let hash = blake3::hash(key);
    hash.as_bytes().first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Whether a path or command line mentions this path, or a path below it.
fn names_path(text: &BStr, path: &Path) -> bool {
    let path = path.as_os_str().as_encoded_bytes();
    let continues_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    // `/etc/app` is not mentioned by `/etc/apple`, so a match counts only if the file name ends with it.
    text.find_iter(path)
        .any(|at| !text.get(at + path.len()).is_some_and(continues_name))
}

impl PromiseEnd<'_> {
    /// What it leaves behind if no revert takes it back.
    fn remnant(&self) -> Remnant {
        let name = self.name.into();
        let has_failed = !self.has_acted;
        match self.command_line.clone() {
            None => Remnant::Promise {
                action: self.action.into(),
                name,
                has_failed,
            },
            line => Remnant::Command {
                program: name,
                line,
                has_failed,
            },
        }
    }
}

impl Open {
    /// Records the files behind each class that the promise defines: the files that it has changed itself, and those behind the classes
    /// that have triggered it. A revert defines a class again if it restores one of these files.
    fn note_sources(&mut self, end: &PromiseEnd<'_>) {
        let recent = self.journal.take_recent();
        let sources = &mut self.record.effects.sources;
        if end.defined.is_empty() || (recent.is_empty() && end.triggers.is_empty()) {
            return;
        }

        // The empty path stands for files that are unknown or too many. It always counts as restored, so the revert then defines the
        // class in any case.
        let mut files: BTreeSet<PathBuf> = recent
            .into_iter()
            .filter(|path| !path.is_dir())
            .take(MAX_SOURCES)
            .collect();
        for trigger in &end.triggers {
            match sources.get(&key_of(trigger)) {
                Some(known) => files.extend(known.iter().cloned()),
                None => files.extend([PathBuf::new()]),
            }
        }

        if files.len() >= MAX_SOURCES {
            files.insert(PathBuf::new());
        }
        for class in &end.defined {
            sources.entry(key_of(class)).or_default().extend(files.iter().cloned());
        }
    }

    /// Whether this run has changed a file that the promise names, or that its method may read.
    fn has_changed_input(&self, end: &PromiseEnd<'_>) -> bool {
        let methods = end.method_dir.map(|dir| Scope::below([dir.to_path_buf()]));
        self.journal.has_touched(|path| {
            names_path(end.object, path) || methods.as_ref().is_some_and(|methods| methods.contains(path))
        })
    }

    /// Records a failure. Returns why it speaks against the revision, or `None` if the promise has failed in the same way before.
    fn note_failure(&mut self, promise: u64, end: &PromiseEnd<'_>) -> Option<&'static str> {
        let errors: BTreeSet<u64> = end
            .errors
            .iter()
            .map(|text| digest(stable_words(text).as_bytes()))
            .collect();

        // An error is new only if neither its stable words nor its whole text are known. Version 0.4 has recorded the digests of whole
        // texts.
        let is_new = |text: &String| {
            [&stable_words(text), text]
                .iter()
                .all(|text| self.record.is_new_failure(digest(text.as_bytes())))
        };
        let why = if self.record.is_new_failure(promise) {
            Some("fails, and did not before")
        } else if end.errors.iter().any(is_new) {
            Some("has a new error")
        } else if !end.triggers.is_empty() || self.has_changed_input(end) {
            Some("fails after a change")
        } else {
            None
        };

        if self.has_room() {
            self.record.failing.insert(promise);
            self.record.errors.insert(promise, errors);
        }
        why
    }

    fn has_room(&self) -> bool {
        self.record.settled.len() + self.record.failing.len() < MAX_PROMISES
    }

    fn note_irreversible(&mut self, what: Remnant) {
        // Saved in case the run is killed. An error marks the generation as incomplete.
        if self.record.effects.irreversible.add(what) {
            let _ = self.save();
        }
    }
}

impl Trial {
    /// Sets the promise that is carried out from now on, by its lock key.
    pub fn begin_promise(&mut self, key: impl FnOnce() -> String, is_routine: bool) {
        if let Some(open) = &mut self.open {
            open.is_recording = open.records(digest(key().as_bytes()), is_routine);
            open.parts.clear();
            open.journal.take_recent();
            open.journal.set_only_known(!open.is_recording);
        }
    }

    /// While `is_limited`, the journal records only further changes of the paths that it has.
    pub fn limit_to_known_paths(&self, is_limited: bool) {
        if let Some(open) = &self.open {
            open.journal.set_only_known(is_limited || !open.is_recording);
        }
    }

    /// To be called before something runs that no revert takes back. If the run is killed there, its record must say so.
    pub fn begin_irreversible(&mut self) {
        if let Some(open) = self.open.as_mut().filter(|open| open.is_unwritten()) {
            open.save_as_running();
        }
    }

    /// Notes that the current promise has a part that depends on a class. If that part is new, the changes of the promise belong to the
    /// revision, as if the promise had never succeeded.
    pub fn note_part(&mut self, name: &[u8]) {
        let Some(open) = &mut self.open else { return };
        let part = digest(name);
        open.is_recording |= open.records(part, false);
        open.parts.push(part);
        open.journal.set_only_known(!open.is_recording);
    }

    /// Notes a command of the policy that has not run, because no change has triggered it. `key` is its lock key. Later generations then
    /// do not take the command for a new one.
    pub fn note_step(&mut self, key: &str) {
        if let Some(open) = self.open.as_mut().filter(|open| !open.record.is_applied) {
            open.record.idle_steps.insert(digest(key.as_bytes()));
        }
    }

    /// Records the result of a promise: its effect, an objection if it has newly failed, and what a revert cannot take back.
    pub fn end_promise(&mut self, end: &PromiseEnd<'_>) {
        let promise = digest(end.key.as_bytes());
        let title = || format!("{} {}", end.action, end.name);
        let has_failed = end.outcome == PromiseOutcome::Failed;
        if has_failed {
            self.failures.push((promise, title()));
        }
        if let Some(promised) = &mut self.promised {
            promised.next.promises.insert((end.action.into(), end.name.into()));
            promised.next.commands.extend(end.command_line.clone());
            promised.has_failed_copy |= has_failed && end.action == "copy";
        }

        let Some(open) = &mut self.open else { return };
        let is_new = !open.record.inherited.contains(&promise);
        let is_triggered = !end.triggers.is_empty();
        let belongs_to_revision = open.records(promise, end.is_routine);
        open.durability = open.durability.max(end.durability);
        open.note_sources(end);
        // A change shows that the revision was tested on this host. But a routine promise that earlier revisions had too, such as `tidy`,
        // makes changes on any day. Its change counts only if the run has changed a file that the promise names.
        if end.has_changed && belongs_to_revision && !open.record.has_effect {
            open.record.has_effect = is_new || !end.is_routine || open.has_changed_input(end);
        }

        let objection = if has_failed {
            open.note_failure(promise, end)
        } else {
            None
        };
        if let Some(why) = objection {
            open.note_objection(|| format!("{} {why}", title()));
        }

        // Note what no revert of files takes back. A promise that newly fails may have done a part of its work.
        let may_have_acted = end.has_acted || objection.is_some();
        // An old promise acts because of the revision too, if a change of the revision has triggered it.
        let is_caused_by_revision = belongs_to_revision || (is_triggered && open.is_affected());
        if !end.is_reversible && may_have_acted && is_caused_by_revision {
            open.ran_programs = true;
            let is_command = end.command_line.is_some();
            open.record.effects.needs_earlier_commands |= is_command && (is_new || end.needs_policy);
            open.record.effects.has_triggered_processes |= is_triggered && end.action == "processes";
            // A command that the earlier revision has too is undone by running it again, as a reload is. If no change has triggered it, it
            // is no effect of the revision, unless it names a changed file, has a test that the revision may have changed, or has newly
            // failed.
            let is_routine = objection.is_none() && !end.needs_policy && !open.has_changed_input(end);
            let is_repeatable = is_command && !is_new && (is_triggered || is_routine);
            if !is_repeatable {
                open.note_irreversible(end.remnant());
            }
        }

        // The promise has succeeded, so its later changes count as repairs of drift.
        if matches!(end.outcome, PromiseOutcome::Kept | PromiseOutcome::Repaired) && open.has_room() {
            open.record.failing.remove(&promise);
            open.record.errors.remove(&promise);
            open.record.settled.extend(open.parts.drain(..).chain([promise]));
        }
    }

    /// A validator has refused the content with this digest for `path`. That is an objection unless the generation before had the very
    /// same content refused.
    pub fn note_refusal(&mut self, path: &Path, content: &[u8; 32]) {
        let Some(open) = &mut self.open else { return };
        let refusal = digest(&[path.as_os_str().as_encoded_bytes(), content].concat());
        open.record.failing.insert(refusal);
        let is_known = open
            .record
            .failed_before
            .as_ref()
            .is_some_and(|before| before.contains(&refusal));
        if !is_known {
            open.note_objection(|| format!("the new content of {} is invalid", path.display()));
        }
    }

    pub fn note_secret(&mut self, path: &Path) {
        if let Some(open) = &mut self.open {
            open.record
                .effects
                .secrets
                .insert(key_of(path.as_os_str().as_encoded_bytes()));
        }
    }

    /// A service has rejected a change.
    pub fn note_revert(&mut self, object: &dyn std::fmt::Display) {
        if let Some(open) = &mut self.open {
            open.note_objection(|| format!("the change to {object} was reverted"));
        }
    }

    /// For a change that the journal does not have, although its action is reversible.
    pub fn note_irreversible(&mut self, what: impl FnOnce() -> Remnant) {
        if let Some(open) = self.open.as_mut().filter(|open| open.is_recording) {
            open.note_irreversible(what());
        }
    }

    /// A module has run. Most modules only define classes, and their exit status means nothing, so only a new or changed module counts.
    pub fn note_module(&mut self, name: &BStr, program: PathBuf, status: i32) {
        let Some(open) = &mut self.open else { return };
        let module = digest(name);
        let program = Scope::below([program]);
        let is_first_call = open.record.settled.insert(module);
        let is_new = is_first_call && !open.record.inherited.contains(&module);
        let remnant = Remnant::promise(MODULE, name);
        // The module counts as an effect of the revision, which no revert takes back, if it is new, if an earlier call of it has counted,
        // or if this run has changed its program.
        if is_new
            || open.record.effects.irreversible.0.contains(&remnant)
            || open.journal.has_touched(|path| program.contains(path))
        {
            open.record.has_effect = true;
            open.note_irreversible(remnant);
            if status != 0 && open.record.is_new_failure(module) {
                open.note_objection(|| format!("module {name} ends with status {status}, and did not before"));
            }
        }

        if status == 0 {
            open.record.failing.remove(&module);
        } else {
            open.record.failing.insert(module);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_named_only_as_a_whole() {
        let names = |text: &str| names_path(text.into(), Path::new("/etc/app"));
        assert!(names("/etc/app") && names("/etc/app/conf") && names("/bin/check -c'/etc/app' now"));
        assert!(!names("/etc/apparmor/local") && !names("/etc/app.allow"));
    }
}
