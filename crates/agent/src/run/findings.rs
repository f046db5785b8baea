//! How an action reports a change, a failure or owed work as data. This counts no outcome.

use std::fmt::Display;
use std::path::Path;

use bstr::{BString, ByteSlice};

use super::Effects;
use crate::changes::planned::Node;
use crate::changes::undo::Perms;
use crate::records::remnant::Remnant;
use crate::reporting::diff;
use crate::reporting::event::{ActionFinding, Change, ChangeKind, What};
use crate::reporting::report::Level;
use crate::rules::owner::{group_name, user_name};
use dsau_transfer::fsx::Meta;

/// Lines that are kept of the output of a failed program.
const OUTPUT_LINES: usize = 5;

/// The lines that a preview shows of a change, and whether they are private: their file is not world-readable.
pub type ShownDiff = (Vec<BString>, bool);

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
    /// Reports a change that was made, or that a dry run would make. `detail` completes the kind (`to 1.2-3`) and may be
    /// empty. Object and detail appear on the overview page, so they must not have arguments of commands or private content.
    pub fn changed(&mut self, object: impl Display, kind: ChangeKind, detail: impl Display) {
        self.changed_showing(object, kind, detail, Vec::new());
    }

    /// As [`Effects::changed`], with lines that only a preview shows, such as a whole command line.
    pub fn changed_showing(
        &mut self,
        object: impl Display,
        kind: ChangeKind,
        detail: impl Display,
        lines: Vec<BString>,
    ) {
        self.found_change(object, kind, detail, (lines, false));
    }

    pub(super) fn found_change(
        &mut self,
        object: impl Display,
        kind: ChangeKind,
        detail: impl Display,
        (diff, private): ShownDiff,
    ) {
        let may_follow = self.is_tentative;
        // The trial of the revision must know of reverts, and of changes that a withdrawal cannot undo.
        match (kind, self.report.action()) {
            (ChangeKind::Reverted, _) => self.state.trial.note_revert(&object),
            // These actions report a change of an access list, or a compression, as `Changed`. The journal records neither, so a
            // withdrawal cannot undo them.
            (ChangeKind::Changed, Some("copy" | "directories" | "files" | "tidy")) => {
                self.state
                    .trial
                    .note_irreversible(|| Remnant::file(object.to_string(), &detail));
            }
            _ => {}
        }

        let is_first = match kind {
            ChangeKind::Created => true,
            ChangeKind::Updated if self.shows_diffs => {
                let observed = self.ledger.observed.borrow();
                observed.first_provided.contains(Path::new(&object.to_string()))
            }
            _ => false,
        };
        self.found(object, || {
            What::Change(Change {
                is_first,
                kind,
                detail: detail.to_string(),
                may_follow,
                diff,
                private,
            })
        });
    }

    /// Reports why an object failed: `validation failed`, `exited with status 1`. The cause appears on the overview page. The
    /// end of `output`, which a program printed, is shown only to administrators.
    pub fn failed(&mut self, object: impl Display, cause: impl Display, output: &[impl AsRef<[u8]>]) {
        self.found(object, || {
            let lines: Vec<&[u8]> = output
                .iter()
                .flat_map(|text| text.as_ref().lines())
                .map(|line| line.trim())
                .filter(|line| !line.is_empty())
                .collect();
            let end = &lines[lines.len().saturating_sub(OUTPUT_LINES)..];
            What::Failure {
                cause: cause.to_string(),
                output: end.iter().map(|line| line.to_str_lossy().into_owned()).collect(),
            }
        });
    }

    /// Reports work that is still due when the run ends: `reload is pending`. The host is not in sync while its runs do so.
    pub fn owes(&mut self, object: impl Display, what: impl Display) {
        self.found(object, || What::Owed(what.to_string()));
    }

    /// Reports a change on a standby that the node which runs the package has not tried.
    pub fn awaits_owner(&mut self, object: impl Display, why: String) {
        self.found(object, || What::AwaitsOwner(why));
    }

    /// In a dry run: any file or user may exist from here on.
    pub fn plan_unknown_effects(&mut self) {
        self.has_unknown_effects = true;
    }

    /// As [`super::Run::may_follow`], without counting the promise.
    pub fn may_follow(&mut self, object: impl Display, change: impl Display) -> bool {
        if !self.has_unknown_effects {
            return false;
        }
        let was_tentative = std::mem::replace(&mut self.is_tentative, true);
        self.report.set_tentative(true);
        self.report.say(Level::Silent, format_args!("{object}: {change}"));
        self.changed(object, ChangeKind::Changed, change);
        self.is_tentative = was_tentative;
        self.report.set_tentative(was_tentative);
        true
    }

    /// Shows how the content of a file changes, with `--diff`. `modes` are those of the file before and after, and of its
    /// source. The result belongs to the finding of a dry run.
    pub fn show_diff(&mut self, path: &Path, lines: Vec<BString>, modes: &[u32]) -> ShownDiff {
        if self.report.is_in_download(path) {
            return ShownDiff::default();
        }
        if !lines.is_empty() && self.report.redaction.has_file(path) {
            self.report.diff(&diff::secret(path));
            return (diff::secret(path), false);
        }

        // 0o004 is the permission of others to read.
        let private = !lines.is_empty() && modes.iter().any(|mode| mode & 0o004 == 0);
        if private && self.hides_private {
            self.report.diff(&diff::private(path));
        } else {
            self.report.diff(&lines);
        }
        (lines, private)
    }

    /// Says that replacing a file with a secret drops edits. The finding of that change repeats the note.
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
        let shown = path.display();
        match (old, new) {
            (None, None) => {}
            (Some(_), None) => self.changed(shown, ChangeKind::Removed, ""),
            (None, Some(new)) => {
                self.found_change(shown, ChangeKind::Created, format_args!("({})", what_it_is(new)), diff)
            }
            (Some(old), Some(new)) if old.meta.is_file() && new.meta.is_file() => {
                let edits = self.host_edits.remove(path).map(|note| format!("({note})"));
                self.found_change(shown, ChangeKind::Updated, edits.unwrap_or_default(), diff);
                self.describe_attributes(path, &old.meta, Perms::of(&new.meta));
            }
            (Some(old), Some(new)) => {
                let detail = format!("({}; was {})", what_it_is(new), what_it_is(old));
                self.found_change(shown, ChangeKind::Replaced, detail, diff);
            }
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

    /// Sends a finding without its secrets, if somebody reads findings.
    fn found(&mut self, object: impl Display, what: impl FnOnce() -> What) {
        if !self.report.listens() {
            return;
        }

        let redaction = &self.report.redaction;
        let mut what = what();
        match &mut what {
            What::Change(change) => {
                for line in &mut change.diff {
                    *line = redaction.bytes(line).as_ref().into();
                }
            }
            What::Failure { output, .. } => {
                for line in output {
                    *line = redaction.text(std::mem::take(line));
                }
            }
            What::Owed(_) | What::AwaitsOwner(_) => {}
        }

        let finding = ActionFinding {
            in_update_phase: self.in_update_phase,
            action: self.report.action().unwrap_or_default(),
            rule: self.conflicts.rule().map(|pos| (pos.file.to_string(), pos.line)),
            object: object.to_string(),
            what,
        };
        self.report.downloads.are_planned = self.dry;
        self.report.finding(&finding, self.shows_diffs);
    }
}
