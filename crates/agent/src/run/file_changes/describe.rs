//! Says how a file has changed: the finding for its kind, mode and owner, and the diff of its content.

use std::path::Path;

use bstr::BString;

use crate::changes::planned::Node;
use crate::changes::undo::Perms;
use crate::reporting::diff;
use crate::reporting::event::{Change, ChangeKind};
use crate::rules::owner::{group_name, user_name};
use crate::run::Effects;
use dsau_transfer::fsx::Meta;

/// The lines that a preview shows of a change.
#[derive(Debug, Default)]
pub struct ShownDiff {
    lines: Vec<BString>,
    /// Their file is not world-readable.
    is_private: bool,
}

/// Describes an object, as in `file, mode 644` or `link to /a`.
fn what_it_is(node: &Node) -> String {
    let kind = match node.meta {
        meta if meta.is_link() => return format!("link to {}", node.target),
        meta if meta.is_dir() => "directory",
        meta if meta.is_file() => "file",
        _ => "special file",
    };
    format!("{kind}, mode {:o}", node.meta.mode())
}

impl Effects<'_> {
    /// Shows how the content of a file changes, with `--diff`. `modes` are those of the file before and after, and of its
    /// source. The result belongs to the finding of a dry run.
    pub fn show_diff(&mut self, path: &Path, lines: Vec<BString>, modes: &[u32]) -> ShownDiff {
        if self.report.is_in_download(path) {
            return ShownDiff::default();
        }
        if !lines.is_empty() && self.report.redaction.has_file(path) {
            self.report.diff(&diff::secret(path));
            return ShownDiff {
                lines: diff::secret(path),
                is_private: false,
            };
        }

        // 0o004 is the permission of others to read.
        let is_private = !lines.is_empty() && modes.iter().any(|mode| mode & 0o004 == 0);
        if is_private && self.hides_private {
            self.report.diff(&diff::private(path));
        } else {
            self.report.diff(&lines);
        }
        ShownDiff { lines, is_private }
    }

    /// Says that replacing a file with a secret drops edits. [`Effects::describe`] repeats the note when that file is replaced.
    pub(crate) fn note_host_edits(&mut self, path: &Path, note: String) {
        let line = format!("{}: {note}", path.display());
        if self.shows_diffs {
            self.report.diff(&[line.into()]);
        } else {
            self.report.inform(line);
        }
        self.host_edits.insert(path.into(), note);
    }

    /// Reports the difference between the old and the new object of a path.
    pub(super) fn describe(&mut self, path: &Path, old: Option<&Node>, new: Option<&Node>, diff: ShownDiff) {
        let mut change = match (old, new) {
            (None, None) => return,
            (Some(_), None) => return self.changed(path.display(), ChangeKind::Removed, ""),
            (None, Some(new)) => self.new_change(ChangeKind::Created, format_args!("({})", what_it_is(new))),
            (Some(old), Some(new)) if old.meta.is_file() && new.meta.is_file() => {
                let edits = self.host_edits.remove(path).map(|note| format!("({note})"));
                Change {
                    // A preview points out a file that the host had before any copy provided it.
                    is_first: self.shows_diffs && self.ledger.observed.borrow().first_provided.contains(path),
                    ..self.new_change(ChangeKind::Updated, edits.unwrap_or_default())
                }
            }
            (Some(old), Some(new)) => self.new_change(
                ChangeKind::Replaced,
                format_args!("({}; was {})", what_it_is(new), what_it_is(old)),
            ),
        };
        change.diff = diff.lines;
        change.private = diff.is_private;

        let is_update = change.kind == ChangeKind::Updated;
        self.report_change(path.display(), change);
        if is_update && let (Some(old), Some(new)) = (old, new) {
            self.describe_attributes(path, &old.meta, Perms::of(&new.meta));
        }
    }

    /// Reports a new mode, owner or group.
    pub(super) fn describe_attributes(&mut self, path: &Path, old: &Meta, Perms { mode, uid, gid }: Perms) {
        let octal = |mode: u32| format!("{mode:o}");
        for (kind, old, new, name) in [
            (ChangeKind::Mode, old.mode(), mode, octal as fn(u32) -> String),
            (ChangeKind::Owner, old.uid(), uid, user_name),
            (ChangeKind::Group, old.gid(), gid, group_name),
        ] {
            if old != new {
                self.changed(
                    path.display(),
                    kind,
                    format_args!("from {} to {}", name(old), name(new)),
                );
            }
        }
    }

    pub(super) fn describe_move(&mut self, path: &Path, to: &Path) {
        // The name of a backup may have the time of the run.
        if to.extension().is_some_and(|extension| extension == "cfsaved") {
            self.changed(path.display(), ChangeKind::Renamed, "to a backup");
        } else {
            self.changed(path.display(), ChangeKind::Renamed, format_args!("to {}", to.display()));
        }
    }
}
