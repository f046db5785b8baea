//! Goes through the manifest: makes directories, links and special files, repairs permissions, and lists the files whose
//! content is to be fetched.

pub(super) mod files;
mod new_dirs;
mod special;

use std::collections::HashMap;
use std::io;

use bstr::BString;

use super::context::{CopyContext, FIX};
use super::held;
use super::source::items::{Item, Items};
use super::type_change;
use crate::Run;
use crate::changes::At;
use crate::objects::perms::check_object;
use dsau_transfer::fsx::{Kind, Node};
use files::{Fetch, decide};
use new_dirs::NewDirs;

/// The files to be fetched, in the order of the manifest.
pub(super) fn plan(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items) -> Vec<Fetch> {
    let mut fetches = Vec::new();
    // Directories that cannot be made: what is below them is left out.
    let mut barred: Vec<BString> = Vec::new();
    // Directories that a service has rejected.
    let mut held_dirs: Vec<BString> = Vec::new();
    // For a file with hard links, by its root and inode: the first item that names it.
    let mut first_names: HashMap<(usize, (u64, u64)), usize> = HashMap::new();
    let mut new_dirs = NewDirs::default();

    for item in items.iter() {
        let number = item.number;
        let item = &item;
        let is_below = |dir: &BString| {
            item.rel
                .strip_prefix(dir.as_slice())
                .is_some_and(|rest| rest.starts_with(b"/"))
        };
        // The caller has made the top directory already.
        let is_top_directory = item.rel.is_empty() && item.entry.kind == Kind::Dir;
        if is_top_directory || barred.iter().any(is_below) {
            continue;
        }
        if held_dirs.iter().any(is_below) {
            // The answer is not needed: asking tells the service that this item is still part of the change.
            held::is_held(run, copy, item);
            continue;
        }

        let fetches_before = fetches.len();
        let failures_before = run.effects.activity.failures;
        let result = match item.entry.kind {
            Kind::Dir => directory(run, copy, item, items, &mut new_dirs).map(|state| match state {
                Directory::Open => {}
                Directory::Barred => barred.push(item.rel.to_owned()),
                Directory::Held => held_dirs.push(item.rel.to_owned()),
            }),
            Kind::File => {
                // Of several names of one file, the first is copied, and the others become hard links to it.
                let key = (item.root, item.entry.inode);
                let first = (item.entry.nlink > 1).then(|| *first_names.entry(key).or_insert(number));
                match first {
                    Some(first) if first != number => {
                        if copy.options.is_class_dirs() && copy.target_path(item.rel).symlink_metadata().is_err() {
                            copy.note_created(item);
                        }
                        fetches.push(Fetch::hard_link(number, first));
                        Ok(())
                    }
                    _ => decide(run, copy, item).map(|fetch| fetches.extend(fetch)),
                }
            }
            Kind::Link => special::link(run, copy, item),
            Kind::Fifo => special::node(run, copy, item, Node::Fifo),
            Kind::Socket => Ok(()),
            Kind::Char(device) => special::node(run, copy, item, Node::Char(device)),
            Kind::Block(device) => special::node(run, copy, item, Node::Block(device)),
        };
        if let Err(error) = result {
            let shown = copy.target_path(item.rel);
            run.effects
                .report
                .error(format_args!("Cannot write {}: {error}", shown.display()));
            run.copy_failed(copy.job);
        }

        let is_fetched = fetches[fetches_before..].iter().any(|fetch| fetch.link_to.is_none());
        let has_failed = run.effects.activity.failures != failures_before;
        note_member(run, copy, item, is_fetched || has_failed);
    }
    fetches
}

/// Keeps the list of the members of downloads that this host still lacks, for the services. A member is entered if it has to be fetched,
/// or has failed. It stays there until its batch has installed it, or until a later attempt finds it in place.
fn note_member(run: &mut Run<'_>, copy: &CopyContext<'_>, item: &Item<'_>, is_missing: bool) {
    let Some(depth) = item.entry.download_depth() else {
        return;
    };
    if copy.dry {
        return;
    }
    let missing = &mut run.effects.state.services.missing_members;
    if is_missing {
        missing.insert(copy.target_path(item.rel), depth as usize);
    } else if !missing.is_empty() {
        missing.remove(&copy.target_path(item.rel));
    }
}

/// Whether the objects below a directory can be copied.
enum Directory {
    /// They can.
    Open,
    /// Something of another type is there and may not be replaced.
    Barred,
    /// A service has rejected the creation of the directory.
    Held,
}

/// Makes a directory of the tree, or repairs its permissions.
fn directory(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    item: &Item<'_>,
    items: &Items,
    new_dirs: &mut NewDirs,
) -> io::Result<Directory> {
    let Some(place) = copy.place_of(item.rel)? else {
        copy.report_missing(run, item, &copy.target_path(item.rel));
        return Ok(Directory::Open);
    };

    let dir = &place.dir;
    let name = place.name();
    let desired = copy.desired_perms(&item.entry);
    let mut found = copy.look(item.rel, dir, name)?;
    if !copy.followed.is_empty() {
        // Prefetched metadata may be stale: this copy may have made the directory by another path, which leads through a link.
        found = copy.files.look(dir, name, &place.path)?;
    }
    match found {
        // The mode of a directory such as /etc must not be taken from the master.
        Some(meta) if meta.is_dir() && copy.options.is_class_dirs() => Ok(Directory::Open),
        Some(meta) if meta.is_dir() => {
            if !copy.options.warn && check_object(&mut run.effects, At::of(&place), &meta, &desired, FIX)? {
                copy.record_repaired(run);
            }
            Ok(Directory::Open)
        }
        // A link of the host that stands for the directory, such as `/lib`.
        Some(_) if copy.followed.iter().any(|link| link == item.rel) => Ok(Directory::Open),
        Some(meta) if !type_change::is_allowed(run, copy, item, &meta)? => Ok(Directory::Barred),
        _ if held::is_dir_held(run, copy, item, items) => Ok(Directory::Held),
        // The directory is missing, or an object of another type may be replaced by it.
        in_the_way => {
            if copy.options.warn {
                copy.report_missing(run, item, &place.path);
                return Ok(Directory::Open);
            }
            if in_the_way.is_some() {
                type_change::make_way(run, copy, item, &place)?;
            } else {
                copy.note_created(item);
            }

            let mode = desired.mode_for(item.entry.mode, true);
            copy.make_directory(run, &place, mode, &desired)?;
            let meta = copy.files.look_at(&place)?.ok_or(io::ErrorKind::NotFound)?;
            new_dirs.note(run, copy, item, items, &meta);
            check_object(&mut run.effects, At::of(&place), &meta, &desired, FIX)?;
            Ok(Directory::Open)
        }
    }
}
