//! A private copy of a tree, in the records. It lets a push check and store exactly what its directory had when the command was given,
//! and needs no lock.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};

use super::content::{Contents, remove_all};
use super::tree::{ObjectKind, TreeState, path_of};
use dsau_base::sys::{clock, lock};
use dsau_transfer::fsx;
use dsau_transfer::state::Store;

const PREFIX: &str = "snapshot.";

pub(crate) struct Snapshot {
    dir: PathBuf,
    /// Locks `dir` while the snapshot is in use. So a directory without a lock was left by a killed push, and can be removed.
    _lock: File,
    /// What the directory has, with the owners and times of the original.
    pub tree: TreeState,
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let _ = remove_all(&self.dir);
    }
}

impl Snapshot {
    /// Creates an empty snapshot, and removes the snapshots of killed pushes.
    pub fn empty(records: &Path) -> io::Result<Snapshot> {
        Store::open(records)?;
        // Keeps others from removing the new directory before it is locked.
        let guard = File::open(records)?;
        lock::exclusive(&guard)?;
        for entry in fs::read_dir(records)?.flatten() {
            let is_abandoned = || {
                File::open(entry.path())
                    .and_then(lock::is_held)
                    .is_ok_and(|is_held| !is_held)
            };
            if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()) && is_abandoned() {
                let _ = remove_all(&entry.path());
            }
        }

        let dir = records.join(format!("{PREFIX}{}", clock::now()));
        DirBuilder::new().mode(0o700).create(&dir)?;
        let file = File::open(&dir)?;
        lock::exclusive(&file)?;
        Ok(Snapshot {
            dir,
            _lock: file,
            tree: TreeState::default(),
        })
    }

    /// Copies a directory, except the paths `left_out`. Links in it are not followed.
    pub fn of(records: &Path, source: &Path, left_out: &BTreeSet<BString>) -> io::Result<Snapshot> {
        let mut snapshot = Snapshot::empty(records)?;
        let dir = &snapshot.dir;
        let tree = TreeState::read_with(source, left_out, &|entry, mut file| {
            let copy = dir.join(entry.path.to_path_lossy());
            fs::create_dir_all(copy.parent().unwrap_or(dir))?;
            let size = io::copy(&mut file, &mut File::create_new(&copy)?)?;
            let digest = blake3::Hash::from_bytes(fsx::digest_of(File::open(&copy)?)?);
            Ok((digest.to_hex().to_string(), size))
        })?;

        snapshot.complete(tree)?;
        Ok(snapshot)
    }

    /// Begins the copy of a tree that another machine has described, with the files whose contents are stored here. Returns the keys of
    /// the other files. Each of them needs [`Snapshot::add_file`], and [`Snapshot::complete`] ends the copy.
    pub fn of_stored(records: &Path, tree: &TreeState, contents: &Contents) -> io::Result<(Snapshot, Vec<String>)> {
        let snapshot = Snapshot::empty(records)?;
        let mut missing = Vec::new();
        for (key, object) in &tree.objects {
            if !tree.is_valid_entry(key, object) {
                return Err(io::Error::other(format!("invalid entry '{key}'")));
            }
            if object.kind != ObjectKind::File {
                continue;
            }

            // Another push may remove a content at any time, and a stored one may be damaged. It is then fetched too.
            let copied = contents.open(&object.digest).and_then(|mut stored| {
                snapshot.add_file(key, &object.digest, &mut |copy| io::copy(&mut stored, copy).map(drop))
            });
            if copied.is_err() {
                missing.push(key.clone());
            }
        }
        Ok((snapshot, missing))
    }

    /// Creates a file, has `fill` write it, and verifies its content.
    pub fn add_file(
        &self,
        key: &str,
        digest: &str,
        fill: &mut dyn FnMut(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let path = self.path(key);
        fs::create_dir_all(path.parent().unwrap_or(&self.dir))?;
        fill(&mut File::create(&path)?)?;
        if blake3::Hash::from_bytes(fsx::digest_of(File::open(&path)?)?)
            .to_hex()
            .as_str()
            != digest
        {
            return Err(io::Error::other(format!("{key} changed while being read")));
        }
        Ok(())
    }

    /// To be called when all files of `tree` are there. Adds its directories and links, and sets the modes.
    pub fn complete(&mut self, tree: TreeState) -> io::Result<()> {
        self.tree = tree.clone();
        self.tree.objects.retain(|_, object| object.kind == ObjectKind::File);
        self.update(tree, None)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn path(&self, key: &str) -> PathBuf {
        self.dir.join(path_of(key).to_path_lossy())
    }

    /// Stores the contents that are not stored yet.
    pub fn store(&self, contents: &Contents) -> io::Result<()> {
        let new: Vec<_> = self
            .tree
            .objects
            .iter()
            .filter(|(_, object)| object.kind == ObjectKind::File)
            .filter(|(_, object)| !contents.has(&object.digest, object.size))
            .collect();
        let batch = contents.batch(new.iter().map(|(_, object)| object.size).sum())?;
        for (key, _) in new {
            batch.add(&mut File::open(self.path(key))?)?;
        }
        batch.commit()
    }

    /// Adds and replaces objects, and sets all modes. `contents` has the files that are new to the snapshot.
    pub fn update(&mut self, wanted: TreeState, contents: Option<&Contents>) -> io::Result<()> {
        for (key, object) in &wanted.objects {
            let path = self.path(key);
            let old = self.tree.objects.get(key);
            if old.is_none_or(|old| !old.has_content_of(object)) {
                if old.is_some() {
                    fs::remove_file(&path)?;
                }
                match object.kind {
                    ObjectKind::Dir => fs::create_dir_all(&path)?,
                    ObjectKind::Link => symlink(path_of(&object.target).to_path_lossy(), &path)?,
                    ObjectKind::File => {
                        let mut content = contents.ok_or(io::ErrorKind::NotFound)?.open(&object.digest)?;
                        io::copy(&mut content, &mut File::create_new(&path)?)?;
                    }
                }
            }

            // This process must be able to read and to remove each object.
            match object.kind {
                ObjectKind::Dir => fs::set_permissions(&path, Permissions::from_mode(object.mode | 0o700))?,
                ObjectKind::File => fs::set_permissions(&path, Permissions::from_mode(object.mode | 0o400))?,
                ObjectKind::Link => {}
            }
        }
        self.tree = wanted;
        Ok(())
    }
}
