//! Writes members below a directory. Nothing is compared, recorded or reported, and what exists already is left as it is.

use std::io;
use std::path::Path;

use bstr::ByteSlice;

use crate::changes::Owner;
use dsau_transfer::fsx::{
    self, ContentReader, Dir, Entry, FileAttributes, FileList, Kind, RefetchWhole, Source, SourceError, StagedFile,
    Sync,
};

/// Where members go.
pub struct Target<'t> {
    pub top: &'t Dir,
    pub owner: Owner,
    pub sync: Sync,
}

impl Target<'_> {
    /// The paths of `entries` are below `from` at the source. Parents come before their children.
    pub fn unpack(&self, source: &mut dyn Source, from: &Path, entries: &[Entry]) -> Result<(), SourceError> {
        self.unpack_over(source, from, entries, &[])
    }

    /// As [`Target::unpack`]. Of a large file, only the parts are fetched that it lacks in the `earlier` directories.
    pub fn unpack_over(
        &self,
        source: &mut dyn Source,
        from: &Path,
        entries: &[Entry],
        earlier: &[Dir],
    ) -> Result<(), SourceError> {
        let mut files = Vec::new();
        for entry in entries.iter().filter(|entry| !entry.path.is_empty()) {
            if self.prepare(entry).map_err(|error| failure(entry, &error))? {
                files.push(entry);
            }
        }
        if files.is_empty() {
            return Ok(());
        }

        // An error of the source keeps its kind, so that a lost connection can be told from a full disk.
        let mut first_error = None;
        let is_vouched = source.vouches();
        let entry_at = |number: usize| files[number].as_ref();
        let mut basis = |number: usize| {
            let open = |dir: &Dir| {
                let (parent, name) = dir.parent_of(files[number].path.as_bstr())?;
                parent.read(name)
            };
            Vec::from_iter(earlier.iter().find_map(|dir| open(dir).ok()))
        };
        let wanted = FileList::new(files.len(), &entry_at);
        let fetched = source.fetch_over(from, wanted, &mut basis, &mut |entry, content| {
            let error = match content.map(|reader| self.write(entry, reader, is_vouched)) {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) if RefetchWhole::is(&error) => return Ok(()),
                Ok(Err(error)) if dsau_transfer::sync::is_disconnect(&error) => return Err(error),
                Ok(Err(error)) => failure(entry, &error),
                Err(error) => failure(entry, &io::Error::other(error.to_string())),
            };
            first_error.get_or_insert(error);
            Ok(())
        });
        fetched.and(first_error.map_or(Ok(()), |error| Err(error.into())))
    }

    /// Makes a directory or a link. Returns whether the entry is a file that has to be fetched.
    pub(super) fn prepare(&self, entry: &Entry) -> io::Result<bool> {
        let (dir, name) = self.top.parent_of(entry.path.as_bstr())?;
        if dir.look(name)?.is_some() {
            return Ok(false);
        }
        match entry.kind {
            Kind::File => return Ok(true),
            Kind::Dir => {
                fsx::make_dir(&dir, name, entry.mode)?;
                dir.dir(name)?.as_object()?.chown(self.owner.uid, self.owner.gid)?;
            }
            _ => dir.symlink(entry.target.as_bstr(), name)?,
        }
        Ok(false)
    }

    fn write(&self, entry: &Entry, reader: &mut dyn ContentReader, is_vouched: bool) -> io::Result<()> {
        let (dir, name) = self.top.parent_of(entry.path.as_bstr())?;
        let mut staged = StagedFile::new(&dir)?;
        if is_vouched {
            staged = staged.vouched();
        }
        staged.fill_verified(reader)?;

        let attributes = FileAttributes {
            mode: entry.mode,
            uid: self.owner.uid,
            gid: self.owner.gid,
            times: Some((entry.mtime, entry.mtime)),
            digest: if is_vouched { None } else { entry.digest },
            ..FileAttributes::default()
        };
        staged.install(name, &attributes, self.sync)
    }
}

pub(super) fn failure(entry: &Entry, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot install {}: {error}", entry.path))
}
