//! The files that a revision takes from the master's working tree, whatever its source.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use crate::history::{CLIENTS, ObjectKind, PushLog, TreeState};
use dsau_base::hosts::CfrunHosts;
use dsau_transfer::state::key_of;

/// Adds `cfrun.hosts` of the working tree, and the files there from which it includes hosts.
pub(super) fn add_host_list(tree: &mut TreeState, working_tree: &Path, log: &PushLog) -> io::Result<()> {
    let list = working_tree.join(CLIENTS);
    let hosts = CfrunHosts::read(&list).unwrap_or_default().hosts;
    let files: BTreeSet<_> = hosts.into_iter().map(|host| host.file).chain([list]).collect();
    for file in &files {
        if let Ok(path) = file.strip_prefix(working_tree) {
            add_file(tree, working_tree, path, log)?;
        }
    }
    Ok(())
}

/// Adds a file of the working tree, if it exists and `tree` has its directory.
pub(super) fn add_file(tree: &mut TreeState, working_tree: &Path, path: &Path, log: &PushLog) -> io::Result<()> {
    let key = |path: &Path| key_of(path.as_os_str().as_encoded_bytes());
    let is_dir = |dir: &Path| {
        tree.objects
            .get(&key(dir))
            .is_some_and(|dir| dir.kind == ObjectKind::Dir)
    };
    let has_parent = path
        .parent()
        .is_none_or(|dir| dir.as_os_str().is_empty() || is_dir(dir));

    if has_parent && !is_dir(path) && working_tree.join(path).is_file() {
        let object = TreeState::freeze_file(&working_tree.join(path), &log.contents)?;
        let is_unchanged = tree
            .objects
            .get(&key(path))
            .is_some_and(|old| old.has_content_of(&object));
        if !is_unchanged {
            tree.objects.insert(key(path), object);
        }
    }
    Ok(())
}
