//! How an action reports a change, a failure or owed work as data, for `--json` and for the master. Such a report is a *finding*. It
//! does not count as the outcome of the promise; `Run::record` does that.

use std::fmt::Display;

use bstr::{BString, ByteSlice};

use super::Effects;
use crate::records::remnant::Remnant;
use crate::reporting::event::{ActionFinding, Change, ChangeKind, What};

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
        self.report_change(
            object,
            Change {
                diff: lines,
                ..self.new_change(kind, detail)
            },
        );
    }

    /// As [`Effects::changed`], for a change of a file that no journal records, such as a new access list. A rollback lists it as not
    /// undone.
    pub fn changed_irreversibly(&mut self, path: impl Display, detail: impl Display) {
        self.state
            .trial
            .note_irreversible(|| Remnant::file(path.to_string(), &detail));
        self.changed(path, ChangeKind::Changed, detail);
    }

    /// A change without a diff. In a dry run, it is marked "may follow" if the current promise depends on the result of a command.
    pub(super) fn new_change(&self, kind: ChangeKind, detail: impl Display) -> Change {
        Change {
            is_first: kind == ChangeKind::Created,
            kind,
            detail: detail.to_string(),
            may_follow: self.is_tentative,
            diff: Vec::new(),
            private: false,
        }
    }

    pub(super) fn report_change(&mut self, object: impl Display, change: Change) {
        self.found(object, || What::Change(change));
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

    /// Reports work that is still due when the run ends: `reload is pending`. A host that owes work is not in sync.
    pub fn owes(&mut self, object: impl Display, what: impl Display) {
        self.found(object, || What::Owed(what.to_string()));
    }

    /// On a standby of a cluster package: reports that a change waits until the node that runs the package has tried it.
    pub fn awaits_owner(&mut self, object: impl Display, why: String) {
        self.found(object, || What::AwaitsOwner(why));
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
        // The files of a download are summed up in one line, whose wording differs in a dry run.
        self.report.downloads.are_planned = self.dry;
        self.report.finding(&finding, self.shows_diffs);
    }
}
