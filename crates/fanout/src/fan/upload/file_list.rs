//! The files to be copied, with the digest of each.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};
use nix::unistd::Whence;

use crate::fan::spool::Spool;
use dsau_base::digest::Sha256;
use dsau_base::sys::at::{self, Dir, Meta};
use dsau_base::text::error_text;

/// The size of the read buffer, in bytes.
pub(super) const BUFFER: usize = 128 * 1024;

/// The deepest directory that is copied, counted from the source.
const MAX_DEPTH: usize = 256;

/// Files from this size on, in bytes, are sent outside the archive, so that a later copy can resume them.
const LARGE_SIZE: u64 = 16 << 20;

/// Files with holes are sent outside the archive from this size on, in bytes.
const SPARSE_SIZE: u64 = 128 << 10;

/// How many files may be sent outside the archive: each stays open during the whole copy.
const MAX_LARGE_FILES: usize = 64;

/// The most ranges of data in a file with holes.
const MAX_PIECES: usize = 256;

/// Sources and everything below them.
#[derive(Debug, Default)]
pub struct FileList {
    pub(super) entries: Vec<FileEntry>,
    pub(super) sources: Vec<FileSource>,
    /// The paths of what could not be read, or is not copied.
    pub(super) left_out: Vec<BString>,
    troubles: Vec<String>,
    notes: Vec<String>,
    large_files: usize,
}

/// A source from the command line.
#[derive(Debug)]
pub(super) struct FileSource {
    /// Its name on the hosts.
    pub name: BString,
    /// The directory it is in.
    dir: Dir,
    /// Its name in `dir`.
    local_name: BString,
}

/// A file, directory, link or pipe.
#[derive(Debug)]
pub(super) struct FileEntry {
    /// Relative to the target.
    pub path: BString,
    pub kind: FileKind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Nanoseconds since the epoch.
    pub mtime: i128,
    pub size: u64,
    /// SHA-256 of a file, else zeros.
    pub digest: [u8; 32],
    /// The index of its source in [`FileList::sources`].
    source: usize,
}

#[derive(Debug)]
pub(super) enum FileKind {
    File,
    /// A file that is sent outside the archive: kept open, with the ranges (offset, size) between its holes.
    Large(Arc<Spool>, Vec<(u64, u64)>),
    Dir,
    Link(BString),
    Fifo,
}

impl FileEntry {
    pub fn is_file(&self) -> bool {
        matches!(self.kind, FileKind::File | FileKind::Large(..))
    }

    /// Its time in an archive: whole seconds since the epoch, and not before that.
    pub fn seconds(&self) -> u64 {
        u64::try_from(self.mtime.div_euclid(1_000_000_000)).unwrap_or(0)
    }

    /// The path of its directory; empty for a source.
    pub fn parent(&self) -> &BStr {
        parent(self.path.as_bstr())
    }
}

pub(super) fn parent(path: &BStr) -> &BStr {
    match path.rfind_byte(b'/') {
        Some(at) => path[..at].as_bstr(),
        None => b"".as_bstr(),
    }
}

impl FileList {
    pub fn new() -> Self {
        FileList::default()
    }

    /// What could not be read, a sentence each.
    pub fn troubles(&self) -> &[String] {
        &self.troubles
    }

    /// Sockets and devices below a source, which are left out: a sentence each.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// The number of sources.
    pub fn count(&self) -> usize {
        self.sources.len()
    }

    /// Adds a file, or with `recursive` a directory and everything below it, under `name` or its own one. Follows a link
    /// that is a source; copies links below it as links. Failures go to [`FileList::troubles`].
    pub fn add(&mut self, path: &Path, name: Option<&BStr>, recursive: bool) {
        let shown = path.display().to_string();
        if let Err(why) = self.source(path, name, recursive, &shown) {
            self.troubles.push(format!("{shown}: {why}"));
        }
    }

    fn source(&mut self, path: &Path, name: Option<&BStr>, recursive: bool, shown: &str) -> Result<(), String> {
        let real = std::fs::canonicalize(path).map_err(|e| error_text(&e))?;
        // A link keeps its own name; `.` gets the name of the directory.
        let default_name = path
            .file_name()
            .or(real.file_name())
            .map(|name| name.as_bytes().as_bstr());
        let (Some(name), Some(parent), Some(local_name)) = (name.or(default_name), real.parent(), real.file_name())
        else {
            return Err("the root directory cannot be copied as a whole".into());
        };
        if self.sources.iter().any(|source| source.name == name) {
            return Err(format!("more than one source is named {name}"));
        }

        let local_name = local_name.as_bytes().as_bstr();
        let dir = Dir::open(parent).map_err(|e| error_text(&e))?;
        let meta = dir.meta(local_name).map_err(|e| error_text(&e))?;
        if meta.is_dir() && !recursive {
            return Err("a directory, not copied without -r".into());
        }

        let parent_dir = dir.try_clone().map_err(|e| error_text(&e))?;
        self.sources.push(FileSource {
            name: name.to_owned(),
            dir,
            local_name: local_name.to_owned(),
        });

        let before = self.entries.len();
        self.visit(&parent_dir, local_name, name, shown, &meta, 0);
        if self.entries.len() == before {
            self.sources.pop();
            // The source has yielded no entry. The user has named it, so leaving it out is a failure and not just a note.
            self.troubles.append(&mut self.notes);
        }
        Ok(())
    }

    fn trouble(&mut self, path: &BStr, shown: &str, why: &str) {
        self.left_out.push(path.to_owned());
        self.troubles.push(format!("{shown}: {why}"));
    }

    /// Adds `local_name` in `dir`, and everything below it. `path` is its path relative to the target, and `shown` its path in messages.
    fn visit(&mut self, dir: &Dir, local_name: &BStr, path: &BStr, shown: &str, meta: &Meta, depth: usize) {
        if meta.is_dir() {
            return self.directory(dir, local_name, path, shown, meta, depth);
        }

        let result = if meta.is_file() {
            self.file(dir, local_name, path)
        } else if meta.is_link() {
            dir.read_link(local_name)
                .map(|to| self.push_entry(path, FileKind::Link(to), meta, [0; 32]))
        } else if meta.is_fifo() {
            self.push_entry(path, FileKind::Fifo, meta, [0; 32]);
            Ok(())
        } else {
            self.left_out.push(path.to_owned());
            self.notes.push(format!("{shown}: a socket or device, not copied"));
            Ok(())
        };
        if let Err(error) = result {
            self.trouble(path, shown, &error_text(&error));
        }
    }

    fn directory(&mut self, dir: &Dir, local_name: &BStr, path: &BStr, shown: &str, meta: &Meta, depth: usize) {
        if depth >= MAX_DEPTH {
            return self.trouble(path, shown, &format!("more than {MAX_DEPTH} levels of directories"));
        }

        let opened = dir
            .dir(local_name)
            .and_then(|dir| dir.names().map(|names| (dir, names)));
        let (inside, names) = match opened {
            Ok(opened) => opened,
            Err(error) => return self.trouble(path, shown, &error_text(&error)),
        };
        self.push_entry(path, FileKind::Dir, meta, [0; 32]);
        for name in names {
            let below = BString::from([path.as_bytes(), b"/", &name].concat());
            let shown = format!("{shown}/{name}");
            match inside.meta(name.as_bstr()) {
                Ok(meta) => self.visit(&inside, name.as_bstr(), below.as_bstr(), &shown, &meta, depth + 1),
                Err(error) => self.trouble(below.as_bstr(), &shown, &error_text(&error)),
            }
        }
    }

    fn file(&mut self, dir: &Dir, local_name: &BStr, path: &BStr) -> io::Result<()> {
        let mut file = dir.read(local_name)?;
        let meta = at::file_meta(&file)?;
        let size = meta.size();
        // Look for holes only if the file is large enough and may still be sent outside the archive.
        let pieces = match size {
            SPARSE_SIZE.. if self.large_files < MAX_LARGE_FILES => pieces(&file, size)?,
            _ => vec![(0, size)],
        };
        let digest = digest(&mut file, size)?;
        let has_holes = pieces != [(0, size)];
        let kind = if (size >= LARGE_SIZE || has_holes) && self.large_files < MAX_LARGE_FILES {
            self.large_files += 1;
            FileKind::Large(Arc::new(Spool { file }), pieces)
        } else {
            FileKind::File
        };
        self.push_entry(path, kind, &meta, digest);
        Ok(())
    }

    fn push_entry(&mut self, path: &BStr, kind: FileKind, meta: &Meta, digest: [u8; 32]) {
        self.entries.push(FileEntry {
            path: path.to_owned(),
            size: if meta.is_file() { meta.size() } else { 0 },
            mode: meta.mode(),
            uid: meta.uid(),
            gid: meta.gid(),
            mtime: meta.mtime(),
            kind,
            digest,
            source: self.sources.len() - 1,
        });
    }

    /// Opens a file again, without following links.
    pub(super) fn open(&self, entry: &FileEntry) -> io::Result<File> {
        let source = &self.sources[entry.source];
        match entry.path.strip_prefix(source.name.as_bytes()) {
            Some(b"") => source.dir.read(source.local_name.as_bstr()),
            Some(below) => {
                let path = BString::from([source.local_name.as_bytes(), below].concat());
                let (dir, name) = source.dir.parent_of(path.as_bstr())?;
                dir.read(name)
            }
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

/// SHA-256 of the first `size` bytes.
fn digest(file: &mut File, size: u64) -> io::Result<[u8; 32]> {
    let mut digest = Sha256::new();
    let mut left = size;
    let mut buffer = vec![0; usize::try_from(size).unwrap_or(BUFFER).clamp(1, BUFFER)];
    file.seek(SeekFrom::Start(0))?;
    while left > 0 {
        let wanted = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
        match file.read(&mut buffer[..wanted]) {
            Ok(0) => return Err(io::Error::other("file shrank while being read")),
            Ok(count) => {
                digest.update(&buffer[..count]);
                left -= count as u64;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(digest.finish())
}

/// The ranges (offset, size) between the holes of a file. Where there are too many, small holes count as data.
fn pieces(file: &File, size: u64) -> io::Result<Vec<(u64, u64)>> {
    let mut smallest_hole = 4096;
    loop {
        let mut found: Vec<(u64, u64)> = Vec::new();
        let mut at = 0;
        while at < size {
            let begin = match nix::unistd::lseek64(file, i64::try_from(at).unwrap_or(i64::MAX), Whence::SeekData) {
                Ok(begin) => u64::try_from(begin).unwrap_or(size).min(size),
                Err(nix::errno::Errno::ENXIO) => break,
                // The file system does not report holes.
                Err(nix::errno::Errno::EINVAL) => return Ok(vec![(0, size)]),
                Err(errno) => return Err(errno.into()),
            };
            let end = nix::unistd::lseek64(file, i64::try_from(begin).unwrap_or(i64::MAX), Whence::SeekHole)?;
            let end = u64::try_from(end).unwrap_or(size).min(size);
            if end <= begin {
                break;
            }
            // A small hole joins this range to the previous one, or to the start of the file.
            match found.last_mut() {
                Some((from, length)) if begin - (*from + *length) < smallest_hole => *length = end - *from,
                None if begin < smallest_hole => found.push((0, end)),
                _ => found.push((begin, end - begin)),
            }
            at = end;
        }

        if found.len() <= MAX_PIECES {
            return Ok(found);
        }
        // Too many ranges: try again, and ignore larger holes.
        smallest_hole *= 4;
    }
}
