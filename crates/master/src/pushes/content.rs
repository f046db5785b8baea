//! The contents of files by digest, each kept once. A content that a power cut has damaged counts as missing.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bstr::{BStr, ByteSlice};

use dsau_transfer::fsx::{self, Dir, StagedFile, Wanted};

/// Larger files are named in the log, but their contents are not kept.
const MAX_FILE: u64 = 64 << 20;

pub(super) struct Contents(PathBuf);

impl Contents {
    pub fn at(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let _ = fsx::sweep(&Dir::open(dir)?);
        Ok(Contents(dir.to_path_buf()))
    }

    /// Keeps the content of a file of the tree.
    pub fn add(&self, tree: &Dir, path: &BStr, digest: &str) -> io::Result<()> {
        if self.0.join(digest).exists() {
            return Ok(());
        }
        let (from, name) = tree.parent_of(path)?;
        let file = from.read(name)?;
        if file.metadata()?.len() > MAX_FILE {
            return Ok(());
        }
        let dir = Dir::open(&self.0)?;
        let mut staged = StagedFile::new(&dir)?;
        staged.fill(&mut file.take(MAX_FILE + 1))?;
        let temp = staged.stage(digest.as_bytes().as_bstr(), &Wanted::default())?;
        dir.rename(temp.as_bstr(), &dir, digest.as_bytes().as_bstr())
    }

    /// Opens a content that is whole.
    pub fn open(&self, digest: &str) -> io::Result<File> {
        let open = || File::open(self.0.join(digest));
        let found = fsx::digest_of(open()?)?;
        if blake3::Hash::from_bytes(found).to_hex().as_str() != digest {
            let _ = fs::remove_file(self.0.join(digest));
            return Err(io::ErrorKind::NotFound.into());
        }
        open()
    }

    /// The content for a diff; `None` if it is missing or too long.
    pub fn text(&self, digest: &str, limit: u64) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        self.open(digest).ok()?.take(limit + 1).read_to_end(&mut text).ok()?;
        (text.len() as u64 <= limit).then_some(text)
    }

    pub fn size(&self) -> u64 {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    }

    /// Removes contents that nothing refers to.
    pub fn keep_only(&self, digests: &HashSet<String>) {
        for file in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            if file.file_name().to_str().is_none_or(|name| !digests.contains(name)) {
                let _ = fs::remove_file(file.path());
            }
        }
    }
}
