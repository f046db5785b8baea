//! State files: a first line `dsau-state 1 BLAKE3`, then JSON.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::ByteSlice;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::durability::{self, Durability, MAX_BYTES};
use super::files::{DamagedFile, durability_of, note_damage};
use crate::fsx::Dir;
use dsau_base::diag::plain;
use dsau_base::sys::lock;

const MAGIC: &str = "dsau-state 1 ";

/// A directory of state files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    dir: PathBuf,
    reads_only: bool,
}

/// The first line of a state file. It has the checksum, and so changes whenever the content does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version([u8; MAGIC.len() + 64]);

impl Version {
    fn of(mut file: impl io::Read) -> Option<Version> {
        let mut version = Version([0; MAGIC.len() + 64]);
        file.read_exact(&mut version.0).ok()?;
        Some(version)
    }
}

impl Store {
    /// Opens a directory; a missing one is created with mode 0700.
    pub fn open(dir: &Path) -> io::Result<Store> {
        if !dir.is_dir() {
            fs::create_dir_all(dir)?;
            fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
        }
        Ok(Store {
            dir: dir.to_path_buf(),
            reads_only: false,
        })
    }

    /// Opens a directory read-only: writing is an error.
    pub fn reading(dir: &Path) -> Store {
        Store {
            dir: dir.to_path_buf(),
            reads_only: true,
        }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Reads a file; a missing one gives the default. So does a damaged one, which is renamed and noted for the report.
    pub fn read<T: DeserializeOwned + Default>(&self, name: &str) -> io::Result<(T, Option<DamagedFile>)> {
        let Some(bytes) = durability::read(&self.dir.join(name))? else {
            return Ok((T::default(), None));
        };
        match decode(&bytes) {
            Ok(value) => Ok((value, None)),
            Err(why) => Ok((T::default(), Some(self.set_aside(name, why)?))),
        }
    }

    fn set_aside(&self, name: &str, why: String) -> io::Result<DamagedFile> {
        let file = self.dir.join(name);
        let aside = self.dir.join(format!("{name}.damaged"));
        let set_aside = if self.reads_only {
            None
        } else {
            fs::rename(&file, &aside).map(|()| Some(aside))?
        };
        let damage = DamagedFile { file, set_aside, why };
        note_damage(damage.clone());
        Ok(damage)
    }

    /// Renames a file that [`Store::load`] has found damaged, unless somebody has replaced it since. It must have a wrong checksum: one
    /// with an unknown format may be that of a later version.
    pub fn rename_damaged(damage: &mut DamagedFile) -> io::Result<()> {
        let (Some(dir), Some(name)) = (
            damage.file.parent(),
            damage.file.file_name().and_then(|name| name.to_str()),
        ) else {
            return Ok(());
        };
        let _lock = Store::open(dir)?.lock(name)?;
        if durability::read(&damage.file)?.is_some_and(|bytes| checked_body(&bytes).is_err()) {
            let aside = dir.join(format!("{name}.damaged"));
            fs::rename(&damage.file, &aside)?;
            damage.set_aside = Some(aside);
        }
        Ok(())
    }

    /// Reads a file without a store. A missing one gives the default, and so does a damaged one, which is noted for the report.
    pub fn load<T: DeserializeOwned + Default>(path: &Path) -> T {
        Store::load_or(path, T::default)
    }

    /// As [`Store::load`], with another value for a damaged file.
    pub fn load_or<T: DeserializeOwned + Default>(path: &Path, if_damaged: impl FnOnce() -> T) -> T {
        let why = match durability::read(path) {
            Ok(None) => return T::default(),
            Ok(Some(bytes)) => match decode(&bytes) {
                Ok(value) => return value,
                Err(why) => why,
            },
            // An ordinary user cannot read the state of root, and runs without it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return if_damaged(),
            Err(error) => format!("it cannot be read: {}", plain(&error.to_string())),
        };
        note_damage(DamagedFile {
            file: path.into(),
            set_aside: None,
            why,
        });
        if_damaged()
    }

    /// Reads a file without a store: a damaged one is an error and stays in place. `None` if it is missing.
    pub fn peek<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
        let Some(bytes) = durability::read(path)? else {
            return Ok(None);
        };
        let damaged = |why| io::Error::new(io::ErrorKind::InvalidData, format!("it is damaged: {why}"));
        decode(&bytes).map(Some).map_err(damaged)
    }

    /// Reads, changes and replaces a file under a lock, as durably as `files` says.
    pub fn update<T: Serialize + DeserializeOwned + Default>(
        &self,
        name: &str,
        change: impl FnOnce(&mut T),
    ) -> io::Result<()> {
        self.update_as(name, durability_of(&self.dir.join(name)), change)
    }

    /// As [`Store::update`], with this durability.
    pub fn update_as<T: Serialize + DeserializeOwned + Default>(
        &self,
        name: &str,
        durability: Durability,
        change: impl FnOnce(&mut T),
    ) -> io::Result<()> {
        let (dir, _lock) = self.lock(name)?;
        let (mut value, _) = self.read::<T>(name)?;
        change(&mut value);
        self.write(&dir, name, &encode(&value)?, durability)
    }

    /// Replaces a file without decoding its old content. One with a wrong checksum is renamed first.
    pub fn put<T: Serialize>(&self, name: &str, value: &T) -> io::Result<()> {
        let (dir, _lock) = self.lock(name)?;
        if let Some(why) = durability::read(&self.dir.join(name))?.and_then(|old| checked_body(&old).err()) {
            self.set_aside(name, why)?;
        }
        self.write(&dir, name, &encode(value)?, Durability::Synced)
    }

    /// The [`Version`] of a file; `None` if it cannot be read. An unsynced version is not looked at, so this is only for files that are
    /// always written with a sync.
    pub fn version(&self, name: &str) -> Option<Version> {
        Version::of(File::open(self.dir.join(name)).ok()?)
    }

    /// Replaces a file without decoding it, if [`Store::version`] still gives `version`. Returns the new version, or `None` if the file
    /// has changed meanwhile.
    pub fn put_over<T: Serialize>(&self, name: &str, version: Version, value: &T) -> io::Result<Option<Version>> {
        let (dir, _lock) = self.lock(name)?;
        if self.version(name) != Some(version) {
            return Ok(None);
        }
        let bytes = encode(value)?;
        self.write(&dir, name, &bytes, Durability::Synced)?;
        Ok(Version::of(bytes.as_slice()))
    }

    /// Writes a new version of a file. The caller holds its lock, which has given it `dir`.
    pub(super) fn write(&self, dir: &Dir, name: &str, content: &[u8], durability: Durability) -> io::Result<()> {
        self.may_write()?;
        durability::write(dir, &self.dir, name, content, durability)
    }

    /// Removes a file if it exists.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        self.may_write()?;
        durability::remove(&self.dir.join(name))
    }

    /// Syncs the files that have never been synced. If there are none, it syncs the one that has waited longest, provided that this
    /// is more than `max_age`. Each costs one sync.
    pub fn checkpoint(&self, max_age: Duration) -> io::Result<()> {
        for name in durability::due(&self.dir, max_age)? {
            let (dir, _lock) = self.lock(&name)?;
            durability::sync(&dir, &self.dir, &name)?;
        }
        Ok(())
    }

    /// The directory, and the lock of a file in it.
    pub fn lock(&self, name: &str) -> io::Result<(Dir, File)> {
        self.may_write()?;
        let dir = Dir::open(&self.dir)?;
        let lock = dir.open_or_create(format!("{name}.lock").as_bytes().as_bstr(), 0o600)?;
        lock::exclusive(&lock)?;
        Ok((dir, lock))
    }

    pub(super) fn may_write(&self) -> io::Result<()> {
        if self.reads_only {
            Err(io::Error::new(
                io::ErrorKind::ReadOnlyFilesystem,
                "the state is read-only",
            ))
        } else {
            Ok(())
        }
    }
}

pub(super) fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    // The body can take megabytes. To avoid a copy, it is written behind a first line with a dummy checksum, which is then replaced.
    let mut bytes = with_checksum(MAGIC, b"");
    let body_start = bytes.len();
    serde_json::to_writer(&mut bytes, value).map_err(io::Error::other)?;
    let checksum = blake3::hash(&bytes[body_start..]).to_hex();
    bytes[MAGIC.len()..body_start - 1].copy_from_slice(checksum.as_bytes());
    Ok(bytes)
}

pub(super) fn with_checksum(magic: &str, body: &[u8]) -> Vec<u8> {
    [format!("{magic}{}\n", blake3::hash(body).to_hex()).as_bytes(), body].concat()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    // UTF-8 is checked for the whole body, which is much faster than for each string.
    let body = str::from_utf8(checked_body(bytes)?).map_err(|error| error.to_string())?;
    serde_json::from_str(body).map_err(|error| error.to_string())
}

/// What follows the first line, if its checksum is right.
fn checked_body(bytes: &[u8]) -> Result<&[u8], String> {
    if bytes.len() as u64 > MAX_BYTES {
        return Err("it is too large".into());
    }
    let (head, body) = bytes.split_once_str("\n").ok_or("it has no header")?;
    let sum = head.strip_prefix(MAGIC.as_bytes()).ok_or("it has an invalid header")?;
    if sum != blake3::hash(body).to_hex().as_bytes() {
        return Err("its checksum is wrong".into());
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_round_trip() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(&top.path().join("state")).unwrap();
        for wanted in [vec![1], vec![1, 2]] {
            let next = wanted.len() as u32;
            store.update("list", |list: &mut Vec<u32>| list.push(next)).unwrap();
            assert_eq!(store.read::<Vec<u32>>("list").unwrap(), (wanted, None));
        }
        let mode = fs::metadata(store.dir()).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }

    #[test]
    fn damaged_file_is_renamed_and_reported() {
        let top = tempfile::tempdir().unwrap();
        let store = Store::open(top.path()).unwrap();
        store.update("list", |list: &mut Vec<u32>| list.push(1)).unwrap();
        let path = top.path().join("list");
        let good = fs::read(&path).unwrap();
        for damaged in [good[..good.len() - 1].to_vec(), b"junk".to_vec(), Vec::new()] {
            fs::write(&path, &damaged).unwrap();
            let told = Store::peek::<Vec<u32>>(&path).unwrap_err();
            assert_eq!(told.kind(), io::ErrorKind::InvalidData);
            let (list, damage) = store.read::<Vec<u32>>("list").unwrap();
            assert!(list.is_empty());
            let damage = damage.unwrap();
            assert_eq!(fs::read(damage.set_aside.unwrap()).unwrap(), damaged);
            assert!(!path.exists());
        }
    }

    #[test]
    fn read_only_store_leaves_damaged_files() {
        let top = tempfile::tempdir().unwrap();
        fs::write(top.path().join("list"), "junk").unwrap();
        let store = Store::reading(top.path());
        let (list, damage) = store.read::<Vec<u32>>("list").unwrap();
        assert!(list.is_empty());
        assert!(damage.unwrap().to_string().ends_with("(it has no header)"));
        assert!(store.update("list", |list: &mut Vec<u32>| list.push(1)).is_err());
        assert!(store.remove("list").is_err());
        assert_eq!(fs::read(top.path().join("list")).unwrap(), b"junk");
        assert_eq!(fs::read_dir(top.path()).unwrap().count(), 1);
    }
}
