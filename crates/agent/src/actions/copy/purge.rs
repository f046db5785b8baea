//! `purge=true`: removes what is in the destination but not in the source. Only after the whole source was listed, and never
//! in a directory that the source could not read.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use super::context::CopyContext;
use super::destination::Destination;
use super::source::items::Items;
use crate::changes::At;
use crate::run::FileChange;
use crate::sources::is_local;
use crate::{BytesPath, Level, Outcome, Run};
use dsau_base::sys::unix_sockets;
use dsau_transfer::fsx::{Dir, Kind, any_matches, is_temporary};

/// How the name of a backup ends; see [`dsau_transfer::fsx::Backup`].
pub(super) const BACKUP_SUFFIX: &[u8] = b".cfsaved";

const MAX_DEPTH: usize = 250;

/// Removes what the source does not have. `unread` are the paths that the source could not read.
pub(super) fn purge(run: &mut Run<'_>, copy: &CopyContext<'_>, items: &Items, unread: &[BString]) {
    let Destination::Tree(open, _) = &copy.destination else {
        return;
    };

    // A source without files may be a mistake, such as a disk that is not mounted. With `PurgeEmptySource` off, it must not empty a
    // destination that has files. The values and roles beside the policy may well be empty.
    let is_empty = items.iter().all(|item| item.entry.kind == Kind::Dir);
    if is_empty
        && !copy.options.is_beside_policy()
        && !run.query.is_on_by_default("PurgeEmptySource")
        && has_files(open.top(), 0)
    {
        let from = copy.roots[0].display();
        let to = copy.destination.path().display();
        let cause = format!("not purged: its source {from} has no files");
        run.effects
            .report
            .error(format_args!("{to} was {cause} (PurgeEmptySource is off)"));
        run.effects.failed(to, cause, &[] as &[&str]);
        return run.copy_failed(copy.job);
    }

    let mut known = HashSet::with_capacity(items.len());
    let mut dirs = HashSet::new();
    for item in items.iter() {
        known.insert(item.rel);
        if item.entry.kind == Kind::Dir {
            dirs.insert(item.rel);
        }
    }

    let roots = if is_local(copy.host.as_str().into()) {
        copy.roots
            .iter()
            .filter_map(|root| std::fs::canonicalize(root).ok())
            .collect()
    } else {
        Vec::new()
    };
    let source = SourcePaths {
        known,
        dirs,
        unread,
        roots,
    };

    let levels = copy.options.select.recurse;
    match open.top().try_clone() {
        Ok(top) => purge_directory(run, copy, &source, &top, BStr::new(""), levels),
        Err(error) => run.effects.report.error(format_args!("Cannot purge: {error}")),
    }
}

/// Whether a tree has anything but directories. A tree that cannot be read, or is too deep, counts as having files.
fn has_files(dir: &Dir, depth: usize) -> bool {
    let is_occupied = |name: &BString| {
        dir.dir(name.as_bstr())
            .map_or(true, |inner| has_files(&inner, depth + 1))
    };
    depth >= MAX_DEPTH || dir.names().map_or(true, |names| names.iter().any(is_occupied))
}

/// Paths of the source.
struct SourcePaths<'a> {
    /// All objects of the source, by their paths below the destination.
    known: HashSet<&'a BStr>,
    /// The directories among them.
    dirs: HashSet<&'a BStr>,
    unread: &'a [BString],
    /// For a local copy, the real paths of its source. Empty for a copy from a server.
    roots: Vec<PathBuf>,
}

impl SourcePaths<'_> {
    /// Whether removing a path would take the source away: the destination may be above it.
    fn lie_within(&self, path: &Path) -> bool {
        // Only the parent is resolved, because a link to the source may be removed.
        let real = || Some(std::fs::canonicalize(path.parent()?).ok()?.join(path.file_name()?));
        !self.roots.is_empty() && real().is_some_and(|path| self.roots.iter().any(|root| root.starts_with(&path)))
    }
}

/// Purges the directory `dir`, which is at `rel` below the destination, and `levels - 1` levels of directories below it.
fn purge_directory(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    source: &SourcePaths<'_>,
    dir: &Dir,
    rel: &BStr,
    levels: u32,
) {
    // Below this the source was not listed, or could not be read: nothing is known of it.
    if levels == 0 || source.unread.iter().any(|path| path.as_bstr() == rel) {
        return;
    }

    let names = match copy.files.names(dir, &copy.target_path(rel)) {
        Ok(names) => names,
        Err(error) => {
            let shown = copy.target_path(rel);
            run.effects
                .report
                .error(format_args!("Cannot purge {}: {error}", shown.display()));
            return run.record(copy.job, Outcome::Failed);
        }
    };
    // Temporary files of a killed run may belong to a file that the source no longer has.
    if !copy.options.warn && names.iter().any(|name| is_temporary(name.as_bstr())) {
        run.effects.remove_stale_temporaries(dir);
    }

    for name in names {
        if is_temporary(name.as_bstr()) {
            continue;
        }

        let mut below = rel.to_owned();
        if !below.is_empty() {
            below.push(b'/');
        }
        below.extend_from_slice(&name);

        let path = copy.target_path(below.as_bstr());
        if copy.options.ignore.covers(&path)
            || copy.options.ignore.covers(below.as_path())
            || is_protected(copy, source, dir, name.as_bstr(), below.as_bstr())
        {
            continue;
        }

        let result = if source.known.contains(below.as_bstr()) {
            // The source has it, so it stays. A directory may still have contents to purge.
            if source.dirs.contains(below.as_bstr()) {
                enter(run, copy, source, dir, &name, &below, levels)
            } else {
                Ok(())
            }
        } else if source.unread.contains(&below) {
            // The source has it but could not read it, so it stays.
            Ok(())
        } else if source.lie_within(&path) {
            let text = format!("{} was not purged: it is the source of this rule", path.display());
            run.effects.report.inform(text);
            Ok(())
        } else if has_live_socket(dir, name.as_bstr(), &path) {
            let text = format!(
                "{} was not purged: it is or contains a socket that is in use",
                path.display()
            );
            run.effects.report.inform(text);
            Ok(())
        } else {
            let name = name.as_bstr();
            let path = &path;
            remove(run, copy, At { dir, name, path })
        };
        if let Err(error) = result {
            run.effects
                .report
                .error(format_args!("Cannot purge {}: {error}", path.display()));
            run.record(copy.job, Outcome::Failed);
        }
    }
}

fn remove(run: &mut Run<'_>, copy: &CopyContext<'_>, at: At<'_>) -> io::Result<()> {
    let Some(meta) = copy.files.look(at.dir, at.name, at.path)? else {
        return Ok(());
    };

    let shown = at.path.display();
    let needed = format!("purge {shown}: it does not exist in the source");
    if copy.options.warn {
        run.effects.report.say(Level::Silent, format_args!("Need to {needed}"));
        run.effects.show(at.path, ["deleted".into()]);
        copy.record_needed(run);
        return Ok(());
    }

    let change =
        FileChange::remove_tree(at, meta.is_dir()).saying(format!("Purging {shown} in copy dest directory"), needed);
    let result = run.effects.change(change.showing(["deleted".into()]));
    // `Ok(false)` means that nothing was changed. An error counts as a repair too, because a part of the tree may be gone.
    if !matches!(result, Ok(false)) {
        copy.record_repaired(run);
    }
    result.map(drop)
}

/// Whether an object is never purged: the backup of a file that the source has, or a directory that `exclude=` names. Excluded files
/// are purged, as in cfengine 2; `ignore=` protects them. `below` is the path of the object below the destination.
fn is_protected(copy: &CopyContext<'_>, source: &SourcePaths<'_>, dir: &Dir, name: &BStr, below: &BStr) -> bool {
    // A backup that did not fit into a full repository lies beside its file, with a dot before its name.
    let parent = below[..below.len() - name.len()].as_bytes();
    let unhidden = [parent, name.trim_prefix(b".")].concat();
    let is_backup = |path: &[u8]| {
        let original = path.strip_suffix(BACKUP_SUFFIX);
        original.is_some_and(|original| source.known.iter().any(|known| is_backup_of(original, known)))
    };
    if copy.options.makes_backups() && (is_backup(below) || is_backup(&unhidden)) {
        return true;
    }
    let is_dir = || matches!(copy.files.look(dir, name, &copy.target_path(below)), Ok(Some(meta)) if meta.is_dir());
    any_matches(&copy.options.select.exclude, below) && is_dir()
}

/// Whether removing an object would take a socket from a running process.
fn has_live_socket(dir: &Dir, name: &BStr, path: &Path) -> bool {
    match dir.look(name) {
        Ok(Some(meta)) if meta.is_socket() => unix_sockets::is_in_use(path),
        Ok(Some(meta)) if meta.is_dir() => unix_sockets::is_any_in_use(path),
        _ => false,
    }
}

/// Whether `original`, the path of a backup without its suffix, is the path `known`, with or without a time stamp.
fn is_backup_of(original: &[u8], known: &BStr) -> bool {
    let stamp = original.strip_prefix(known.as_bytes());
    stamp.is_some_and(|stamp| stamp.is_empty() || (stamp.starts_with(b"_") && stamp.ends_with(b"_")))
}

/// Purges a subdirectory that the source has too.
fn enter(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    source: &SourcePaths<'_>,
    dir: &Dir,
    name: &BString,
    below: &BString,
    levels: u32,
) -> io::Result<()> {
    let path = copy.target_path(below.as_bstr());
    if copy
        .files
        .look(dir, name.as_bstr(), &path)?
        .is_some_and(|meta| meta.is_dir())
    {
        let inner = match dir.dir_of_same_mount(name.as_bstr()) {
            // The directory exists only as a dry run has planned it.
            _ if copy.files.changed(&path).is_some() => copy.files.open(&path)?,
            // Another file system is mounted there.
            Err(_) if copy.options.select.xdev => return Ok(()),
            Err(_) => dir.dir(name.as_bstr())?,
            Ok(inner) => inner,
        };
        purge_directory(run, copy, source, &inner, below.as_bstr(), levels - 1);
    }
    Ok(())
}
