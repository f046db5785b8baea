//! Backups of the files that the wizard overwrites, and their rollback.
//!
//! The newest backup is at the top of the directory, earlier ones are in `v_<timestamp>`. `backup.list` has the original
//! path of each file. The file `unfinished` exists while a run changes files; the next run restores them if it finds it.

use std::fs;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use dsau_base::sys;

/// The list of files in a backup.
const LIST: &str = "backup.list";
/// Marks a run that has not finished.
const UNFINISHED: &str = "unfinished";
/// The suffix of the copy that holds what the run has written to a file.
const WRITTEN: &str = ".written";
/// Suffix for an edited version of a file that a rollback had to replace.
const EDITED: &str = ".edited";
/// The first line of the list.
const HEADER: &str = "# csync_wizard backup 1: name, mode (absent: there was no file), path";

/// A line of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BackupEntry {
    name: String,
    /// `None`: the file did not exist.
    mode: Option<u32>,
    path: PathBuf,
}

/// A file in a backup with its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedFile {
    /// The name in the backup.
    pub name: String,
    /// The original path.
    pub path: PathBuf,
    /// Mode and content; `None`: the file did not exist.
    pub content: Option<(u32, Vec<u8>)>,
}

impl SavedFile {
    /// Restores the file, or removes it if it did not exist.
    pub fn put_back(&self) -> io::Result<()> {
        let restored = match &self.content {
            Some((mode, bytes)) => self.write(*mode, bytes),
            None => match fs::remove_file(&self.path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
                other => other,
            },
        };
        restored.map_err(|e| with_path(&self.path, &e))
    }

    fn write(&self, mode: u32, bytes: &[u8]) -> io::Result<()> {
        if let Some(parent) = self.path.parent() {
            fs::create_dir_all(parent)?;
        }
        sys::replace(&self.path, bytes, mode)?;
        // `replace` keeps the mode of an existing file.
        fs::set_permissions(&self.path, fs::Permissions::from_mode(mode))
    }
}

/// The backup directory.
#[derive(Clone, Debug)]
pub struct Backups {
    dir: PathBuf,
}

impl Backups {
    /// The directory need not exist.
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Backups { dir: dir.into() }
    }

    /// Saves files (name in the backup, path) and marks the run as unfinished. After an error no file may be changed.
    pub fn begin(&self, files: &[(String, PathBuf)]) -> io::Result<()> {
        private_dir(&self.dir)?;
        self.set_aside()?;
        let mut list = format!("{HEADER}\n").into_bytes();
        for (name, path) in files {
            let mode = match fs::read(path) {
                Ok(bytes) => {
                    sys::replace(&self.dir.join(name), &bytes, 0o600)?;
                    format!("{:o}", fs::metadata(path)?.mode() & 0o7777)
                }
                Err(e) if e.kind() == io::ErrorKind::NotFound => "absent".to_string(),
                Err(e) => return Err(with_path(path, &e)),
            };
            list.extend_from_slice(format!("{name}\t{mode}\t").as_bytes());
            list.extend_from_slice(path.as_os_str().as_bytes());
            list.push(b'\n');
        }
        sys::replace(&self.dir.join(LIST), &list, 0o600)?;
        sys::replace(&self.dir.join(UNFINISHED), b"", 0o600)
    }

    /// Marks the run as finished.
    pub fn finish(&self) -> io::Result<()> {
        match fs::remove_file(self.dir.join(UNFINISHED)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Whether a run has begun and not finished: it is in progress, or was interrupted.
    pub fn unfinished(&self) -> bool {
        self.dir.join(UNFINISHED).exists()
    }

    /// Notes what the run is about to write, so that a rollback can tell it from later edits.
    pub fn note_written(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        if !self.unfinished() {
            return Ok(());
        }
        match list(&self.dir)?.into_iter().find(|entry| entry.path == path) {
            Some(entry) => sys::replace(&self.dir.join(entry.name + WRITTEN), bytes, 0o600),
            None => Ok(()),
        }
    }

    /// What the newest run wrote to the file of this name.
    pub fn written(&self, name: &str) -> Option<Vec<u8>> {
        fs::read(self.dir.join(format!("{name}{WRITTEN}"))).ok()
    }

    /// Keeps a copy of an edited file that is about to be replaced, and returns the path of the copy.
    pub fn keep_edited(&self, name: &str, bytes: &[u8]) -> io::Result<PathBuf> {
        let path = self.dir.join(format!("{name}{EDITED}"));
        sys::replace(&path, bytes, 0o600)?;
        Ok(path)
    }

    /// The names of all backups, the newest first. The newest one has no name; the others are named after their directories.
    pub fn versions(&self) -> io::Result<Vec<Option<String>>> {
        let mut found = Vec::new();
        let entries = match fs::read_dir(&self.dir) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(found),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string()
                && is_version(&name)
                && entry.path().join(LIST).exists()
            {
                found.push(Some(name));
            }
        }

        found.sort_by(|a, b| b.cmp(a));
        if self.dir.join(LIST).exists() {
            found.insert(0, None);
        }
        Ok(found)
    }

    /// The time of a backup; `None`: the newest.
    pub fn created(&self, version: Option<&str>) -> io::Result<std::time::SystemTime> {
        fs::metadata(self.dir_of(version).join(LIST))?.modified()
    }

    /// The files of a backup; `None`: the newest.
    pub fn read(&self, version: Option<&str>) -> io::Result<Vec<SavedFile>> {
        let dir = self.dir_of(version);
        let mut saved = Vec::new();
        for BackupEntry { name, mode, path } in list(&dir)? {
            let copy = dir.join(&name);
            let content = match mode {
                Some(mode) => Some((mode, fs::read(&copy).map_err(|e| with_path(&copy, &e))?)),
                None => None,
            };
            saved.push(SavedFile { name, path, content });
        }
        Ok(saved)
    }

    fn dir_of(&self, version: Option<&str>) -> PathBuf {
        match version {
            Some(version) => self.dir.join(version),
            None => self.dir.clone(),
        }
    }

    /// Moves the newest backup into a directory named after its time.
    fn set_aside(&self) -> io::Result<()> {
        let modified = match fs::metadata(self.dir.join(LIST)) {
            Ok(meta) => meta.mtime(),
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(e),
        };
        let stamp = jiff::Timestamp::from_second(modified).map_err(io::Error::other)?;
        let stamp = stamp
            .to_zoned_datetime(jiff::tz::TimeZone::system())
            .strftime("v_%Y%m%d%H%M%S")
            .to_string();
        let old = self.unused_dir(&stamp);
        private_dir(&old)?;

        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            // The list moves last, because it makes a directory a backup.
            if entry.file_type()?.is_file() && entry.file_name() != LIST {
                fs::rename(entry.path(), old.join(entry.file_name()))?;
            }
        }
        fs::rename(self.dir.join(LIST), old.join(LIST))
    }

    /// The first of the directories `STAMP`, `STAMP_2`, `STAMP_3` ... that holds no backup.
    fn unused_dir(&self, stamp: &str) -> PathBuf {
        let plain = self.dir.join(stamp);
        let numbered = (2..).map(|n| self.dir.join(format!("{stamp}_{n}")));
        std::iter::once(plain.clone())
            .chain(numbered)
            // A directory without a list is left from an interrupted move, which continues there.
            .find(|path| !path.join(LIST).exists())
            .unwrap_or(plain)
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Parses the [`LIST`] of the backup in `dir`.
fn list(dir: &Path) -> io::Result<Vec<BackupEntry>> {
    let bytes = fs::read(dir.join(LIST))?;
    let bad = || io::Error::new(io::ErrorKind::InvalidData, "backup.list is damaged");
    let mut entries = Vec::new();
    for line in bytes.split(|b| *b == b'\n').skip(1).filter(|line| !line.is_empty()) {
        let mut parts = line.splitn(3, |b| *b == b'\t');
        let (Some(name), Some(mode), Some(path)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(bad());
        };
        let text = |part: &[u8]| String::from_utf8(part.to_vec()).map_err(|_| bad());
        entries.push(BackupEntry {
            name: text(name)?,
            mode: match text(mode)?.as_str() {
                "absent" => None,
                octal => Some(u32::from_str_radix(octal, 8).map_err(|_| bad())?),
            },
            path: std::ffi::OsString::from_vec(path.to_vec()).into(),
        });
    }
    Ok(entries)
}

/// Whether this is the name of an earlier backup.
pub fn is_version(name: &str) -> bool {
    name.strip_prefix("v_")
        .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_digit() || b == b'_'))
}

/// Creates a directory with mode 0700, and its parents.
pub fn private_dir(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_backups_move_to_dated_directories() {
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join("cf.main");
        let backups = Backups::at(top.path().join("backups"));
        for content in ["one", "two", "three"] {
            fs::write(&file, content).unwrap();
            backups.begin(&[("cf.main".to_string(), file.clone())]).unwrap();
            backups.finish().unwrap();
        }
        assert_eq!(fs::read_to_string(backups.dir().join("cf.main")).unwrap(), "three");

        let mut old: Vec<String> = fs::read_dir(backups.dir())
            .unwrap()
            .map(|e| e.unwrap())
            .filter(|e| e.file_type().unwrap().is_dir())
            .map(|e| {
                assert!(e.file_name().to_string_lossy().starts_with("v_2"));
                fs::read_to_string(e.path().join("cf.main")).unwrap()
            })
            .collect();
        old.sort();
        assert_eq!(old, ["one", "two"]);

        let versions = backups.versions().unwrap();
        let content = |version: &Option<String>| {
            let saved = backups.read(version.as_deref()).unwrap();
            saved[0].content.clone().unwrap().1
        };
        let contents: Vec<Vec<u8>> = versions.iter().map(content).collect();
        assert_eq!(contents, [b"three".to_vec(), b"two".to_vec(), b"one".to_vec()]);
    }

    #[test]
    fn saved_files_go_back_with_their_modes() {
        let top = tempfile::tempdir().unwrap();
        let there = top.path().join("a b");
        let fresh = top.path().join("fresh");
        sys::replace(&there, b"old", 0o640).unwrap();
        let backups = Backups::at(top.path().join("backups"));
        backups
            .begin(&[
                ("there".to_string(), there.clone()),
                ("fresh".to_string(), fresh.clone()),
            ])
            .unwrap();
        fs::remove_file(&there).unwrap();
        fs::write(&there, "half").unwrap();
        fs::write(&fresh, "new").unwrap();
        assert!(backups.unfinished());

        for _ in 0..2 {
            for saved in backups.read(None).unwrap() {
                saved.put_back().unwrap();
            }
            assert!(backups.unfinished(), "until somebody says that all is done");
            assert_eq!(fs::read(&there).unwrap(), b"old");
            assert_eq!(fs::metadata(&there).unwrap().mode() & 0o777, 0o640);
            assert!(!fresh.exists());
        }
        backups.finish().unwrap();
        assert!(!backups.unfinished());
    }

    #[test]
    fn damaged_list_keeps_the_run_unfinished() {
        let top = tempfile::tempdir().unwrap();
        let backups = Backups::at(top.path().join("backups"));
        backups.begin(&[]).unwrap();
        fs::write(backups.dir().join(LIST), "#\nrubbish\n").unwrap();
        assert!(backups.read(None).is_err());
        assert!(backups.unfinished());
    }
}
