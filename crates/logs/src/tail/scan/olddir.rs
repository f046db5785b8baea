//! Finds the rotations that the directive `olddir` of logrotate(8) puts into another directory.
//!
//! A renamed file can be followed there while it is open, but nothing leads to the copy that `copytruncate` makes. So the directories
//! are taken from logrotate's configuration. They are only places to look: the content decides whether a file is the copy.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use dsau_base::sys::Paths;

use super::{COPY_SECONDS, Entry, list};
use crate::tail::file::Progress;

/// The newest rotation of a file's log in each `olddir`, unless it is too old to have the file's last lines.
///
/// Nothing else in these directories is read. So if the content is in an older rotation, lines are lost, which has to be reported.
/// The copy keeps the owner of its log. A file of another user never counts, or whoever writes a log could have root publish that file.
pub(super) fn rotations(paths: &Paths, progress: &Progress) -> Vec<Entry> {
    let log = &progress.log;
    let Some((parent, name)) = log.path.parent().zip(log.path.file_name()) else {
        return Vec::new();
    };

    let newest = |dir: PathBuf| {
        let entries = list(&dir, &[(dir.join(name), log.clone())].into()).ok()?;
        let is_rotation = |entry: &&Entry| {
            entry.log.is_some() && entry.path.file_name() != Some(name) && !entry.is_second_form(&entries)
        };
        entries
            .iter()
            .filter(is_rotation)
            .max_by_key(|entry| entry.metadata.modified().ok())
            .cloned()
    };
    let is_recent = |entry: &Entry| {
        progress
            .stamp
            .is_none_or(|(_, last_write, _)| last_write - entry.metadata.mtime() < COPY_SECONDS)
    };
    configured(paths)
        .iter()
        .map(|dir| parent.join(dir))
        .filter(|dir| dir != parent)
        .filter_map(newest)
        .filter(|entry| progress.owner == Some(entry.metadata.uid()))
        .filter(is_recent)
        .collect()
}

/// The arguments of all `olddir` directives, whatever logs they are meant for.
fn configured(paths: &Paths) -> BTreeSet<PathBuf> {
    let drop_ins = fs::read_dir(paths.at("/etc/logrotate.d"))
        .into_iter()
        .flatten()
        .flatten();
    let argument = |line: &str| {
        let rest = line.trim().strip_prefix("olddir")?.strip_prefix([' ', '\t', '='])?;
        Some(rest.trim_matches([' ', '\t', '=', '"', '\'']).into())
    };
    drop_ins
        .map(|file| file.path())
        .chain([paths.at("/etc/logrotate.conf")])
        .filter_map(|file| fs::read(file).ok())
        .flat_map(|text| Vec::from_iter(String::from_utf8_lossy(&text).lines().filter_map(argument)))
        .collect()
}
