//! The files of a directory, as `cfrun --from` would take them: without those that git ignores, which may be decrypted secrets, and with
//! modes that do not depend on who has made the clone.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::{BStr, BString, ByteSlice};

use crate::error::TestError;
use dsau_master::checkout::{CheckoutError, Tracking};
use dsau_policy::secret_commands::{SECRET_COMMANDS, SecretCommand};
use dsau_transfer::fsx::is_work_file;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Object {
    Directory { mode: u32 },
    File { mode: u32 },
    Link(PathBuf),
}

pub(crate) struct Files {
    /// Canonical.
    pub dir: PathBuf,
    /// By their paths below `dir`.
    pub(super) objects: BTreeMap<BString, Object>,
    /// The files and directories that were left out because git ignores them.
    pub(super) ignored: Vec<BString>,
    /// The secrets from commands, each with its command. That stands for the content of its encrypted file.
    commands: BTreeMap<BString, String>,
}

/// The header of a file of root in an archive.
pub(crate) fn file_header(mode: u32, size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

pub(super) fn path_of(bytes: &[u8]) -> &Path {
    Path::new(std::ffi::OsStr::from_bytes(bytes))
}

/// A list of paths for a message. If it is long, directories take the place of their files.
pub(crate) fn folded_paths(paths: impl IntoIterator<Item = impl ToString>) -> String {
    const MAX_PATHS: usize = 20;
    let mut paths: BTreeSet<_> = paths.into_iter().map(|path| path.to_string()).collect();
    for depth in (2..10).rev() {
        let cut = |path: &String| path.split_inclusive('/').take(depth).collect();
        if paths.len() > MAX_PATHS {
            paths = paths.iter().map(cut).collect();
        }
    }
    Vec::from_iter(paths).join(", ")
}

/// The mode of a file or directory on the master.
fn pushed_mode(path: &BString, meta: &fs::Metadata, tracking: &Tracking) -> u32 {
    let mode = meta.mode() & 0o755;
    let is_as_git_made_it = tracking
        .file_mode
        .is_some_and(|created| created & 0o444 == mode & 0o444);
    match (
        is_as_git_made_it || tracking.other_umask.contains(path),
        mode & 0o100 != 0,
    ) {
        (true, true) => 0o755,
        (true, false) => 0o644,
        (false, _) => mode,
    }
}

impl Files {
    pub fn read(dir: &Path) -> Result<Files, TestError> {
        let dir = dir.canonicalize().map_err(TestError::io("read", dir))?;
        let tracking = Tracking::of(&dir).map_err(|error| {
            let hint = matches!(error, CheckoutError::Incomplete(..)).then(|| "'cfrun --from' refuses it too".into());
            TestError::site(error).with_hint(hint)
        })?;

        let mut objects = BTreeMap::new();
        let mut ignored = Vec::new();
        // Each directory to list, with a final slash. The empty path is the top.
        let mut pending = vec![BString::default()];
        while let Some(parent) = pending.pop() {
            let place = dir.join(path_of(&parent));
            for entry in fs::read_dir(&place).map_err(TestError::io("read", &place))? {
                let entry = entry.map_err(TestError::io("read", &place))?;
                let name = entry.file_name();
                let path = BString::from([parent.as_slice(), name.as_bytes()].concat());
                if is_work_file(name.as_bytes()) {
                    continue;
                }
                if tracking.ignored.contains(&path) {
                    ignored.push(path);
                    continue;
                }

                let meta = entry.metadata().map_err(TestError::io("read", &entry.path()))?;
                let mode = pushed_mode(&path, &meta, &tracking);
                if meta.is_dir() {
                    pending.push([path.as_slice(), b"/"].concat().into());
                    objects.insert(path, Object::Directory { mode });
                } else if meta.is_symlink() {
                    let target = fs::read_link(entry.path()).map_err(TestError::io("read", &entry.path()))?;
                    objects.insert(path, Object::Link(target));
                } else if meta.is_file() {
                    objects.insert(path, Object::File { mode });
                }
            }
        }
        ignored.sort();
        Ok(Files {
            dir,
            objects,
            ignored,
            commands: BTreeMap::new(),
        })
    }

    /// Puts encrypted files in the place of the commands for secrets, so that they get stand-ins, and no lab runs a command. The check of
    /// the site reports a file with errors.
    pub(super) fn replace_secret_commands(&mut self) {
        if self.objects.remove(BStr::new(SECRET_COMMANDS)).is_none() {
            return;
        }
        let text = self.content(SECRET_COMMANDS).unwrap_or_default();
        for secret in SecretCommand::parse_all(&text).unwrap_or_default() {
            let path = BString::from(secret.encrypted_path());
            for end in path.find_iter("/") {
                self.objects
                    .entry(path[..end].into())
                    .or_insert(Object::Directory { mode: 0o755 });
            }
            self.objects.insert(path.clone(), Object::File { mode: 0o644 });
            self.commands.insert(path, secret.command);
        }
    }

    pub(super) fn get(&self, path: impl AsRef<[u8]>) -> Option<&Object> {
        self.objects.get(path.as_ref().as_bstr())
    }

    pub(super) fn content(&self, path: impl AsRef<[u8]>) -> Result<Vec<u8>, TestError> {
        if let Some(command) = self.commands.get(path.as_ref().as_bstr()) {
            return Ok(command.clone().into_bytes());
        }
        let path = self.dir.join(path_of(path.as_ref()));
        fs::read(&path).map_err(TestError::io("read", &path))
    }

    /// Whether a file has an owner or group of its own, or relies on its group. A push of a master's working tree would keep these.
    pub(super) fn has_own_access(&self, path: &Path) -> bool {
        let owners = |path: &Path| path.symlink_metadata().map(|meta| (meta.uid(), meta.gid())).ok();
        let mode = match self.get(path.as_os_str().as_bytes()) {
            Some(Object::File { mode }) if self.dir.join(path).exists() => *mode,
            _ => return false,
        };
        mode & 0o044 == 0o040 || owners(&self.dir.join(path)) != owners(&self.dir)
    }

    /// All objects below a directory, each with its path below that directory and its whole path.
    pub(super) fn below(&self, dir: impl AsRef<[u8]>) -> impl Iterator<Item = (&BStr, &BString, &Object)> {
        let prefix = BString::from([dir.as_ref(), b"/"].concat());
        self.objects
            .range(prefix.clone()..)
            .map_while(move |(path, object)| Some((path.strip_prefix(prefix.as_slice())?.as_bstr(), path, object)))
    }

    /// The objects directly in a directory, by their names.
    pub(super) fn children(&self, dir: &str) -> Vec<(String, &Object)> {
        self.below(dir)
            .filter(|(name, ..)| !name.contains(&b'/'))
            .map(|(name, _, object)| (name.to_string(), object))
            .collect()
    }

    /// Whether a path has the same kind, mode and content here and in `other`.
    pub(super) fn is_same(&self, other: &Files, path: &BStr) -> bool {
        match (self.get(path), other.get(path)) {
            (Some(one @ Object::File { .. }), Some(two)) => {
                one == two && self.content(path).ok() == other.content(path).ok()
            }
            (one, two) => one == two,
        }
    }

    /// Adds an object to an archive, under another name.
    pub(super) fn append(
        &self,
        archive: &mut tar::Builder<impl Write>,
        path: &BStr,
        name: &Path,
    ) -> Result<(), TestError> {
        let source = self.dir.join(path_of(path));
        let mut append = || match self.get(path) {
            Some(Object::File { mode }) => {
                let file = File::open(&source)?;
                let size = file.metadata()?.len();
                // A file that grows meanwhile would otherwise damage the archive.
                archive.append_data(&mut file_header(*mode, size), name, io::Read::take(file, size))
            }
            Some(Object::Directory { mode }) => {
                let mut header = file_header(*mode, 0);
                header.set_entry_type(tar::EntryType::Directory);
                archive.append_data(&mut header, name, io::empty())
            }
            Some(Object::Link(target)) => {
                let mut header = file_header(0o777, 0);
                header.set_entry_type(tar::EntryType::Symlink);
                archive.append_link(&mut header, name, target)
            }
            None => Ok(()),
        };
        append().map_err(TestError::io("copy", &source))
    }
}
