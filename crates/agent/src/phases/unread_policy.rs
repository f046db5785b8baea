//! Shows changed policy files in the preview of a push.
//!
//! A preview normally shows what the new rules would do in the main phase. That phase does not read `cfservd.conf`, `update.conf` and the
//! files that they import, so for these the preview shows a diff.

use std::fs::File;

use crate::reporting::diff;
use crate::run::RunParts;
use dsau_policy::Program;

/// Shows the diff of each policy file that the main phase does not read. Returns how many of them differ.
pub(super) fn show_changes(parts: &mut RunParts<'_>, main: &Program) -> u64 {
    let mut changed = 0;
    for (path, new) in parts.machine.given_policy() {
        if main.files.iter().any(|file| file == path) {
            continue;
        }
        let lines = diff::with_file(path, File::open(path).ok(), new);
        parts.report.diff(&lines);
        if !lines.is_empty() {
            changed += 1;
        }
    }
    changed
}
