//! A copy of the output of a job, which only root can read. It is removed when the client has printed all of that output.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use dsau_base::sys::Paths;

/// The number of transcripts that are kept.
const MAX_KEPT: usize = 20;
/// The most bytes of one.
const MAX_SIZE: usize = 64 << 20;

pub struct Transcript {
    path: PathBuf,
    file: File,
    size: usize,
}

impl Transcript {
    pub fn create(paths: &Paths) -> io::Result<Transcript> {
        let dir = paths.work().join("calls");
        // Only the last directory is created, because a machine without the one above is no master.
        match DirBuilder::new().mode(0o700).create(&dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }

        // The names begin with the time, so they sort by age.
        let mut earlier: Vec<_> = fs::read_dir(&dir)?.flatten().map(|entry| entry.path()).collect();
        earlier.sort();
        for old in earlier.iter().rev().skip(MAX_KEPT - 1) {
            let _ = fs::remove_file(old);
        }

        let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
        let path = dir.join(format!("{time}.{}", std::process::id()));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        Ok(Transcript { path, file, size: 0 })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A full disk must not stop the job, so errors are ignored.
    pub fn add(&mut self, output: &[u8]) {
        self.size += output.len();
        if self.size <= MAX_SIZE {
            let _ = self.file.write_all(output);
        }
    }

    pub fn remove(self) {
        let _ = fs::remove_file(self.path);
    }
}
