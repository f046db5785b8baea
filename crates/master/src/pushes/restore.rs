//! Restores an earlier tree. All contents are checked before the first object is changed; files are replaced atomically.

use std::io;
use std::path::Path;

use bstr::{BStr, BString, ByteSlice, ByteVec};

use super::content::Contents;
use super::tree::{Change, ObjectKind, TreeObject, TreeState};
use dsau_transfer::fsx::{Dir, StagedFile, Wanted, place_symlink, remove_tree};
use dsau_transfer::state::key_of;

/// The largest policy file that is edited.
const MAX_POLICY: u64 = 32 << 20;

/// The name of the master, which a rollback keeps.
pub struct MasterName<'a> {
    /// `policyhost` in the tree that is restored.
    pub old: &'a str,
    /// `policyhost` now.
    pub current: &'a str,
}

impl MasterName<'_> {
    /// Puts the current name into the lines of a policy that set `policyhost`.
    pub(super) fn apply(&self, tree: &mut TreeState, contents: &Contents) -> io::Result<()> {
        let mut batch = contents.batch(0)?;
        let mut found = false;
        for (_, object) in tree.objects.iter_mut().filter(|(key, _)| key.starts_with("inputs/")) {
            let Some(text) = contents.text(&object.digest, MAX_POLICY) else {
                continue;
            };
            let lines = text.lines_with_terminator().map(|line| {
                if line.to_ascii_lowercase().contains_str("policyhost") {
                    line.replace(self.old, self.current)
                } else {
                    line.to_vec()
                }
            });
            let edited = bstr::concat(lines);
            if edited != text {
                *object = object.with_content(batch.add(&mut edited.as_slice())?);
                found = true;
            }
        }
        if !found {
            let text = format!("it would change the master from {} to {}", self.current, self.old);
            return Err(io::Error::other(text));
        }
        batch.commit()
    }
}

/// Changes the tree from `now` to `wanted`; gives the changed paths.
pub(super) fn restore(
    tree: &Path,
    now: &TreeState,
    wanted: &TreeState,
    contents: &Contents,
) -> io::Result<Vec<BString>> {
    let changes = now.changes(wanted);
    for (path, _) in &changes {
        let file = |state: &TreeState| {
            let object = state
                .objects
                .get(&key_of(path))
                .filter(|object| object.kind == ObjectKind::File);
            object.map(|object| object.digest.clone())
        };
        let (current, old) = (file(now), file(wanted));
        if let Some(current) = current.filter(|current| old.as_ref() != Some(current))
            && contents.open(&current).is_err()
        {
            let why =
                format!("{path} would be lost: its content is not kept, as it may be too large; move it away first");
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
    }
    let top = Dir::open(tree)?;
    // What is in a directory goes before the directory itself.
    for (path, _) in changes.iter().rev().filter(|(_, change)| *change == Change::Removed) {
        remove(&top, path.as_bstr())?;
    }
    for (path, _) in changes.iter().filter(|(_, change)| *change != Change::Removed) {
        if let Some(object) = wanted.objects.get(&key_of(path)) {
            let now = now.objects.get(&key_of(path));
            if now.is_some_and(|now| now.kind != object.kind) {
                let (dir, name) = top.parent_of(path.as_bstr())?;
                remove_tree(&dir, name, &mut |_, _, _| ())?;
            }
            put(&top, path.as_bstr(), object, contents)?;
        }
    }
    Ok(changes.into_iter().map(|(path, _)| path).collect())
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

fn put(top: &Dir, path: &BStr, object: &TreeObject, contents: &Contents) -> io::Result<()> {
    let (dir, name) = top.parent_of(path)?;
    match object.kind {
        ObjectKind::Dir => {
            if dir.look(name)?.is_none() {
                dir.mkdir(name, 0o700)?;
            }
            let made = dir.object(name)?;
            made.chown(Some(object.uid), Some(object.gid))?;
            made.chmod(object.mode)
        }
        ObjectKind::Link => place_symlink(&dir, name, Vec::unescape_bytes(&object.target).as_bstr()),
        ObjectKind::File => {
            let mut staged = StagedFile::new(&dir)?;
            staged.fill(&mut contents.open(&object.digest)?)?;
            let wanted = Wanted {
                mode: object.mode,
                uid: Some(object.uid),
                gid: Some(object.gid),
                times: Some((object.mtime.into(), object.mtime.into())),
                carry: true,
                ..Wanted::default()
            };
            staged.commit(name, &wanted, None).map(drop)
        }
    }
}
