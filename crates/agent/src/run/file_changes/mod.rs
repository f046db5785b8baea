//! [`Effects::change`], the function that changes a file. It describes the result by comparing the object before and after, on the
//! disk or in the plan, so a preview has the words of the run.
//!
//! A change takes these steps. It is *held* back if a service has rejected the same change before. The services that it will interrupt are
//! drained. The old state goes to the undo log and to the journals. Then the change is applied, or in a dry run added to the plan, and
//! reported.
//!
//! | file | owns |
//! |---|---|
//! | `request` | what an action asks for: [`FileChange`] |
//! | `batch`, `background_writer` | the files that a copy receives, which take the same steps many at a time |

mod background_writer;
mod batch;
mod describe;
mod request;

use std::io;
use std::path::Path;
use std::sync::Arc;

use bstr::ByteSlice;
use nix::libc::{S_IFDIR, S_IFIFO};

use super::effects::Effects;
use crate::changes::planned::{NewObject, Node};
use crate::changes::undo::{self, PendingChange, Perms, Undo};
use crate::changes::{At, Operation};
use crate::records::remnant::Remnant;
use crate::reporting::event::ChangeKind;
use crate::reporting::notice::Notice;
use crate::reporting::report::Level;
use crate::rules::promise::BytesPath;
use crate::services::Intent;
pub use describe::ShownDiff;
use dsau_base::digest::blake3;
use dsau_base::text::counted;
use dsau_transfer::fsx::{self, Dir, Place};

pub use batch::{InstallBatch, InstallReport};
pub use request::FileChange;

/// Levels of directories that a removal enters; each holds a descriptor.
const MAX_DEPTH: usize = 250;
/// Unrecorded changes that are listed without `--verbose`.
const MAX_LISTED: usize = 100;

impl Effects<'_> {
    /// Changes a file, or plans the change in a dry run, and reports it. Returns false if a service holds the change back; the
    /// action must not count it then.
    pub fn change(&mut self, change: FileChange<'_>) -> io::Result<bool> {
        let operation = change.operation;
        let path = change.operation.path();
        if change.may_be_held && self.holds_back(operation) {
            return Ok(false);
        }

        let is_watched = !self.is_housekeeping(operation);
        if is_watched {
            self.drain_before_operation(operation)?;
        }
        for notice in change.before {
            self.say_about(path, notice);
        }

        let old = operation.written().and_then(|at| self.object_at(at));
        match operation {
            Operation::Remove { at, is_dir } if change.is_recursive => self.remove_tree(at, is_dir, 0)?,
            _ if !is_watched => self.apply_unwatched(operation)?,
            _ => self.apply_or_plan(operation, change.reports_backup)?,
        }

        for notice in change.after {
            self.say_about(path, notice);
        }
        self.describe_operation(operation, old.as_ref(), change.diff);

        if let Some(dir) = change.synced {
            self.sync_directory(dir)?;
        }
        Ok(true)
    }

    /// Reports a finished operation as a finding. `old` is the object that it has replaced.
    fn describe_operation(&mut self, operation: Operation<'_>, old: Option<&Node>, diff: ShownDiff) {
        let path = operation.path();
        match operation {
            Operation::Remove { .. } | Operation::Discard { .. } => {
                self.changed(path.display(), ChangeKind::Removed, "")
            }
            Operation::Rename { to, .. } => self.describe_move(path, &to.path),
            Operation::SetAside { at, backup, .. } => self.describe_move(path, &at.aside(backup)),
            Operation::Permissions { old, new, .. } => self.describe_attributes(path, old, new),
            Operation::Touch { .. } => self.changed_irreversibly(path.display(), "times updated"),
            _ => {
                let new = operation.written().and_then(|at| self.object_at(at));
                let diff = if self.dry { diff } else { ShownDiff::default() };
                self.describe(path, old, new.as_ref(), diff);
            }
        }
    }

    /// Whether an operation is *housekeeping*: a rule other than a copy changes the mode or owner of a file that is in the directory of a
    /// download, but that no copy has brought, such as a log file of the application. Any scheduled run may make such a change. It is no
    /// new release, so the services that watch the directory must not react to it.
    fn is_housekeeping(&self, operation: Operation<'_>) -> bool {
        let Operation::Permissions { path, .. } = operation else {
            return false;
        };
        let is_in_download = || self.report.downloads.top_of(&path.to_string_lossy()).is_some();
        let was_never_copied = || matches!(self.ledger.get(path), Ok(None));
        self.state.releases.is_of_application(path)
            || (self.report.action() != Some("copy") && is_in_download() && was_never_copied())
    }

    /// Applies a change without recording it in the journals of services.
    fn apply_unwatched(&mut self, operation: Operation<'_>) -> io::Result<()> {
        let undo = self.undo();
        let journals = undo.service_journals();
        for journal in &journals {
            undo.detach(journal);
        }
        let result = self.apply_or_plan(operation, false);
        for journal in &journals {
            undo.attach(journal);
        }
        result
    }

    /// Makes the changes in a directory durable.
    pub fn sync_directory(&self, dir: &Dir) -> io::Result<()> {
        if self.dry { Ok(()) } else { dir.sync() }
    }

    /// Whether a service holds this operation back; see [`Effects::is_held`].
    fn holds_back(&mut self, operation: Operation<'_>) -> bool {
        let intent = match operation {
            Operation::Write { content, .. } => Intent::Edit(blake3(content)),
            Operation::Rotate { .. } => Intent::Edit(blake3(b"")),
            Operation::Directory { mode, .. } => Intent::Create(S_IFDIR | mode),
            Operation::Special { mode, .. } => Intent::Create(S_IFIFO | mode),
            Operation::Link { target, .. } => Intent::Link(target),
            Operation::HardLink { original, .. } => Intent::Link(original.path.as_os_str().as_encoded_bytes().into()),
            Operation::Remove { .. } | Operation::Discard { .. } | Operation::SetAside { .. } => Intent::Remove,
            Operation::Permissions { new, .. } => Intent::Perms(new),
            Operation::Rename { at, to, old, .. } => {
                // A service may watch either name, so both are asked.
                let is_source_held = self.is_held(at.path, Intent::Remove);
                let is_target_held = self.is_held(&to.path, Intent::Create(old.mode()));
                return is_source_held || is_target_held;
            }
            Operation::Duplicate { .. }
            | Operation::BackUp { .. }
            | Operation::Attribute { .. }
            | Operation::Touch { .. } => return false,
        };
        self.is_held(operation.path(), intent)
    }

    /// Records the old state and applies an operation; a dry run plans it. A change that cannot be recorded is refused under a trial, or
    /// if a service watches its path. Elsewhere it is applied, and listed as unrecorded.
    fn apply_or_plan(&mut self, operation: Operation<'_>, reports_backup: bool) -> io::Result<()> {
        let undo = self.undo();
        let path = operation.path();
        if self.dry {
            return operation.plan(&self.files, &undo);
        }
        if let Some(dir) = operation.staging_directory() {
            self.remove_stale_temporaries(dir);
        }

        // Record the old state, apply the operation if the record allows that, and record the result.
        let renamed = operation.open_renamed()?;
        let entries = operation.record(&undo);
        let result = operation.admit(&undo, &entries).and_then(|()| {
            if self.state.trial.is_open()
                && let Some(loss) = operation.loss()
            {
                self.state.trial.note_irreversible(|| Remnant::file(path, loss));
            }
            operation.apply(renamed.as_ref())
        });
        operation.record_result(&undo, &entries, result.is_ok());

        // Report the backup, a missing record, and a conflict with another rule.
        if let Some(saved) = result?
            && let Some(moved) = saved.moved
            && reports_backup
        {
            let text = format_args!(
                "Moved {} to repository location {}",
                saved.beside.display(),
                moved.display()
            );
            self.report.inform(text);
        }

        if !matches!(operation, Operation::BackUp { .. }) {
            self.list_if_unrecorded(path, &entries);
        }
        if let Operation::Permissions { old, new, .. } = operation {
            self.conflicts
                .gave_permissions(&mut self.report, path, Perms::of(old), new);
        }
        Ok(())
    }

    /// Reports a change if the logs lack its old state. Such a change makes the run fail. Its promise does not fail, because the rules
    /// that depend on the change, such as a reload, must still run.
    pub(crate) fn list_if_unrecorded(&mut self, path: &Path, entries: &[PendingChange]) {
        let undo = self.undo();
        let mut is_recorded = true;
        for entry in entries {
            is_recorded &= undo.note_applied(entry);
        }
        if is_recorded {
            return;
        }

        let count = undo.count_unrecorded();
        let shown = path.display();
        let reason = entries
            .iter()
            .find_map(PendingChange::error)
            .map_or_default(|error| format!(": {error}"));
        let text = format_args!("The change of {shown} was not recorded{reason}");
        if count <= MAX_LISTED {
            self.report.say(Level::Silent, text);
            self.failed(
                &shown,
                format_args!("its change was not recorded{reason}"),
                &[] as &[&str],
            );
        } else {
            self.report.verbose(text);
        }

        if count == MAX_LISTED + 1 {
            self.report
                .say(Level::Silent, "Further changes were not recorded either");
        }
    }

    /// Saves the ledger of copied files at the end of a phase. A new file that the ledger lacks is an unrecorded change: it
    /// will not be removed with its source.
    pub(crate) fn save_ledger(&mut self) {
        if self.state.writable_store().is_none() {
            return;
        }

        let Err(error) = self.ledger.save() else { return };
        self.report
            .error(format_args!("Cannot record the copied files: {error}"));
        if self.ledger.lacks_created_files() {
            self.undo().count_unrecorded();
            let dir = self.ledger.dir().to_path_buf();
            self.failed(
                dir.display(),
                format_args!("new files were not recorded: {error}"),
                &[] as &[&str],
            );
        }
    }

    /// Removes an object and everything in it. `depth` is 0 for the top.
    fn remove_tree(&mut self, at: At<'_>, is_dir: bool, depth: usize) -> io::Result<()> {
        let shown = at.path.display();
        if is_dir {
            if depth >= MAX_DEPTH {
                return Err(io::Error::other(format!("more than {MAX_DEPTH} levels of directories")));
            }

            let dir = &match at.dir.dir_of_same_mount(at.name) {
                // An earlier step of this dry run has planned the directory.
                _ if self.files.changed(at.path).is_some() => self.files.open(at.path)?,
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    return Err(io::Error::other(format!("another file system is mounted on {shown}")));
                }
                opened => opened?,
            };
            for name in self.files.names(dir, at.path)? {
                let path = &at.path.join(name.as_path());
                let name = name.as_bstr();
                if let Some(meta) = self.files.look(dir, name, path)? {
                    self.remove_tree(At { dir, name, path }, meta.is_dir(), depth + 1)?;
                }
            }
        } else if depth > 0 {
            self.say_about(at.path, Notice::Done(format!("Deleting file {shown}")));
        }

        self.drain_before_change(at.path)?;
        self.conflicts.removed_file(&mut self.report, at.path);
        match self.apply_or_plan(Operation::Remove { at, is_dir }, false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Opens the directory of a path. Each missing directory on the way is a change.
    pub fn place_with_parents(&mut self, path: &Path) -> io::Result<Place> {
        let place = self.files.place(path);
        let is_missing = place
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if !is_missing {
            return place;
        }
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return place;
        };

        let above = self.place_with_parents(parent)?;
        if self.files.look_at(&above)?.is_some_and(|meta| !meta.is_dir()) {
            // A link that leads nowhere.
            return Err(nix::Error::ENOTDIR.into());
        }

        // Another process may have made the directory meanwhile.
        if let Err(error) = self.change(FileChange::step(Operation::directory(At::of(&above), 0o755)))
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }

        Ok(Place {
            dir: Arc::new(self.files.enter(&above.dir, above.name(), parent)?),
            name: name.as_encoded_bytes().into(),
            path: path.into(),
        })
    }

    /// As [`Effects::place_with_parents`]. The directory of backups is private, and is neither reported nor reverted.
    pub fn place_in_repository(&mut self, path: &Path) -> io::Result<Place> {
        if !self.dry {
            return Ok(Place::with_parents(path, 0o700)?.0);
        }
        self.files.assume_directory(path.parent().unwrap_or(path), 0o700);
        self.files.place(path)
    }

    /// For a dry run: plans and reports what a batch, a revert or another program would leave at a path.
    pub fn foresee(&mut self, path: &Path, new: Option<NewObject>, diff: ShownDiff) -> io::Result<()> {
        self.drain_before_change(path)?;
        let old = self.files.node(path)?;
        match new {
            Some(new) => self.files.create(path, new)?,
            None => self.files.put(path, None)?,
        }
        self.state.undo().would_change(path);
        self.describe(path, old.as_ref(), self.files.node(path)?.as_ref(), diff);
        Ok(())
    }

    /// The object that is at a place now. It is only needed for findings, so the result is `None` if nobody reads them.
    pub fn object_at(&self, at: At<'_>) -> Option<Node> {
        if self.report.listens() {
            self.files.object_at(at)
        } else {
            None
        }
    }

    /// Returns the undo log, and reports it once if that has failed.
    pub fn undo(&mut self) -> Undo {
        let undo = self.state.undo();
        if let Some(why) = undo.take_failure() {
            undo::tell(&mut self.report, &why);
        }
        undo
    }

    /// Removes temporary files of killed runs from a directory. To be called before the first write to it; does it once a
    /// run.
    pub fn remove_stale_temporaries(&mut self, dir: &Dir) {
        if self.dry {
            return;
        }
        if let Ok(meta) = dir.self_meta()
            && self.swept.insert(meta.inode())
        {
            match fsx::sweep(dir) {
                Ok(0) | Err(_) => {}
                Ok(count) => self.report.verbose(format_args!(
                    "Removed {} left by an interrupted run",
                    counted(count, "temporary file")
                )),
            }
        }
    }
}
