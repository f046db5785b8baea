//! Detects rules that undo each other's work, so that each run repeats the work of both.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use crate::changes::undo::Perms;
use crate::reporting::report::{Level, Report};
use dsau_policy::Pos;

/// Files for which rules are remembered.
const MAX_FILES: usize = 10_000;

/// What the rules of this run did to files.
#[derive(Default)]
pub struct Conflicts {
    /// The rule that is being carried out.
    rule: Option<Pos>,
    contents: HashMap<PathBuf, ContentRule>,
    permissions: HashMap<PathBuf, PermissionRule>,
    removed: HashMap<PathBuf, Pos>,
}

/// A rule that gave a file its content.
struct ContentRule {
    pos: Pos,
    /// The rule is a copy, which writes the file whenever the content differs from the source.
    restores: bool,
}

/// The first rule that changed the permissions of a file.
struct PermissionRule {
    pos: Pos,
    before: Perms,
}

impl Conflicts {
    /// Sets the rule that is carried out from now on.
    pub fn enter(&mut self, rule: &Pos) {
        self.rule = Some(rule.clone());
    }

    /// The rule that is being carried out.
    pub fn rule(&self) -> Option<&Pos> {
        self.rule.as_ref()
    }

    /// Records that the rule at `pos` has given a file its content. `restores` says that the rule is a copy, which writes the file
    /// whenever it differs from the source.
    ///
    /// Two rules that write the same file are in conflict if at least one of them is such a copy; two edits are not. A rule is also in
    /// conflict with an earlier rule that has removed the file.
    pub fn gave_content(&mut self, report: &mut Report<'_>, path: &Path, pos: &Pos, restores: bool) {
        if self.contents.len() >= MAX_FILES {
            return;
        }
        let rule = ContentRule {
            pos: pos.clone(),
            restores,
        };
        let removed = self.removed.remove(path);
        let conflicting = match self.contents.insert(path.to_path_buf(), rule) {
            Some(earlier) if earlier.restores || restores => Some(earlier.pos),
            _ => removed,
        };
        if let Some(old) = conflicting {
            tell_conflict(report, path, &old, pos);
        }
    }

    /// The files whose last content in this run is that of a source.
    pub fn copied_files(&self) -> impl Iterator<Item = &Path> {
        self.contents
            .iter()
            .filter(|(_, rule)| rule.restores)
            .map(|(path, _)| path.as_path())
    }

    /// Whether another kind of rule has given a file its last content in this run.
    pub fn is_edited(&self, path: &Path) -> bool {
        self.contents.get(path).is_some_and(|rule| !rule.restores)
    }

    /// Records that the current rule has changed the permissions of a file. Reports a conflict if the rule undoes the change of another
    /// rule, as when one rule changes mode 644 to 600 and this rule changes it back to 644.
    pub fn gave_permissions(&mut self, report: &mut Report<'_>, path: &Path, before: Perms, after: Perms) {
        let Some(pos) = self.rule.clone() else { return };
        match self.permissions.get(path) {
            Some(first) if first.before == after && !is_same(&first.pos, &pos) => {
                let old = first.pos.clone();
                tell_conflict(report, path, &old, &pos);
            }
            Some(_) => {}
            None if self.permissions.len() >= MAX_FILES => {}
            None => {
                let rule = PermissionRule { pos, before };
                self.permissions.insert(path.to_path_buf(), rule);
            }
        }
    }

    /// Records that the current rule removed a file. Reports a conflict if another rule has written it in this run.
    pub fn removed_file(&mut self, report: &mut Report<'_>, path: &Path) {
        let Some(pos) = self.rule.clone() else { return };
        match self.contents.remove(path) {
            Some(written) => tell_conflict(report, path, &written.pos, &pos),
            None if self.removed.len() >= MAX_FILES => {}
            None => {
                self.removed.insert(path.to_path_buf(), pos);
            }
        }
    }
}

fn is_same(one: &Pos, other: &Pos) -> bool {
    one.file == other.file && one.line == other.line
}

fn tell_conflict(report: &mut Report<'_>, path: &Path, old: &Pos, new: &Pos) {
    if is_same(old, new) {
        return;
    }
    let text = format_args!(
        "{} is changed by two rules, {}:{} and {}:{}: both changes are made on every run. Remove one of the rules",
        path.display(),
        old.file,
        old.line,
        new.file,
        new.line
    );
    report.say(Level::Silent, text);
}
