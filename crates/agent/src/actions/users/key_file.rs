//! One file of authorized keys. A user may own the directories on its path, so only links that root controls are followed.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::Run;
use crate::accounts::database::Account;
use crate::accounts::key::{Key, is_comment};
use crate::accounts::key_labels;
use crate::accounts::key_sources::read;
use crate::changes::{At, Operation};
use crate::run::FileChange;
use dsau_base::sys::selinux::{self, Label};
use dsau_base::sys::{Paths, at};
use dsau_transfer::fsx::{self, Dir, FileAttributes, Meta, Object};

pub(super) struct KeyFile<'a> {
    pub path: PathBuf,
    account: &'a Account,
    /// The home directory, or the root directory for a file outside of it.
    base: PathBuf,
    is_in_home: bool,
    /// The names of the directories between `base` and the file.
    directories: Vec<BString>,
    name: BString,
}

/// A file that exists.
pub(super) struct Existing {
    dir: Dir,
    meta: Meta,
    pub content: Vec<u8>,
}

impl Existing {
    fn has_only_keys(&self) -> bool {
        self.content
            .lines()
            .all(|line| is_comment(line) || Key::parse(line).is_ok())
    }
}

fn refusal(name: &BStr, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, format!("{name} {why}"))
}

impl<'a> KeyFile<'a> {
    /// `path` is below `DSAU_ROOT`.
    pub fn new(paths: &Paths, account: &'a Account, path: PathBuf) -> KeyFile<'a> {
        let home = account.home_below(paths);
        let root = paths.at("/");
        let is_in_home = path.starts_with(&home) && home != root;
        let base = if is_in_home { home } else { root };
        let mut directories: Vec<BString> = path
            .strip_prefix(&base)
            .unwrap_or(Path::new(""))
            .iter()
            .map(|name| name.as_encoded_bytes().into())
            .collect();
        KeyFile {
            name: directories.pop().unwrap_or_default(),
            path,
            account,
            base,
            is_in_home,
            directories,
        }
    }

    fn check(&self, meta: Meta, name: &BStr) -> io::Result<Meta> {
        if meta.is_link() {
            Err(refusal(name, "is a symbolic link"))
        } else if meta.uid() != self.account.uid && meta.uid() != 0 {
            Err(refusal(name, "belongs to another user"))
        } else {
            Ok(meta)
        }
    }

    /// Opens the directory of the file. With `creates`, missing directories are made.
    fn directory(&self, creates: bool) -> io::Result<Dir> {
        let mut dir = Dir::open(&self.base)?;
        for name in self.directories.iter().map(|name| name.as_bstr()) {
            // A link is followed only if root owns it, and nobody else can write to its directory.
            let is_roots = dir
                .self_meta()
                .map(|meta| meta.uid() == 0 && meta.mode() & 0o022 == 0)?;
            dir = match dir.look(name)? {
                Some(meta) if meta.is_link() && meta.uid() == 0 && is_roots => dir.dir_following(name)?,
                Some(meta) => self.check(meta, name).and_then(|_| dir.dir(name))?,
                None if creates => self.create_directory(&dir, name)?,
                None => return Err(io::ErrorKind::NotFound.into()),
            };
        }
        Ok(dir)
    }

    fn create_directory(&self, parent: &Dir, name: &BStr) -> io::Result<Dir> {
        fsx::make_dir(parent, name, 0o700)?;
        let dir = parent.dir(name)?;
        // The user could have put another directory in the place of the new one. So the owner or mode is set only if the directory is
        // still empty.
        if dir.names()?.is_empty() {
            if self.is_in_home {
                dir.as_object()?.chown(Some(self.account.uid), Some(self.account.gid))?;
            } else {
                dir.chmod_self(0o755)?;
            }
        }
        Ok(dir)
    }

    /// Fails if the file could not be created.
    pub fn check_base(&self) -> Result<(), super::UserError> {
        Dir::open(&self.base)
            .map(drop)
            .map_err(super::UserError::file(&self.base))
    }

    pub fn existing(&self) -> io::Result<Option<Existing>> {
        let dir = match self.directory(false) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            dir => dir?,
        };
        let name = self.name.as_bstr();
        let Some(meta) = dir.look(name)? else { return Ok(None) };

        self.check(meta, name)?;
        let file = dir.read(name)?;
        let meta = self.check(at::file_meta(&file)?, name)?;
        if dir.may_be_planted(&meta)? {
            return Err(io::Error::other("the file has other hard links"));
        }
        let content = read(file)?;
        Ok(Some(Existing { dir, meta, content }))
    }

    /// The mode that the file needs. sshd reads the file as the user, and ignores one that others can write.
    fn usable_mode(&self, old: &Existing) -> u32 {
        let mode = old.meta.mode() & 0o644;
        let is_readable_by_group = old.meta.gid() == self.account.gid && mode & 0o040 != 0;

        if old.meta.uid() == self.account.uid {
            mode | 0o400
        } else if is_readable_by_group {
            mode
        } else if old.has_only_keys() {
            mode | 0o044
        } else {
            // The user may have renamed another file of root to this name, so it must not be made readable.
            mode
        }
    }

    /// Whether the mode of the file keeps sshd from using it.
    pub fn has_bad_mode(&self, old: &Existing, strict_modes: bool) -> bool {
        let mode = old.meta.mode();
        let lacks_permission = self.usable_mode(old) & !mode != 0;
        lacks_permission || (strict_modes && mode & 0o022 != 0)
    }

    /// If the file is in a directory of the user below the home, such as `~/.ssh`, and sshd cannot use the mode of that directory, returns
    /// the corrected mode.
    pub fn directory_mode(&self, strict_modes: bool) -> Option<u32> {
        let meta = self.directory(false).and_then(|dir| dir.self_meta()).ok()?;
        let is_own = self.is_in_home && !self.directories.is_empty() && meta.uid() == self.account.uid;
        let mode = meta.mode() & 0o7777;
        let forbidden = if strict_modes { 0o022 } else { 0 };
        let wanted = (mode & !forbidden) | 0o100;
        (is_own && wanted != mode).then_some(wanted)
    }

    pub fn set_directory_mode(&self, mode: u32) -> io::Result<()> {
        let dir = self.directory(false)?;
        if dir.self_meta()?.uid() != self.account.uid {
            return Err(io::Error::other("the directory was replaced"));
        }
        dir.chmod_self(mode)
    }

    /// The SELinux labels that sshd needs on the file and on its directory in the home.
    pub fn needed_labels(&self) -> io::Result<Vec<(Object, Label)>> {
        if !selinux::is_enabled() {
            return Ok(Vec::new());
        }
        let Some(old) = self.existing()? else {
            return Ok(Vec::new());
        };

        let file = old.dir.object(self.name.as_bstr())?;
        // The user may have renamed another file of root to this name, and such a file must not get a new label. So the file must belong
        // to the user, or contain only keys.
        let is_key_file = old.meta.uid() == self.account.uid || old.has_only_keys();
        if !is_key_file || !file.meta()?.is_same_file(&old.meta) {
            return Ok(Vec::new());
        }

        let has_own_dir = self.is_in_home && !self.directories.is_empty();
        let dir = if has_own_dir { Some(old.dir.as_object()?) } else { None };
        let mut labels = Vec::new();
        for object in dir.into_iter().chain([file]) {
            labels.extend(key_labels::needed(&object)?.map(|label| (object, label)));
        }
        Ok(labels)
    }

    /// An existing file keeps its owner, so that one that belongs to root stays out of the user's reach.
    pub fn write(&self, run: &mut Run<'_>, old: Option<&Existing>, content: &[u8]) -> io::Result<()> {
        let dir = match old {
            Some(old) => old.dir.try_clone()?,
            None => self.directory(true)?,
        };
        let attributes = |mode, uid, gid| FileAttributes {
            mode,
            uid: Some(uid),
            gid: Some(gid),
            ..FileAttributes::default()
        };
        let wanted = match old {
            Some(old) => attributes(self.usable_mode(old), old.meta.uid(), old.meta.gid()),
            None if self.is_in_home => attributes(0o600, self.account.uid, self.account.gid),
            None => attributes(0o644, 0, 0),
        };

        let dir = &dir;
        let name = self.name.as_bstr();
        let path = &self.path;
        let write = Operation::write(At { dir, name, path }, content, &wanted, None);
        let written = run.effects.change(FileChange::step(write)).map(drop);
        // Even on a full disk, keys must be revoked.
        if let (Err(error), Some(old)) = (&written, old)
            && matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        {
            self.comment_out(old, content)?;
        }
        written
    }

    /// Revokes the keys that `content` lacks, in place: that needs no free space.
    fn comment_out(&self, old: &Existing, content: &[u8]) -> io::Result<()> {
        let file = old.dir.open_or_create(self.name.as_bstr(), 0o600)?;
        let now = at::file_meta(&file)?;
        if !now.is_same_file(&old.meta) {
            return Err(io::Error::other("the file was replaced"));
        }

        let kept: Vec<Key> = content.lines().filter_map(|line| Key::parse(line).ok()).collect();
        let mut offset = 0;
        for line in old.content.lines_with_terminator() {
            if Key::parse(line).is_ok_and(|key| !kept.iter().any(|other| other.is_same(&key))) {
                file.write_all_at(b"#", offset)?;
            }
            offset += line.len() as u64;
        }
        file.sync_data()
    }
}
