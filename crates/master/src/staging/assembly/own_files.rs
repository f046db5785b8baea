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
    files
        .iter()
        .filter_map(|file| file.strip_prefix(working_tree).ok())
        .try_for_each(|path| add_file(tree, working_tree, path, log))
}

/// Adds a file of the working tree, if it exists and `tree` has its directory.
pub(super) fn add_file(tree: &mut TreeState, working_tree: &Path, path: &Path, log: &PushLog) -> io::Result<()> {
    let key = |path: &Path| key_of(path.as_os_str().as_encoded_bytes());
    let is_dir = |dir: &Path| {
        tree.objects
            .get(&key(dir))
            .is_some_and(|dir| dir.kind == ObjectKind::Dir)
    };
    let fits = path
        .parent()
        .is_none_or(|dir| dir.as_os_str().is_empty() || is_dir(dir))
        && !is_dir(path);

    if fits && working_tree.join(path).is_file() {
        let object = TreeState::freeze_file(&working_tree.join(path), &log.contents)?;
        if tree
            .objects
            .get(&key(path))
            .is_none_or(|old| !old.has_content_of(&object))
        {
            tree.objects.insert(key(path), object);
        }
    }
    Ok(())
}
