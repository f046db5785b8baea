//! Replacing the configuration files of one node in two steps, with a way back.
//!
//! "Stage" writes each new file beside the old one. "Commit" renames it into place, and keeps the old one as the previous version.
//! "Keep" then removes that version, and "roll back" restores it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::protocol::ConfigFile;
use crate::config_files::{ConfigKind, beside};
use dsau_base::sys::{Paths, replace};

/// What an agent has staged and committed for the command it works for.
#[derive(Debug, Default)]
pub(super) struct StagedConfig {
    staged: Vec<PathBuf>,
    committed: Vec<PathBuf>,
    /// The commit is rolled back if the command ends without [`StagedConfig::keep`].
    provisional: bool,
}

/// Waits until the names in a directory are on the disk.
fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

impl StagedConfig {
    /// Writes the files beside those in force.
    pub(super) fn stage(&mut self, paths: &Paths, files: &[ConfigFile]) -> Result<(), String> {
        for file in files {
            let path = file.kind.path(paths);
            let staged = beside(&path, "staged");
            let write = || -> io::Result<()> {
                if let Some(directory) = path.parent() {
                    fs::create_dir_all(directory)?;
                }
                remove(&staged)?;
                replace(&staged, &file.content, file.kind.mode())
            };
            if let Err(error) = write() {
                let _ = remove(&staged);
                self.forget_staged();
                return Err(format!("cannot write {}: {error}", path.display()));
            }
            self.staged.push(path);
        }
        Ok(())
    }

    /// Puts the staged files in force, all or none. If `provisional`, they are rolled back unless [`StagedConfig::keep`] follows.
    pub(super) fn commit(&mut self, provisional: bool) -> Result<(), String> {
        let staged = std::mem::take(&mut self.staged);
        self.keep();
        self.provisional = provisional;
        for (done, path) in staged.iter().enumerate() {
            let new = beside(path, "staged");
            let previous = beside(path, "previous");
            let replace = || -> io::Result<()> {
                remove(&previous)?;
                match fs::hard_link(path, &previous) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
                fs::rename(&new, path)?;
                sync_directory(path)
            };
            if let Err(error) = replace() {
                self.staged = staged[done..].to_vec();
                let rollback_failure = self.roll_back().err().map_or_default(|why| format!("; {why}"));
                return Err(format!("cannot replace {}: {error}{rollback_failure}", path.display()));
            }
            self.committed.push(path.clone());
        }
        Ok(())
    }

    /// Puts what was in force before the commit in force again.
    pub(super) fn roll_back(&mut self) -> Result<(), String> {
        self.forget_staged();
        let mut failed = Vec::new();
        for path in std::mem::take(&mut self.committed).iter().rev() {
            let previous = beside(path, "previous");
            let restored = if previous.exists() {
                fs::rename(&previous, path)
            } else {
                // The file did not exist before the commit.
                remove(path)
            };
            if let Err(error) = restored.and_then(|()| sync_directory(path)) {
                failed.push(format!("cannot restore {}: {error}", path.display()));
            }
        }

        if failed.is_empty() {
            Ok(())
        } else {
            Err(failed.join("; "))
        }
    }

    fn forget_staged(&mut self) {
        for path in self.staged.drain(..) {
            let _ = remove(&beside(&path, "staged"));
        }
    }

    /// Makes the commit final by removing the previous versions.
    pub(super) fn keep(&mut self) {
        for path in self.committed.drain(..) {
            let _ = remove(&beside(&path, "previous"));
        }
    }

    /// Cleans up when the command has ended, and rolls back a provisional commit that it has not kept. The other nodes roll back too; if
    /// they have kept the change, this node catches up with them later. Returns whether there was anything to roll back.
    pub(super) fn finish(&mut self) -> bool {
        let must_roll_back = self.provisional && !self.committed.is_empty();
        // After a failed rollback, the previous versions stay for `recover`.
        if must_roll_back && self.roll_back().is_err() {
            return true;
        }
        self.forget_staged();
        self.keep();
        must_roll_back
    }

    /// Removes the configuration, and all copies of it.
    pub(super) fn erase(paths: &Paths) -> Result<(), String> {
        for kind in ConfigKind::ALL {
            let path = kind.path(paths);
            for path in [beside(&path, "staged"), beside(&path, "previous"), path] {
                remove(&path).map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
            }
        }
        Ok(())
    }

    /// Puts back what a command had not kept when this machine lost its power. The caller holds the lock.
    pub(super) fn recover(paths: &Paths) -> Result<(), String> {
        for kind in ConfigKind::ALL {
            let path = kind.path(paths);
            match fs::rename(beside(&path, "previous"), &path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(format!("cannot restore {}: {error}", path.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(kind: ConfigKind, content: &str) -> ConfigFile {
        ConfigFile {
            kind,
            content: content.into(),
        }
    }

    #[test]
    fn rolled_back_change_leaves_no_trace() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        let applied = ConfigKind::Applied.path(&paths);
        let mut change = StagedConfig::default();
        change.stage(&paths, &[file(ConfigKind::Applied, "one")]).unwrap();
        assert!(!applied.exists());
        change.commit(true).unwrap();
        change.keep();

        let both = [file(ConfigKind::Applied, "two"), file(ConfigKind::Corosync, "new")];
        change.stage(&paths, &both).unwrap();
        change.commit(true).unwrap();
        assert_eq!(fs::read_to_string(&applied).unwrap(), "two");
        change.roll_back().unwrap();
        assert_eq!(fs::read_to_string(&applied).unwrap(), "one");
        assert!(!ConfigKind::Corosync.path(&paths).exists());
        let left = fs::read_dir(applied.parent().unwrap()).unwrap().count();
        assert_eq!(left, 1);
    }

    #[test]
    fn change_that_is_not_kept_goes_back() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        let path = ConfigKind::Applied.path(&paths);
        for (provisional, text, left) in [(false, "one", "one"), (true, "two", "one")] {
            let mut change = StagedConfig::default();
            change.stage(&paths, &[file(ConfigKind::Applied, text)]).unwrap();
            change.commit(provisional).unwrap();
            change.finish();
            assert_eq!(fs::read_to_string(&path).unwrap(), left);
        }

        // A power cut: nobody could finish. Until then others hear of what was in force.
        let mut change = StagedConfig::default();
        change.stage(&paths, &[file(ConfigKind::Applied, "three")]).unwrap();
        change.commit(true).unwrap();
        assert_eq!(ConfigKind::Applied.read(&paths).unwrap(), b"one");
        std::mem::forget(change);
        StagedConfig::recover(&paths).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "one");
    }

    #[test]
    fn file_that_cannot_be_staged_stages_none() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        fs::write(root.path().join("etc"), "").unwrap();
        let error = StagedConfig::default()
            .stage(&paths, &[file(ConfigKind::AuthKey, "k")])
            .unwrap_err();
        assert!(error.starts_with("cannot write "), "{error}");
    }
}
