//! Makes the tree of a checkout independent of the clone that it came from.

use crate::history::{ObjectKind, TreeState};
use dsau_policy::SiteRules;
use dsau_transfer::fsx::PERSON;

/// Removes what comes from the account that has made a checkout, so that one commit gives the same tree from every clone. `git_mode`
/// is the mode with which git creates files there.
pub(super) fn disown(tree: &mut TreeState, git_mode: Option<u32>, rules: SiteRules) {
    let own = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
    for (key, object) in tree.objects.iter_mut() {
        let is_executable = object.kind == ObjectKind::Dir || object.mode & 0o100 != 0;
        // No host gets these modes.
        let is_ordinary = key.split('/').next() == Some("inputs")
            || key == "master_files"
            || git_mode.is_some_and(|mode| mode & 0o044 == object.mode & 0o044);
        object.mode = match (is_ordinary, is_executable) {
            (true, true) => 0o755,
            (true, false) => 0o644,
            (false, _) => object.mode & 0o755,
        };
        // Each host of a strict site chooses the owner of a person's file.
        (object.uid, object.gid) = if rules.owners_by_name { (PERSON, PERSON) } else { own };
    }
}

/// The times of a checkout are those of its clone. For rules that compare times, a file is as old as its content in the history.
pub(super) fn set_times(tree: &mut TreeState, before: &TreeState) {
    for (key, object) in tree
        .objects
        .iter_mut()
        .filter(|(_, object)| object.kind == ObjectKind::File)
    {
        *object = object.with_content((object.digest.clone(), object.size));
        if let Some(old) = before.objects.get(key).filter(|old| old.has_content_of(object)) {
            (object.mtime, object.ctime) = (old.mtime, old.ctime);
        }
    }
}
