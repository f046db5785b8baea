//! Opens the files that access rules grant.
//!
//! Links in a requested path are resolved first, and the rules decide about the resulting path: a link cannot lead out
//! of a granted tree, nor past a deny rule. Below that path everything is opened relative to directory descriptors,
//! without following links.

mod scan;

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};
use nix::unistd::User;

use super::rules::{AccessRules, Decision, Peer, ResolvedPaths, covers};
use super::session::{Refusal, denied};
use super::trees::{self, TreeCache, TreeSnapshot};
use dsau_transfer::fsx::{Digests, Dir, Entry, Kind, Meta, Select, Stamp};
use dsau_transfer::wire::{Code, FileRequest, WireError};

/// What one client may see. The paths of the rules are resolved once, when the view is made.
pub struct AccessView<'a> {
    access: &'a AccessRules,
    resolved: ResolvedPaths,
    peer: &'a Peer,
    user: &'a str,
    /// The user id on this host of the client's user.
    uid: Option<u32>,
}

/// A granted file or directory.
pub struct OpenedPath {
    /// The directory itself if `name` is `None`, otherwise its parent.
    dir: Dir,
    name: Option<BString>,
    /// The path with all links resolved.
    real: BString,
}

/// A manifest as one client sees it. Clients that may see the whole tree share one snapshot.
pub struct ClientManifest {
    tree: Arc<TreeSnapshot>,
    own: Option<VisiblePart>,
}

/// Entries, and what could not be read: path below the root and cause.
type VisiblePart = (Vec<Entry>, Vec<(BString, String)>);

impl ClientManifest {
    pub fn entries(&self) -> &[Entry] {
        self.own.as_ref().map_or(&self.tree.entries, |(entries, _)| entries)
    }

    /// What could not be read: path below the root and cause.
    pub fn unread(&self) -> &[(BString, String)] {
        self.own.as_ref().map_or(&self.tree.unread, |(_, unread)| unread)
    }

    pub fn digest(&self) -> Result<[u8; 32], WireError> {
        match &self.own {
            Some((entries, unread)) => trees::digest(entries, unread),
            None => self.tree.digest(),
        }
    }
}

impl<'a> AccessView<'a> {
    pub fn new(access: &'a AccessRules, peer: &'a Peer, user: &'a str) -> Self {
        AccessView {
            access,
            resolved: access.resolved(),
            peer,
            user,
            uid: User::from_name(user).ok().flatten().map(|user| user.uid.as_raw()),
        }
    }

    fn granted(&self, path: &BStr, asked: &BStr) -> Result<(&BStr, bool), Refusal> {
        match self.access.decide(&self.resolved, path, self.peer) {
            Decision::Granted { base, root } => Ok((base, root)),
            other => {
                let log = if path == asked {
                    format!("{asked}: {other}")
                } else {
                    format!("{asked}, which is {path}: {other}")
                };
                Err(Refusal::request(Code::Refused, denied(asked), log))
            }
        }
    }

    /// Opens the root of a tree. `asked` is normalized by the session.
    pub fn open(&self, asked: &BStr) -> Result<OpenedPath, Refusal> {
        let follow = asked.ends_with(b"/");
        let path = match asked.strip_suffix(b"/") {
            Some(b"") | None => asked,
            Some(path) => path.as_bstr(),
        };
        // A link outside of the admitted trees may lead into one: then the resolved path alone counts.
        let base = match self.access.decide(&self.resolved, path, self.peer) {
            Decision::NotAdmitted => None,
            _ => Some(self.granted(path, asked)?.0),
        };
        let parent = if follow { path } else { parent(path) };
        let real = match std::fs::canonicalize(parent.to_path_lossy()) {
            Ok(real) => BString::from(real.into_os_string().into_encoded_bytes()),
            Err(error) => {
                return Err(match base {
                    Some(base) => self.absent(base, parent, asked, &error),
                    // What exists elsewhere is not disclosed.
                    None => {
                        let log = format!("{asked}: {}", Decision::NotAdmitted);
                        Refusal::request(Code::Refused, denied(asked), log)
                    }
                });
            }
        };
        if follow || path == "/" {
            self.granted(real.as_ref(), asked)?;
            let dir = open_dir(real.as_ref()).map_err(|e| failed(asked, &e))?;
            return Ok(OpenedPath { dir, name: None, real });
        }
        let name = path
            .get(parent.len()..)
            .unwrap_or_default()
            .trim_start_with(|c| c == '/');
        let whole = join(real.as_ref(), name.as_bstr());
        self.granted(whole.as_ref(), asked)?;
        let dir = open_dir(real.as_ref());
        Ok(OpenedPath {
            dir: dir.map_err(|e| failed(asked, &e))?,
            name: Some(name.into()),
            real: whole,
        })
    }

    /// The refusal for a path whose directory cannot be resolved. "Not found" is the answer only if no link was
    /// followed: otherwise links that lead out of the tree would reveal what exists outside.
    fn absent(&self, base: &BStr, parent: &BStr, asked: &BStr, error: &io::Error) -> Refusal {
        if covers(base, parent)
            && error.kind() == io::ErrorKind::NotFound
            && beneath(base, parent).is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
        {
            return missing(asked);
        }
        Refusal::request(
            Code::Refused,
            denied(asked),
            format!("{asked}: a directory on the way cannot be resolved: {error}"),
        )
    }

    /// The entries of a tree that the client may see. `tick` is called now and then while files are read.
    pub fn manifest(
        &self,
        root: &OpenedPath,
        asked: &BStr,
        select: &Select,
        (trees, digests): (&TreeCache, &Digests),
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> Result<ClientManifest, Refusal> {
        let name = root.name.as_ref().map(|name| name.as_bstr());
        // With a trailing slash the target of a link was asked for, without one the link itself.
        let mut key = root.real.clone();
        if name.is_none() {
            key.push(b'/');
        }
        // The wait for another client's scan and our own scan both need it.
        let tick = RefCell::new(tick);
        let tree = trees.current(
            key.as_ref(),
            select,
            |tree| tree.is_current(&root.dir, name),
            || root.scan(asked, select, digests, &mut || (tick.borrow_mut())()),
            &mut || (tick.borrow_mut())(),
        )?;
        let own = match self.access.decide_tree(&self.resolved, root.real.as_ref(), self.peer) {
            Some(map_root) if tree.entries.iter().all(|entry| self.shown(map_root, entry)) => None,
            _ => Some(self.part(root, asked, &tree)?),
        };
        Ok(ClientManifest { tree, own })
    }

    /// The visible part of a tree.
    fn part(&self, root: &OpenedPath, asked: &BStr, tree: &TreeSnapshot) -> Result<VisiblePart, Refusal> {
        let mut hidden: Option<BString> = None;
        let mut visible = |path: &BStr| {
            if hidden.as_ref().is_some_and(|top| covers(top.as_ref(), path)) {
                return false;
            }
            let seen = self.visible(root, path);
            if !seen {
                hidden = Some(path.to_owned());
            }
            seen
        };
        let seen = tree.entries.iter().filter(|entry| visible(entry.path.as_ref()));
        let mut entries: Vec<Entry> = seen.cloned().collect();
        for entry in entries.iter_mut().filter(|entry| entry.digest.is_some()) {
            let whole = join(root.real.as_ref(), entry.path.as_ref());
            let (_, map_root) = self.granted(whole.as_ref(), asked)?;
            if !self.shown(map_root, entry) {
                entry.digest = None;
            }
        }
        let unread = tree.unread.iter();
        let unread = unread.filter(|(path, _)| self.visible(root, path.as_ref())).cloned();
        Ok((entries, unread.collect()))
    }

    /// Whether the client may see the digest. The digest of a file that it may not read would confirm a guess at the
    /// content.
    fn shown(&self, map_root: bool, entry: &Entry) -> bool {
        entry.digest.is_none() || entry.kind != Kind::File || self.readable(map_root, entry.mode, entry.uid)
    }

    fn visible(&self, root: &OpenedPath, path: &BStr) -> bool {
        let whole = join(root.real.as_ref(), path);
        matches!(
            self.access.decide(&self.resolved, whole.as_ref(), self.peer),
            Decision::Granted { .. }
        )
    }

    /// Opens one file for reading. Size and modification time must still be those of the manifest.
    pub fn file(&self, root: &mut TreeReader, want: &FileRequest) -> Result<File, Refusal> {
        let whole = join(root.real.as_ref(), want.path.as_ref());
        if !dsau_transfer::wire::relative(want.path.as_ref()) {
            let log = format!("{whole} is not a path below the root");
            return Err(Refusal::request(Code::Refused, denied(whole.as_ref()), log));
        }
        let (_, map_root) = self.granted(whole.as_ref(), whole.as_ref())?;
        let file = root.read(want.path.as_ref()).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => missing(whole.as_ref()),
            _ => failed(whole.as_ref(), &error),
        })?;
        let meta = dsau_base::sys::at::file_meta(&file).map_err(|e| failed(whole.as_ref(), &e))?;
        if !self.readable(map_root, meta.mode(), meta.uid()) {
            return Err(Refusal::request(
                Code::Refused,
                denied(whole.as_ref()),
                format!(
                    "{whole} belongs to user {} and is not for everybody, and root= does not name this host for its root",
                    meta.uid()
                ),
            ));
        }
        if meta.size() != want.size || meta.mtime() != want.mtime {
            return Err(changed(whole.as_ref()));
        }
        Ok(file)
    }

    /// Whether the client may read a file: it is world-readable, belongs to the user of the same name, or the client is
    /// root and `root=` names its host.
    fn readable(&self, map_root: bool, mode: u32, uid: u32) -> bool {
        map_root && self.user == "root" || mode & 0o004 != 0 || self.uid == Some(uid)
    }
}

/// Opens files below one root. The directory of the last file stays open for the next one.
pub struct TreeReader {
    top: OpenedPath,
    real: BString,
    inner: Option<Dir>,
    last: Option<(BString, Dir)>,
}

impl TreeReader {
    pub fn new(top: OpenedPath) -> Self {
        TreeReader {
            real: top.real.clone(),
            top,
            inner: None,
            last: None,
        }
    }

    fn read(&mut self, path: &BStr) -> io::Result<File> {
        if path.is_empty() {
            return match &self.top.name {
                Some(name) => self.top.dir.read(name.as_ref()),
                None => Err(io::Error::new(io::ErrorKind::InvalidInput, "not a plain file")),
            };
        }
        let (parent, name) = split(path);
        if self.last.as_ref().is_none_or(|(last, _)| *last != parent) {
            if self.inner.is_none() {
                self.inner = Some(match &self.top.name {
                    Some(name) => self.top.dir.dir(name.as_ref())?,
                    None => self.top.dir.try_clone()?,
                });
            }
            let inner = self.inner.as_ref().ok_or(io::ErrorKind::NotFound)?;
            self.last = Some((parent.into(), inner.dir_beneath(parent.as_bstr())?));
        }
        match &self.last {
            Some((_, dir)) => dir.read(name.as_bstr()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

/// Reads a file in pieces. Returns its digest if size, stamp and the wanted digest show that it did not change
/// meanwhile. A cached digest is not computed again.
pub fn copy_checked(
    file: &File,
    want: &FileRequest,
    digests: &Digests,
    buffer: &mut [u8],
    piece: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<Result<[u8; 32], Refusal>> {
    let before = dsau_base::sys::at::file_meta(file)?;
    let known = digests.known(&before);
    let mut hasher = dsau_base::digest::Blake3::new();
    let mut left = want.size;
    let mut file_ref = file;
    while left > 0 {
        let most = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        let space = buffer.get_mut(..most).unwrap_or_default();
        let read = match file_ref.read(space) {
            Ok(0) => break,
            Ok(read) => read,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Ok(Err(failed(want.path.as_ref(), &e))),
        };
        let bytes = space.get(..read).unwrap_or_default();
        if known.is_none() {
            hasher.update(bytes);
        }
        piece(bytes)?;
        left -= read as u64;
    }
    let digest = known.unwrap_or_else(|| hasher.finish());
    let same = left == 0 && unchanged(file, want, &before, known.is_some())?;
    if !same || want.digest.is_some_and(|wanted| wanted != digest) {
        return Ok(Err(changed(want.path.as_ref())));
    }
    Ok(Ok(digest))
}

/// Makes the checks of [`copy_checked`] for a file that another process reads and sends. `send` gets whether a digest
/// is needed, and returns the number of bytes sent and the digest.
pub fn check_sent(
    file: &File,
    want: &FileRequest,
    digests: &Digests,
    send: &mut dyn FnMut(bool) -> io::Result<(u64, [u8; 32])>,
) -> io::Result<Result<[u8; 32], Refusal>> {
    let before = dsau_base::sys::at::file_meta(file)?;
    let known = digests.known(&before);
    let (sent, digest) = send(known.is_none())?;
    let same = sent == want.size && unchanged(file, want, &before, known.is_some())?;
    let digest = known.unwrap_or(digest);
    if !same || want.digest.is_some_and(|wanted| wanted != digest) {
        return Ok(Err(changed(want.path.as_ref())));
    }
    Ok(Ok(digest))
}

/// Whether a file still has the wanted size and time, and, if a cached digest was used, the stamp that belongs to it.
fn unchanged(file: &File, want: &FileRequest, before: &Meta, known: bool) -> io::Result<bool> {
    let after = dsau_base::sys::at::file_meta(file)?;
    let kept = !known || Stamp::of(&after) == Stamp::of(before);
    Ok(kept && after.size() == want.size && after.mtime() == want.mtime)
}

/// The directory of a path below a root, and the name in it.
fn split(path: &BStr) -> (&BStr, &BStr) {
    match path.rsplit_once_str("/") {
        Some((parent, name)) => (parent.as_bstr(), name.as_bstr()),
        None => (b"".as_bstr(), path),
    }
}

fn parent(path: &BStr) -> &BStr {
    match path.rfind_byte(b'/') {
        Some(0) | None => "/".into(),
        Some(at) => path.get(..at).unwrap_or_default().as_bstr(),
    }
}

fn join(dir: &BStr, name: &BStr) -> BString {
    let mut whole = BString::from(dir);
    if !name.is_empty() {
        if !whole.ends_with(b"/") {
            whole.push(b'/');
        }
        whole.extend_from_slice(name);
    }
    whole
}

/// Opens a directory by its resolved path. A link that was put into the path since then is not followed.
fn open_dir(path: &BStr) -> io::Result<Dir> {
    Dir::open(std::path::Path::new("/"))?.dir_beneath(path.trim_start_with(|c| c == '/').as_bstr())
}

/// Opens a directory at or below `base` without following links below it.
fn beneath(base: &BStr, path: &BStr) -> io::Result<Dir> {
    let top = Dir::open(&base.to_path_lossy())?;
    let base = base.strip_suffix(b"/").unwrap_or(base);
    let rest = path.strip_prefix(base).ok_or(io::ErrorKind::InvalidInput)?;
    top.dir_beneath(rest.trim_start_with(|c| c == '/').as_bstr())
}

fn missing(path: &BStr) -> Refusal {
    Refusal::request(
        Code::Missing,
        format!("{path}: no such file or directory"),
        format!("{path} is not there"),
    )
}

pub(super) fn changed(path: &BStr) -> Refusal {
    Refusal::request(
        Code::Changed,
        format!("{path} changed since it was listed"),
        format!("{path} changed since it was listed"),
    )
}

pub(super) fn failed(path: &BStr, error: &io::Error) -> Refusal {
    Refusal::request(
        Code::Failed,
        format!("{path} cannot be read on the server"),
        format!("{path}: {error}"),
    )
}
