//! Reads and saves the file system table: `/etc/fstab`, or what the resource file names.

use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use bstr::{BString, ByteSlice};

use super::fstab::Fstab;
use super::time_limit;
use crate::changes::{At, Operation};
use crate::reporting::diff;
use crate::run::FileChange;
use crate::{BytesPath, Query, Run};
use dsau_transfer::fsx::{Backup, FileAttributes};

/// Bytes of the largest table that is read.
const MAX_BYTES: u64 = 1024 * 1024;

pub struct FstabFile {
    path: PathBuf,
    /// The content as it was read. `None` if the file does not exist.
    old: Option<Vec<u8>>,
    /// The table with the changes of this run.
    pub table: Fstab,
}

pub fn path(query: &Query<'_>) -> PathBuf {
    let named = query.resources.get("fstab").filter(|path| path.starts_with(b"/"));
    match named {
        Some(path) => query.paths.at(&path.to_str_lossy()),
        None => query.paths.at("/etc/fstab"),
    }
}

impl FstabFile {
    /// A missing table is empty; a link is followed.
    pub fn read(run: &Run<'_>) -> io::Result<FstabFile> {
        let path = path(&run.query);
        let path = match std::fs::canonicalize(&path) {
            Ok(real) => real,
            Err(error) if error.kind() == io::ErrorKind::NotFound => path,
            Err(error) => return Err(error),
        };
        let files = &run.effects.files;
        let old = match files.place(&path).and_then(|place| files.read(&place)) {
            Ok(None) => None,
            Ok(Some(file)) => {
                let mut content = Vec::new();
                file.take(MAX_BYTES + 1).read_to_end(&mut content)?;
                if content.len() as u64 > MAX_BYTES {
                    let text = "file too large";
                    return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
                }
                Some(content)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let table = Fstab::parse(old.as_deref().unwrap_or_default());
        Ok(FstabFile { path, old, table })
    }

    pub fn shown(&self) -> String {
        self.path.display().to_string()
    }

    /// Saves the table if it changed, atomically and with a time-stamped backup; mode and owner stay.
    pub fn save(&self, run: &mut Run<'_>) -> io::Result<()> {
        let new = self.table.content();
        let old = self.old.as_deref().unwrap_or_default();
        if new == old {
            return Ok(());
        }

        let shown = self.shown();
        if run.query.options.diff {
            let lines = diff::unified(&self.path, old, &new);
            run.effects.report.diff(&lines);
        }

        let place = run.effects.place_with_parents(&self.path)?;
        let meta = run.effects.files.look_at(&place)?;
        // Only root can give the new file the old owner.
        let owner_source = if nix::unistd::geteuid().is_root() { meta } else { None };
        let wanted = FileAttributes {
            mode: meta.map_or(0o644, |meta| meta.mode()),
            uid: owner_source.map(|meta| meta.uid()),
            gid: owner_source.map(|meta| meta.gid()),
            ..FileAttributes::default()
        };

        let keep = self.old.is_some().then(|| Backup {
            made: run.effects.backups_made.clone(),
            stamp: Some(run.query.now.clone()),
            repository: run.query.repository(None),
            ..Backup::beside(&self.path)
        });
        let change = FileChange::step(Operation::write(At::of(&place), &new, &wanted, keep.as_ref())).saying(
            format!("Saving edit changes to file {shown}"),
            format!("edit file {shown}"),
        );
        run.effects.change(change).map(drop)
    }
}

/// The path with its links resolved, as far as it exists and answers.
pub fn real(target: &BString) -> BString {
    let path = as_path(target);
    let real = time_limit::within(time_limit::LOOK, move || std::fs::canonicalize(path));
    match real {
        Some(Ok(real)) => real.into_os_string().into_vec().into(),
        _ => target.clone(),
    }
}

pub fn as_path(name: &BString) -> PathBuf {
    name.as_path().to_path_buf()
}
