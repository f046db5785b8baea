//! How an action reports a change, a failure or owed work as data. This prints nothing and counts no outcome.

use std::fmt::Display;

use bstr::{BString, ByteSlice};

use super::Effects;
use crate::reporting::event::{Change, ChangeKind, Finding, What};

/// Lines that are kept of the output of a failed program.
const OUTPUT_LINES: usize = 5;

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
        (diff, private): (Vec<BString>, bool),
    ) {
        let may_follow = self.is_tentative;
        match (kind, self.report.action()) {
            (ChangeKind::Reverted, _) => self.state.trial.note_revert(&object),
            // Access lists and compression are not in the journal.
            (ChangeKind::Changed, Some("copy" | "directories" | "files" | "tidy")) => {
                self.state.trial.note_irreversible(|| format!("{object}: {detail}"));
            }
            _ => {}
        }
        self.found(object, || {
            What::Change(Change {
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
            let lines = output.iter().flat_map(|text| text.as_ref().lines());
            let lines: Vec<&[u8]> = lines.map(|line| line.trim()).filter(|line| !line.is_empty()).collect();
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

    fn found(&mut self, object: impl Display, what: impl FnOnce() -> What) {
        if !self.report.listens() {
            return;
        }
        let redaction = &self.report.redaction;
        let mut what = what();
        match &mut what {
            What::Change(change) => change
                .diff
                .iter_mut()
                .for_each(|line| *line = redaction.bytes(line).as_ref().into()),
            What::Failure { output, .. } => output
                .iter_mut()
                .for_each(|line| *line = redaction.text(std::mem::take(line))),
            What::Owed(_) | What::AwaitsOwner(_) => {}
        }
        let finding = Finding {
            in_update_phase: self.in_update_phase,
            action: self.report.action().unwrap_or_default(),
            rule: self.conflicts.rule().map(|pos| (pos.file.to_string(), pos.line)),
            object: object.to_string(),
            what,
        };
        self.report.finding(&finding, self.shows_diffs);
    }
}
