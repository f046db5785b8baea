//! What the preview of a push shows of the policy itself. The effects of new rules are seen in its main phase. `cfservd.conf`,
//! `update.conf` and what they import have none there, so their changes are shown.

use std::fs::File;

use crate::reporting::diff;
use crate::run::RunParts;
use dsau_policy::Program;

/// Shows how policy files change that the main phase does not read, and gives their number.
pub(super) fn show_changes(parts: &mut RunParts<'_>, main: &Program) -> u64 {
    let mut changed = 0;
    for (path, new) in parts.machine.given_policy() {
        if main.files.iter().any(|file| file == path) {
            continue;
        }
        let lines = diff::with_file(path, File::open(path).ok(), new);
        parts.report.diff(&lines);
        changed += u64::from(!lines.is_empty());
    }
    changed
}
