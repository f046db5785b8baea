//! Detects rules that undo each other's work, so that each run repeats the work of both.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use super::Effects;
use crate::reporting::report::Level;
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
    /// It copies whenever the content differs from the source.
    restores: bool,
}

/// The first rule that changed the permissions of a file.
struct PermissionRule {
    pos: Pos,
    before: Permissions,
}

/// Mode, owner and group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permissions(pub u32, pub u32, pub u32);

impl Conflicts {
    /// Sets the rule that is carried out from now on.
    pub fn enter(&mut self, rule: &Pos) {
        self.rule = Some(rule.clone());
    }

    /// The rule that is being carried out.
    pub fn rule(&self) -> Option<&Pos> {
        self.rule.as_ref()
    }
}

fn is_same(one: &Pos, other: &Pos) -> bool {
    (&one.file, one.line) == (&other.file, other.line)
}

impl Effects<'_> {
    /// Records which rule gave a file its content. Reports a conflict if another rule did so before and one of the two restores
    /// the content of a source, or if another rule has removed the file.
    pub fn gave_content(&mut self, path: &Path, pos: &Pos, restores: bool) {
        if self.conflicts.contents.len() >= MAX_FILES {
            return;
        }
        let rule = ContentRule {
            pos: pos.clone(),
            restores,
        };
        let removed = self.conflicts.removed.remove(path);
        let before = self.conflicts.contents.insert(path.to_path_buf(), rule);
        let before = before.filter(|before| before.restores || restores);
        if let Some(old) = before.map(|before| before.pos).or(removed) {
            self.tell_conflict(path, &old, pos);
        }
    }

    /// Records that the current rule changed the permissions of a file. Reports a conflict if this restores what they were
    /// before another rule changed them.
    pub fn gave_permissions(&mut self, path: &Path, before: Permissions, after: Permissions) {
        let Some(pos) = self.conflicts.rule.clone() else { return };
        match self.conflicts.permissions.get(path) {
            Some(first) if first.before == after && !is_same(&first.pos, &pos) => {
                let old = first.pos.clone();
                self.tell_conflict(path, &old, &pos);
            }
            Some(_) => {}
            None if self.conflicts.permissions.len() >= MAX_FILES => {}
            None => {
                let rule = PermissionRule { pos, before };
                self.conflicts.permissions.insert(path.to_path_buf(), rule);
            }
        }
    }

    /// Records that the current rule removed a file. Reports a conflict if another rule has written it in this run.
    pub fn removed_file(&mut self, path: &Path) {
        let Some(pos) = self.conflicts.rule.clone() else { return };
        match self.conflicts.contents.remove(path) {
            Some(written) => self.tell_conflict(path, &written.pos, &pos),
            None if self.conflicts.removed.len() >= MAX_FILES => {}
            None => _ = self.conflicts.removed.insert(path.to_path_buf(), pos),
        }
    }

    fn tell_conflict(&mut self, path: &Path, old: &Pos, new: &Pos) {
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
        self.report.say(Level::Silent, text);
    }
}
