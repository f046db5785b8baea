//! A temporary directory for what a host sends, until all of it has arrived.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU32, Ordering};

use bstr::{BStr, BString, ByteSlice};

use super::tar_reader::{Member, MemberKind, MemberSink};
use crate::fan::sha256sum;
use dsau_base::digest::{Sha256, hex};
use dsau_base::sys::at::{Dir, Node};

/// A block of this many zero bytes becomes a hole in the file.
const HOLE: usize = 4096;

/// A directory beside the target, so that a rename puts files in place. It is removed when dropped.
pub(super) struct StagingDir {
    parent: Dir,
    name: BString,
    dir: Dir,
    keep_times: bool,
    /// The first component of all paths.
    top: Option<BString>,
    file: Option<IncomingFile>,
    /// The path of the latest member.
    member: BString,
    /// The time and mode of the latest file.
    mtime: i64,
    mode: u32,
    /// SHA-256 of each file that arrived, to be compared with what the host says.
    sums: HashMap<BString, String>,
    /// The files for which the host has reported another digest.
    mismatched: Vec<BString>,
    /// The path, mode and time of each directory, for [`StagingDir::finish`].
    dirs: Vec<(BString, u32, i64)>,
}

/// The file whose content is arriving.
struct IncomingFile {
    file: File,
    offset: u64,
    size: u64,
    digest: Sha256,
}

impl StagingDir {
    pub fn new(place: &Dir, keep_times: bool) -> io::Result<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        loop {
            let number = COUNT.fetch_add(1, Ordering::Relaxed);
            let name = BString::from(format!(".ccp.{}.{number}", std::process::id()));
            match place.mkdir(name.as_bstr(), 0o700) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                made => made?,
            }

            return Ok(StagingDir {
                parent: place.try_clone()?,
                dir: place.dir(name.as_bstr())?,
                name,
                keep_times,
                top: None,
                file: None,
                member: BString::default(),
                mtime: 0,
                mode: 0,
                sums: HashMap::new(),
                mismatched: Vec::new(),
                dirs: Vec::new(),
            });
        }
    }

    /// Validates the path of an archive member, and returns its path in the staging directory. All members must lie below the same first
    /// component, which is replaced by `f`: `./nginx/conf.d/a` becomes `f/conf.d/a`.
    fn path(&mut self, member: &BStr) -> io::Result<BString> {
        let refuse = || io::Error::other(format!("the host sent '{member}', which was not requested"));
        let mut parts = member
            .strip_prefix(b"./")
            .ok_or_else(refuse)?
            .split(|&b| b == b'/')
            .peekable();
        let top = BString::from(parts.next().unwrap_or_default());
        let known = self.top.get_or_insert_with(|| top.clone());
        if *known != top || top.is_empty() || top == "." || top == ".." {
            return Err(refuse());
        }

        let mut path = BString::from("f");
        while let Some(part) = parts.next() {
            // A directory may end with a slash.
            if part.is_empty() && parts.peek().is_none() {
                break;
            }
            if part.is_empty() || part == b"." || part == b".." {
                return Err(refuse());
            }
            path.push(b'/');
            path.extend_from_slice(part);
        }
        Ok(path)
    }

    /// Compares a line of sha256sum with what arrived.
    pub fn sum(&mut self, line: &[u8]) {
        let Some((digest, name)) = sha256sum::parse_line(line) else {
            return;
        };
        if let Ok(path) = self.path(name.as_bstr())
            && let Some(ours) = self.sums.remove(&path)
            && ours.as_bytes() != digest
        {
            self.mismatched.push(path);
        }
    }

    /// Moves everything that is complete to the target.
    pub fn finish(self, place: &Dir, name: &BStr, troubles: &mut Vec<String>) -> io::Result<()> {
        // Drop the files that could not be verified: those with another digest, and those still in `sums`, for which the host sent none.
        for path in self.mismatched.iter().chain(self.sums.keys()) {
            let shown = path.trim_prefix(b"f").as_bstr();
            troubles.push(format!("{name}{shown}: file changed while being copied; skipped"));
            let (dir, file_name) = self.dir.parent_of(path.as_bstr())?;
            dir.unlink(file_name)?;
        }

        // Set the modes and times of the directories last, and from the inside out, because a change in a directory sets its time.
        for (path, mode, mtime) in self.dirs.iter().rev() {
            let (dir, file_name) = self.dir.parent_of(path.as_bstr())?;
            let mtime = i128::from(*mtime) * 1_000_000_000;
            dir.object(file_name)?.chmod((mode & 0o777) | 0o700)?;
            if self.keep_times {
                dir.set_times(file_name, mtime, mtime)?;
            }
        }

        self.dir.sync_file_system()?;
        // `f` is the top of the copy (see `path`). It is missing if nothing has arrived, or if the only file was dropped above.
        let from = BStr::new(b"f");
        if self.dir.look(from)?.is_some() {
            merge(&self.dir, from, place, name, name, troubles);
            place.sync()?;
        }
        Ok(())
    }
}

/// Moves `file_name` in `from` to `name` in `to`. Merges into an existing directory, and never follows a link. `shown` is the path for
/// messages.
fn merge(from: &Dir, file_name: &BStr, to: &Dir, name: &BStr, shown: &BStr, troubles: &mut Vec<String>) {
    let mut trouble = |why: &str| troubles.push(format!("{shown}: {why}"));
    let (staged, existing) = match (from.meta(file_name), to.look(name)) {
        (Ok(staged), Ok(existing)) => (staged, existing),
        (Err(error), _) | (_, Err(error)) => return trouble(&error.to_string()),
    };

    match (staged.is_dir(), existing.as_ref()) {
        (true, Some(there)) if there.is_dir() => {
            let opened = from
                .dir(file_name)
                .and_then(|from| Ok((from.names()?, from, to.dir(name)?)));
            match opened {
                Ok((names, from, to)) => {
                    for inner in names {
                        let shown = BString::from([shown.as_bytes(), b"/", &inner].concat());
                        merge(&from, inner.as_bstr(), &to, inner.as_bstr(), shown.as_bstr(), troubles);
                    }
                    let _ = to.sync();
                }
                Err(error) => trouble(&error.to_string()),
            }
        }
        (true, Some(_)) => trouble("a non-directory is in the way"),
        (false, Some(there)) if there.is_dir() => trouble("a directory is in the way"),
        _ => {
            if let Err(error) = from.rename(file_name, to, name) {
                trouble(&error.to_string());
            }
        }
    }
}

impl MemberSink for StagingDir {
    fn member(&mut self, member: &Member) -> io::Result<()> {
        let path = self.path(member.path.as_bstr())?;
        let stage = self.dir.try_clone()?;
        // A link in the path is refused, so this stays below the directory.
        let (dir, file_name) = stage.parent_of(path.as_bstr())?;

        // Without set-user-ID, set-group-ID and sticky bit: a host must not give rights on this machine.
        let mode = member.mode & 0o777;
        match member.what {
            MemberKind::File => {
                let file = dir.create_new(file_name, 0o600)?;
                self.file = Some(IncomingFile {
                    file,
                    offset: 0,
                    size: member.size,
                    digest: Sha256::new(),
                });
                self.mode = mode;
                self.mtime = member.mtime;
            }
            MemberKind::Dir => {
                dir.mkdir(file_name, 0o700)?;
                self.dirs.push((path.clone(), mode, member.mtime));
            }
            MemberKind::Link => dir.symlink(member.link.as_bstr(), file_name)?,
            MemberKind::Fifo => dir.mknod(file_name, Node::Fifo, mode)?,
            MemberKind::Device => {}
        }
        self.member = path;
        Ok(())
    }

    fn content(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(IncomingFile {
            file, offset, digest, ..
        }) = &mut self.file
        else {
            return Ok(());
        };
        digest.update(bytes);
        for piece in bytes.chunks(HOLE) {
            // A whole block of zeros is not written: `close` sets the size, which leaves a hole.
            if piece.len() < HOLE || piece.iter().any(|&b| b != 0) {
                file.write_all_at(piece, *offset)?;
            }
            *offset += piece.len() as u64;
        }
        Ok(())
    }

    fn close(&mut self) -> io::Result<()> {
        let Some(IncomingFile {
            mut file, size, digest, ..
        }) = self.file.take()
        else {
            return Ok(());
        };
        file.set_len(size)?;
        file.flush()?;
        let (dir, file_name) = self.dir.parent_of(self.member.as_bstr())?;
        dir.object(file_name)?.chmod(self.mode)?;
        if self.keep_times {
            let mtime = i128::from(self.mtime) * 1_000_000_000;
            dir.set_times(file_name, mtime, mtime)?;
        }
        self.sums.insert(self.member.clone(), hex(&digest.finish()));
        Ok(())
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        remove(&self.dir);
        let _ = self.parent.rmdir(self.name.as_bstr());
    }
}

/// Removes what is in the directory.
fn remove(dir: &Dir) {
    for name in dir.names().unwrap_or_default() {
        let name = name.as_bstr();
        if dir.unlink(name).is_err()
            && let Ok(inner) = dir.dir(name)
        {
            remove(&inner);
            let _ = dir.rmdir(name);
        }
    }
}
