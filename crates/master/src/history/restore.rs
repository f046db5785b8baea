//! Restores an earlier tree. All contents are checked before the first object is changed; files are replaced atomically.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::content::Contents;
use super::tree::{MAX_POLICY, ObjectKind, TreeChange, TreeObject, TreeState};
use dsau_base::sys::names::addresses_of;
use dsau_base::sys::threads::{FILES_PER_PART, map_parts};
use dsau_policy::Outline;
use dsau_transfer::fsx::{
    Dir, FileAttributes, ReadyFile, StagedFile, batch_len, make_ready, place_symlink, remove_tree,
};
use dsau_transfer::state::key_of;

/// Edits the tree `wanted`, which is about to be restored or pushed, so that the master and its clients stay connected. The tree gets the
/// current name of the master, and the domains of clients that were added since. `current` reads a policy file with the current settings.
pub(super) fn keep_site(
    wanted: &mut TreeState,
    current: &dyn Fn(&str) -> Arc<Outline>,
    contents: &Contents,
) -> io::Result<()> {
    // The old and the current value of a variable, if they differ.
    let values = |wanted: &TreeState, file: &str, variable: &str| {
        let old = wanted.outline(file, contents).constant(variable)?;
        let current = current(file).constant(variable)?;
        (old != current && !old.is_empty()).then_some((old, current))
    };

    // Keep the current name of the master. If that does not resolve, it is the mistake that is being taken back, and the old name returns.
    if let Some((old, current)) = values(wanted, "update.conf", "policyhost")
        && !addresses_of(&current).is_empty()
    {
        let is_replaced = replace_value(wanted, contents, "policyhost", (&old, &current))?;
        if !is_replaced {
            return Err(io::Error::other(format!(
                "it would change the master from {current} to {old}"
            )));
        }
    }

    // If a domain has been added since, the tree gets the domains of both lists.
    if let Some((old, current)) = values(wanted, "cfservd.conf", "domain_list")
        && current
            .split(',')
            .any(|domain| old.split(',').all(|other| other != domain))
    {
        let only_old = old
            .split(',')
            .filter(|domain| current.split(',').all(|other| other != *domain));
        let both = Vec::from_iter(current.split(',').chain(only_old)).join(",");
        replace_value(wanted, contents, "domain_list", (&old, &both))?;
    }
    Ok(())
}

/// Replaces a value in the lines of a policy that name a variable; false if no line has it.
fn replace_value(
    tree: &mut TreeState,
    contents: &Contents,
    variable: &str,
    (old, new): (&str, &str),
) -> io::Result<bool> {
    let batch = contents.batch(0)?;
    let mut found = false;
    for (_, object) in tree.objects.iter_mut().filter(|(key, _)| key.starts_with("inputs/")) {
        let Some(text) = contents.text(&object.digest, MAX_POLICY) else {
            continue;
        };
        let edited = bstr::concat(text.lines_with_terminator().map(|line| match line.split_once_str("=") {
            Some((name, value)) if name.trim().ends_with(variable.as_bytes()) => {
                [name, b"=", &value.replacen(old, new, 1)].concat()
            }
            _ => line.to_vec(),
        }));
        if edited != text {
            *object = object.with_content(batch.add(&mut edited.as_slice())?);
            found = true;
        }
    }
    batch.commit().map(|()| found)
}

/// Changes the tree from `now` to `wanted`; gives the changed paths.
pub(super) fn restore(
    tree: &Path,
    now: &TreeState,
    wanted: &TreeState,
    contents: &Contents,
) -> io::Result<Vec<BString>> {
    let changes = now.changes(wanted);
    map_parts(changes.chunks(FILES_PER_PART), |changes| {
        changes
            .iter()
            .try_for_each(|(path, _)| check_contents(path, now, wanted, contents))
    })?;

    let top = Dir::open(tree)?;
    // What is in a directory goes before the directory itself.
    for (path, _) in changes
        .iter()
        .rev()
        .filter(|(_, change)| *change == TreeChange::Removed)
    {
        remove(&top, path.as_bstr())?;
    }

    // Directories and links are made at once. Files are collected, and then installed in batches.
    let mut files = Vec::new();
    for (path, _) in changes.iter().filter(|(_, change)| *change != TreeChange::Removed) {
        if let Some(object) = wanted.objects.get(&key_of(path)) {
            let now = now.objects.get(&key_of(path));
            if now.is_some_and(|now| now.kind != object.kind) {
                let (dir, name) = top.parent_of(path.as_bstr())?;
                remove_tree(&dir, name, &mut |_, _, _| ())?;
            }
            match object.kind {
                ObjectKind::File => files.push((path.as_bstr(), object)),
                ObjectKind::Dir => put_directory(&top, path.as_bstr(), object)?,
                ObjectKind::Link => {
                    let (dir, name) = top.parent_of(path.as_bstr())?;
                    place_symlink(&dir, name, Vec::unescape_bytes(&object.target).as_bstr())?;
                }
            }
        }
    }

    let mut rest = files.as_slice();
    while !rest.is_empty() {
        let count = batch_len(rest.iter().map(|(path, object)| (*path, object.size)));
        let (batch, later) = rest.split_at(count);
        rest = later;
        match put_files(&top, batch, contents) {
            // The disk has no room for the whole batch. So replace the files one by one, because each then frees the room for the next.
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                batch.chunks(1).try_for_each(|file| put_files(&top, file, contents))?;
            }
            result => result?,
        }
    }
    Ok(changes.into_iter().map(|(path, _)| path).collect())
}

/// Fails unless the history has both contents of a path: the present one, which would otherwise be lost, and the one that is restored.
fn check_contents(path: &BString, now: &TreeState, wanted: &TreeState, contents: &Contents) -> io::Result<()> {
    let file = |state: &TreeState| {
        let object = state
            .objects
            .get(&key_of(path))
            .filter(|object| object.kind == ObjectKind::File);
        object.map(|object| object.digest.clone())
    };
    let current = file(now);
    let old = file(wanted);

    if let Some(current) = current.filter(|current| old.as_ref() != Some(current))
        && contents.open(&current).is_err()
    {
        let why = format!(
            "{path} would be lost: its content is not in the history (it may be too large); move it aside first"
        );
        return Err(io::Error::other(why));
    }

    if let Some(old) = old
        && let Err(error) = contents.open(&old)
    {
        let why = match error.kind() {
            io::ErrorKind::NotFound => format!("the old content of {path} was not kept"),
            kind => return Err(io::Error::new(kind, format!("the old content of {path}: {error}"))),
        };
        return Err(io::Error::new(io::ErrorKind::NotFound, why));
    }
    Ok(())
}

/// A directory stays if it still has files that no push has recorded.
fn remove(top: &Dir, path: &BStr) -> io::Result<()> {
    let (dir, name) = top.parent_of(path)?;
    let Some(meta) = dir.look(name)? else { return Ok(()) };
    let removed = if meta.is_dir() {
        dir.rmdir(name)
    } else {
        dir.unlink(name)
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        other => other,
    }
}

fn put_directory(top: &Dir, path: &BStr, object: &TreeObject) -> io::Result<()> {
    let (dir, name) = top.parent_of(path)?;
    if dir.look(name)?.is_none() {
        dir.mkdir(name, 0o700)?;
    }
    let made = dir.object(name)?;
    made.chown(Some(object.uid), Some(object.gid))?;
    made.chmod(object.mode)
}

fn put_files(top: &Dir, files: &[(&BStr, &TreeObject)], contents: &Contents) -> io::Result<()> {
    let ready = make_ready(
        files,
        |dir| top.dir_beneath(dir),
        |object, dir| {
            let mut staged = StagedFile::new(dir)?;
            staged.fill(&mut File::open(contents.path(&object.digest))?)?;
            let wanted = FileAttributes {
                mode: object.mode,
                uid: Some(object.uid),
                gid: Some(object.gid),
                times: Some((object.mtime.into(), object.mtime.into())),
                digest: Some(blake3::Hash::from_hex(&object.digest).map_err(io::Error::other)?.into()),
                carry: true,
                ..FileAttributes::default()
            };
            Ok((staged, wanted))
        },
    )?;
    ReadyFile::install_all(&ready)
}
