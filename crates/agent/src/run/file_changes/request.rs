//! A change as an action asks for it: the operation, and what is printed about it.

use std::fmt::Display;

use super::describe::ShownDiff;
use crate::changes::{At, Operation};
use crate::reporting::diff;
use crate::reporting::notice::Notice;
use dsau_transfer::fsx::Dir;

#[must_use = "pass it to `Effects::change`"]
pub struct FileChange<'a> {
    pub(super) operation: Operation<'a>,
    /// A service that has rejected this change may hold it back.
    pub(super) may_be_held: bool,
    pub(super) is_recursive: bool,
    pub(super) reports_backup: bool,
    pub(super) before: Vec<Notice>,
    pub(super) after: Vec<Notice>,
    pub(super) diff: ShownDiff,
    /// The directory to sync after the change.
    pub(super) synced: Option<&'a Dir>,
}

impl<'a> FileChange<'a> {
    pub fn new(operation: Operation<'a>) -> Self {
        FileChange {
            operation,
            may_be_held: true,
            is_recursive: false,
            reports_backup: false,
            before: Vec::new(),
            after: Vec::new(),
            diff: ShownDiff::default(),
            synced: None,
        }
    }

    /// A step of a larger change, which must not stop half way. It is never held.
    pub fn step(operation: Operation<'a>) -> Self {
        FileChange::new(operation).never_held()
    }

    /// Removes an object with everything in it. No link is followed, and no mount point entered.
    pub fn remove_tree(at: At<'a>, is_dir: bool) -> Self {
        FileChange {
            is_recursive: true,
            ..FileChange::new(Operation::Remove { at, is_dir })
        }
    }

    pub fn never_held(mut self) -> Self {
        self.may_be_held = false;
        self
    }

    /// Prints a notice before the attempt.
    pub fn before(mut self, notice: Notice) -> Self {
        self.before.push(notice);
        self
    }

    /// Prints a notice after success.
    pub fn after(mut self, notice: Notice) -> Self {
        self.after.push(notice);
        self
    }

    /// Adds the usual pair of notices. A real run prints `done`, such as `Deleting F`. A dry run prints `Need to` and then `needed`,
    /// such as `delete F`.
    pub fn saying(self, done: String, needed: impl Display) -> Self {
        self.before(Notice::Done(done))
            .before(Notice::Needed(format!("Need to {needed}")))
    }

    /// What `--diff` shows besides the content.
    pub fn showing(self, lines: impl IntoIterator<Item = String>) -> Self {
        let lines = diff::about(self.operation.path(), lines);
        self.before(Notice::Diff(lines))
    }

    /// The result of `Effects::show_diff`, for the finding of a dry run.
    pub fn with_diff(self, diff: ShownDiff) -> Self {
        FileChange { diff, ..self }
    }

    /// Prints where the backup is, if it has moved to a repository.
    pub fn reporting_backup(mut self) -> Self {
        self.reports_backup = true;
        self
    }

    /// Syncs this directory afterwards.
    pub fn syncing(mut self, dir: &'a Dir) -> Self {
        self.synced = Some(dir);
        self
    }
}
