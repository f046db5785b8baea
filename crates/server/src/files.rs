//! Opens the files that access rules grant.
//!
//! Links in a requested path are resolved first, and the rules decide about the resulting path: a link cannot lead out
//! of a granted tree, nor past a deny rule. Below that path everything is opened relative to directory descriptors,
//! without following links.
//!
//! A *view* answers for one client. With *staging*, a client is served a *revision*, a frozen copy of the master's tree, and the tree
//! itself is *withheld*; other paths are *live*. `map_root` says that root on the client may read files that belong to others, as `root=`
//! in an admit rule allows.

mod scan;
mod send;
mod staged;

use std::borrow::Cow;
use std::cell::OnceCell;
use std::fs::File;
use std::io;
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};
use nix::unistd::User;

use super::config::Config;
use super::rules::{AccessRules, Decision, Peer, ResolvedPaths, covers};
use super::session::{RequestRefusal, denied};
use super::trees::{self, TreeCache, TreeSnapshot, WORLD_READABLE};
use dsau_master::staging::RevisionView;
use dsau_transfer::fsx::WORK_FILES;
use dsau_transfer::fsx::{Digests, Dir, EntryRef, Manifest, PERSON, Select, is_work_file};
use dsau_transfer::wire::{Code, FileRequest, WireError};

pub use send::{check_sent, copy_checked};

/// What one client may see. The paths of the rules are resolved at most once for a view.
pub struct AccessView<'a> {
    access: &'a AccessRules,
    resolved: ResolvedPaths,
    peer: &'a Peer,
    user: &'a str,
    /// The user id on this host of the client's user.
    uid: OnceCell<Option<u32>>,
    exclude_work_files: bool,
    /// With staging: what the client gets in place of the master's tree.
    revision: Option<&'a RevisionView>,
}

/// The granted root of a request.
pub enum Root {
    /// A path in the file system of this machine.
    Live(OpenedPath),
    /// A path in a revision. `path` is below the top of the revision; `real` is that path on this machine.
    Staged { path: BString, real: BString },
}

impl Root {
    /// The path with all links resolved.
    fn real(&self) -> &BStr {
        match self {
            Root::Live(OpenedPath { real, .. }) | Root::Staged { real, .. } => real.as_ref(),
        }
    }
}

/// A file that the client may read.
pub struct OpenedFile<'a> {
    pub file: File,
    /// What the open file must match while it is sent.
    pub want: Cow<'a, FileRequest>,
    pub is_world_readable: bool,
}

/// A granted file or directory of this machine.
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
    /// `None` if the client may see the whole tree.
    visible: Option<VisiblePart>,
    is_staged: bool,
}

/// The part of a tree that one client may see. The fields are as in [`TreeSnapshot`].
struct VisiblePart {
    entries: Manifest,
    unread: Vec<(BString, String)>,
}

/// What the access rules grant for a path.
struct Grant<'a> {
    /// The path of the admit rule.
    base: &'a BStr,
    /// Whether the client's root may read files that belong to others.
    map_root: bool,
}

impl ClientManifest {
    /// Whether it comes from a revision.
    pub fn is_staged(&self) -> bool {
        self.is_staged
    }

    pub fn entries(&self) -> &Manifest {
        self.visible.as_ref().map_or(&self.tree.entries, |part| &part.entries)
    }

    /// What could not be read: path below the root and cause.
    pub fn unread(&self) -> &[(BString, String)] {
        self.visible.as_ref().map_or(&self.tree.unread, |part| &part.unread)
    }

    pub fn digest(&self) -> Result<[u8; 32], WireError> {
        match &self.visible {
            Some(part) => trees::digest(&part.entries, &part.unread),
            None => self.tree.digest(),
        }
    }
}

impl<'a> AccessView<'a> {
    pub fn new(config: &'a Config, peer: &'a Peer, user: &'a str, revision: Option<&'a RevisionView>) -> Self {
        AccessView {
            access: &config.access,
            resolved: config.access.resolved(),
            exclude_work_files: config.exclude_work_files,
            revision,
            peer,
            user,
            uid: OnceCell::new(),
        }
    }

    /// Applies the access rules to `path`. `asked` is the path that the client requested, which a refusal names.
    fn granted(&self, path: &BStr, asked: &BStr) -> Result<Grant<'_>, RequestRefusal> {
        // Only the components below `base`, the path of the admit rule, are checked for names of work files.
        let has_work_file_below = |base: &BStr| path[base.len().min(path.len())..].split_str("/").any(is_work_file);
        match self.access.decide(&self.resolved, path, self.peer) {
            Decision::Granted { base, .. } if self.exclude_work_files && has_work_file_below(base) => {
                Err(refused(asked, format!("{asked}: excluded by ExcludeWorkFiles")))
            }
            Decision::Granted { base, root } => Ok(Grant {
                base,
                map_root: root || self.has_owners_by_name(path),
            }),
            other => {
                let log = if path == asked {
                    format!("{asked}: {other}")
                } else {
                    format!("{asked}, which is {path}: {other}")
                };
                Err(refused(asked, log))
            }
        }
    }

    /// Opens the root of a tree. `asked` is normalized by the session.
    pub fn open(&self, asked: &BStr) -> Result<Root, RequestRefusal> {
        let root = match self.revision {
            Some(revision) => self.open_staged(revision, asked, |path| self.open_live(path).map(Root::Live))?,
            None => Root::Live(self.open_live(asked)?),
        };
        self.check_served(&root, root.real())?;
        Ok(root)
    }

    /// Refuses what staging withholds, by whatever path it was reached.
    fn check_served(&self, root: &Root, real: &BStr) -> Result<(), RequestRefusal> {
        if matches!(root, Root::Live(_)) && self.is_withheld(real) {
            return Err(refused(real, format!("{real}: only revisions are served")));
        }
        Ok(())
    }

    /// Opens a path of this machine. If its last component is a link, that link is followed only with a trailing slash.
    fn open_live(&self, asked: &BStr) -> Result<OpenedPath, RequestRefusal> {
        let follow = asked.ends_with(b"/");
        let path = match asked.strip_suffix(b"/") {
            Some(b"") | None => asked,
            Some(path) => path.as_bstr(),
        };
        // First check the path as it was asked for. If no admit rule covers it, that is no refusal yet: a link may lead from there into an
        // admitted tree, and then the resolved path alone counts.
        let base = match self.access.decide(&self.resolved, path, self.peer) {
            Decision::NotAdmitted => None,
            _ => Some(self.granted(path, asked)?.base),
        };

        // Resolve the links: those of the whole path if the last one is to be followed, else those of its directory.
        let to_resolve = if follow { path } else { parent(path) };
        let real = match std::fs::canonicalize(to_resolve.to_path_lossy()) {
            Ok(real) => BString::from(real.into_os_string().into_encoded_bytes()),
            Err(error) => {
                return Err(match base {
                    Some(base) => self.unresolved_parent(base, to_resolve, asked, &error),
                    // No admit rule covers the path, so the answer must not disclose whether it exists.
                    None => {
                        let log = format!("{asked}: {}", Decision::NotAdmitted);
                        refused(asked, log)
                    }
                });
            }
        };
        // Then check the resolved path, and open it. If the whole path has been resolved, `real` is the requested directory itself.
        if follow || path == "/" {
            self.granted(real.as_ref(), asked)?;
            let dir = open_dir(real.as_ref()).map_err(|e| failed(asked, &e))?;
            return Ok(OpenedPath { dir, name: None, real });
        }

        // Only the parent directory has been resolved. The last component is appended unresolved, so a link there stays a link.
        let name = path
            .get(to_resolve.len()..)
            .unwrap_or_default()
            .trim_start_with(|c| c == '/');
        let whole = join(real.as_ref(), name.as_bstr());
        self.granted(whole.as_ref(), asked)?;

        Ok(OpenedPath {
            dir: open_dir(real.as_ref()).map_err(|e| failed(asked, &e))?,
            name: Some(name.into()),
            real: whole,
        })
    }

    /// The refusal for a path whose directory cannot be resolved. "Not found" is the answer only if no link was
    /// followed: otherwise links that lead out of the tree would reveal what exists outside.
    fn unresolved_parent(&self, base: &BStr, parent: &BStr, asked: &BStr, error: &io::Error) -> RequestRefusal {
        if covers(base, parent)
            && error.kind() == io::ErrorKind::NotFound
            && beneath(base, parent).is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
        {
            return missing(asked);
        }
        refused(asked, format!("{asked}: cannot resolve a parent directory: {error}"))
    }

    /// The entries of a tree that the client may see. `tick` is called now and then while files are read.
    pub fn manifest(
        &self,
        root: &Root,
        asked: &BStr,
        select: &Select,
        (trees, digests): (&TreeCache, &Digests),
        tick: &mut dyn FnMut() -> io::Result<()>,
    ) -> Result<ClientManifest, RequestRefusal> {
        let mut select = select.clone();
        let tree = match (root, self.revision) {
            (Root::Staged { path, .. }, Some(revision)) => {
                // `make_snapshot` lists the tree when it is called. A listing without a key is not cached.
                let (cache_key, make_snapshot) = staged::listing(revision, (path.as_ref(), asked), &select);
                match cache_key {
                    Some(key) => trees.fixed((key, &select), make_snapshot, tick)?,
                    None => Arc::new(make_snapshot()?),
                }
            }
            (Root::Staged { .. }, None) => return Err(missing(asked)),
            (Root::Live(root), _) => {
                if self.exclude_work_files {
                    select.ignore.extend(WORK_FILES.map(BString::from));
                }
                root.current(asked, &select, (trees, digests), tick)?
            }
        };

        let is_staged = matches!(root, Root::Staged { .. });
        let visible = if self.may_see_all(root, &tree) {
            None
        } else {
            Some(self.visible_part(root, asked, &tree)?)
        };
        Ok(ClientManifest {
            tree,
            visible,
            is_staged,
        })
    }

    /// Whether the client may see every entry and every digest of a tree.
    fn may_see_all(&self, root: &Root, tree: &TreeSnapshot) -> bool {
        let top = root.real();
        let has_withheld_part = matches!(root, Root::Live(_)) && self.withheld().any(|withheld| covers(top, withheld));
        let Some(map_root) = self.access.decide_tree(&self.resolved, top, self.peer) else {
            return false;
        };

        // The tree records only the owners of its files that are not world-readable, so ask about a file without any mode bits.
        let private_mode = 0;
        let may_read_private_files =
            |uid: &u32| self.readable(map_root || self.has_owners_by_name(top), private_mode, *uid);
        !has_withheld_part && tree.private_owners.iter().all(may_read_private_files)
    }

    /// Leaves out the entries that the client may not see, and the digests of files that it may not read.
    fn visible_part(&self, root: &Root, asked: &BStr, tree: &TreeSnapshot) -> Result<VisiblePart, RequestRefusal> {
        // The last entry that the client may not see. Everything below that entry is hidden too.
        let mut hidden: Option<BString> = None;
        let mut visible = |path: &BStr| {
            if hidden.as_ref().is_some_and(|top| covers(top.as_ref(), path)) {
                return false;
            }
            let seen = self.is_visible(root, path);
            if !seen {
                hidden = Some(path.to_owned());
            }
            seen
        };

        let mut entries = Manifest::default();
        for mut entry in tree.entries.iter().filter(|entry| visible(entry.path)) {
            if entry.digest.is_some() {
                let map_root = self.granted(join(root.real(), entry.path).as_ref(), asked)?.map_root;
                if !self.may_see_digest(map_root, &entry) {
                    entry.digest = None;
                }
            }
            entries.push(entry).map_err(|error| failed(asked, &error))?;
        }

        let unread = tree
            .unread
            .iter()
            .filter(|(path, _)| self.is_visible(root, path.as_ref()))
            .cloned()
            .collect();
        Ok(VisiblePart { entries, unread })
    }

    /// Whether the client may see the digest. The digest of a file that it may not read would confirm a guess at the
    /// content.
    fn may_see_digest(&self, map_root: bool, entry: &EntryRef<'_>) -> bool {
        !trees::is_private(entry) || self.readable(map_root, entry.mode, entry.uid)
    }

    fn is_visible(&self, root: &Root, path: &BStr) -> bool {
        let whole = join(root.real(), path);
        let decision = self.access.decide(&self.resolved, whole.as_ref(), self.peer);
        matches!(decision, Decision::Granted { .. }) && self.check_served(root, whole.as_ref()).is_ok()
    }

    /// Opens one file for reading. Size and modification time must still be those of the manifest.
    pub fn file<'w>(&self, root: &mut TreeReader, want: &'w FileRequest) -> Result<OpenedFile<'w>, RequestRefusal> {
        let whole = join(root.top.real(), want.path.as_ref());
        let whole = whole.as_bstr();
        if !dsau_transfer::wire::relative(want.path.as_ref()) {
            return Err(refused(whole, format!("{whole} is not a path below the root")));
        }

        let map_root = self.granted(whole, whole)?.map_root;
        self.check_served(&root.top, whole)?;
        if let (Root::Staged { path, .. }, Some(revision)) = (&root.top, self.revision) {
            return self.staged_file((revision, path.as_ref()), whole, want, map_root);
        }

        let file = root.read(want.path.as_ref()).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => missing(whole),
            _ => failed(whole, &error),
        })?;
        let meta = dsau_base::sys::at::file_meta(&file).map_err(|e| failed(whole, &e))?;
        self.check_readable(whole, map_root, meta.mode(), meta.uid())?;
        if meta.size() != want.size || meta.mtime() != want.mtime {
            return Err(changed(whole));
        }

        Ok(OpenedFile {
            file,
            want: Cow::Borrowed(want),
            is_world_readable: meta.mode() & WORLD_READABLE != 0,
        })
    }

    fn check_readable(&self, path: &BStr, map_root: bool, mode: u32, uid: u32) -> Result<(), RequestRefusal> {
        if self.readable(map_root, mode, uid) {
            return Ok(());
        }
        let log =
            format!("{path} belongs to user {uid} and is not world-readable, and this host is not listed in root=");
        Err(refused(path, log))
    }

    /// Whether the client may read a file: it is world-readable, belongs to the user of the same name, or the client is
    /// root and `root=` names its host.
    fn readable(&self, map_root: bool, mode: u32, uid: u32) -> bool {
        let look_up = || User::from_name(self.user).ok().flatten().map(|user| user.uid.as_raw());
        // In a strict revision, `PERSON` stands for any person on the master. Such a file counts as root's.
        let owner = if uid == PERSON { 0 } else { uid };
        (map_root && self.user == "root") || mode & WORLD_READABLE != 0 || *self.uid.get_or_init(look_up) == Some(owner)
    }
}

/// Opens files below one root. The directory of the last file stays open for the next one.
pub struct TreeReader {
    top: Root,
    /// The root as a directory. It is opened for the first file below it.
    top_dir: Option<Dir>,
    /// The directory of the last file, with its path below the root.
    last: Option<(BString, Dir)>,
}

impl TreeReader {
    pub fn new(top: Root) -> Self {
        TreeReader {
            top,
            top_dir: None,
            last: None,
        }
    }

    fn read(&mut self, path: &BStr) -> io::Result<File> {
        let Root::Live(top) = &self.top else {
            return Err(io::ErrorKind::NotFound.into());
        };

        // The empty path stands for the root itself, which can be read only if it is a file.
        if path.is_empty() {
            return match &top.name {
                Some(name) => top.dir.read(name.as_ref()),
                None => Err(io::Error::new(io::ErrorKind::InvalidInput, "not a plain file")),
            };
        }

        let (parent, name) = split(path);
        // Open the directory of the file, unless it is that of the last one.
        if self.last.as_ref().is_none_or(|(last, _)| *last != parent) {
            if self.top_dir.is_none() {
                self.top_dir = Some(match &top.name {
                    Some(name) => top.dir.dir(name.as_ref())?,
                    None => top.dir.try_clone()?,
                });
            }
            let top_dir = self.top_dir.as_ref().ok_or(io::ErrorKind::NotFound)?;
            self.last = Some((parent.into(), top_dir.dir_beneath(parent.as_bstr())?));
        }

        match &self.last {
            Some((_, dir)) => dir.read(name.as_bstr()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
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
    let base = base.trim_suffix(b"/");
    let rest = path.strip_prefix(base).ok_or(io::ErrorKind::InvalidInput)?;
    top.dir_beneath(rest.trim_start_with(|c| c == '/').as_bstr())
}

fn refused(path: &BStr, log: String) -> RequestRefusal {
    RequestRefusal::request(Code::Refused, denied(path), log)
}

fn missing(path: &BStr) -> RequestRefusal {
    RequestRefusal::request(
        Code::Missing,
        format!("{path}: no such file or directory"),
        format!("{path} does not exist"),
    )
}

pub(super) fn changed(path: &BStr) -> RequestRefusal {
    RequestRefusal::request(
        Code::Changed,
        format!("{path} has changed since it was listed"),
        format!("{path} has changed since it was listed"),
    )
}

pub(super) fn failed(path: &BStr, error: &io::Error) -> RequestRefusal {
    RequestRefusal::request(
        Code::Failed,
        format!("{path} cannot be read on the server"),
        format!("{path}: {error}"),
    )
}
