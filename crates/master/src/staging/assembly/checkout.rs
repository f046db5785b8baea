//! Makes the tree of a checkout independent of the clone that it came from.

use crate::checkout::READ_BY_OTHERS;
use crate::history::{ObjectKind, TreeState};
use dsau_policy::SiteRules;
use dsau_transfer::fsx::PERSON;

/// Removes what comes from the account that has made a checkout, so that one commit gives the same tree from every clone. `git_mode`
/// is the mode with which git creates files there.
pub(super) fn disown(tree: &mut TreeState, git_mode: Option<u32>, rules: SiteRules) {
    let process_ids = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
    for (key, object) in tree.objects.iter_mut() {
        let is_executable = object.kind == ObjectKind::Dir || object.mode & 0o100 != 0;
        // No host gets the modes of the policy or of `master_files` itself. Elsewhere, read permissions that equal those which git
        // gives come from the umask, and only other ones were chosen on purpose.
        let is_mode_unused = key.split('/').next() == Some("inputs") || key == "master_files";
        let is_mode_from_git = git_mode.is_some_and(|mode| mode & READ_BY_OTHERS == object.mode & READ_BY_OTHERS);
        if is_mode_unused || is_mode_from_git {
            object.mode = if is_executable { 0o755 } else { 0o644 };
        } else {
            object.mode &= 0o755;
        }

        // Each host of a strict site chooses the owner of a person's file.
        (object.uid, object.gid) = if rules.owners_by_name {
            (PERSON, PERSON)
        } else {
            process_ids
        };
    }
}

/// Replaces the times of the files, which in a checkout are those of its clone. A file that has the same content in `before` keeps the
/// times that it has there, and any other counts as new. This matters to rules that compare times.
pub(super) fn set_times(tree: &mut TreeState, before: &TreeState) {
    for (key, object) in tree.objects.iter_mut() {
        if object.kind != ObjectKind::File {
            continue;
        }
        *object = object.with_content((object.digest.clone(), object.size));
        if let Some(old) = before.objects.get(key).filter(|old| old.has_content_of(object)) {
            object.mtime = old.mtime;
            object.ctime = old.ctime;
        }
    }
}
