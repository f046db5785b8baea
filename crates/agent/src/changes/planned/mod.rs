//! The file system as an action sees it. In a dry run that is the disk overlaid with what earlier rules would have done, so
//! that later rules are evaluated as in a real run. Otherwise every call goes straight to the open directory.
//!
//! The *key* of an object is its path with all links resolved: `/usr/lib/x` for `/lib/x`.

mod new_object;
mod source;
mod world;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::io::{self, Read};
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use bstr::{BStr, BString};
use nix::libc::{ELOOP, ENOENT, ENOTDIR, S_IFDIR, S_IFMT};

use super::undo::SET_ID_BITS;
use crate::rules::promise::BytesPath;
use dsau_transfer::fsx::{self, Dir, Meta, Place};
pub use new_object::{NewObject, default_group};
pub use source::PlannedSource;

/// Links that one path may lead through, as in the kernel.
const MAX_LINKS: usize = 40;
/// The most bytes of planned content that are kept in memory. Of further files only the size and the digest are kept.
const MAX_CONTENT: usize = 256 << 20;
/// Callers need an open directory even for one that a dry run has only planned, so this one is opened in its place. It is harmless:
/// nothing can be created in it, and its only entries are numbers.
const STAND_IN: &str = "/proc/self/fdinfo";

/// An object on the disk, or one that a dry run would have made.
#[derive(Clone, Debug)]
pub struct Node {
    pub meta: Meta,
    /// The target, if it is a link.
    pub target: BString,
    /// The object on the disk that has its content or its children.
    disk: Option<PathBuf>,
    content: Option<Rc<[u8]>>,
    digest: Option<[u8; 32]>,
}

/// What a dry run would have done to the file system so far. It is empty in a real run. Clones share their state.
#[derive(Clone, Default)]
pub struct Planned(Rc<RefCell<Overlay>>);

#[derive(Default)]
struct Overlay {
    /// The planned objects, by their paths without links. `None` stands for a removed one.
    nodes: BTreeMap<PathBuf, Option<Node>>,
    /// Changed modes, owners and sizes, by inode: all names of a file share them.
    attributes: HashMap<(u64, u64), Meta>,
    /// The directory that was resolved last. This is a cache, because the objects of one directory are usually looked up together.
    last: Option<ResolvedDir>,
    /// See [`Planned::back_up`].
    backups: BTreeSet<PathBuf>,
    /// How many inode numbers have been made up for new objects.
    inodes: u64,
    content_size: usize,
}

struct ResolvedDir {
    /// As the caller has named it.
    path: PathBuf,
    key: PathBuf,
    node: Node,
}

fn error(code: i32) -> io::Error {
    io::Error::from_raw_os_error(code)
}

impl Node {
    /// Whether its content is that of an object on the disk, under this or another name.
    pub fn is_on_disk(&self) -> bool {
        self.disk.is_some()
    }

    /// The object that has a name in an open directory.
    pub fn of(dir: &Dir, name: &BStr, meta: Meta) -> io::Result<Node> {
        let target = meta.is_link().then(|| dir.read_link(name)).transpose()?;
        Ok(Node {
            target: target.unwrap_or_default(),
            ..Node::without_target(meta)
        })
    }

    pub(crate) fn without_target(meta: Meta) -> Node {
        Node {
            meta,
            target: BString::default(),
            disk: None,
            content: None,
            digest: None,
        }
    }

    fn on_disk(path: PathBuf) -> io::Result<Option<Node>> {
        let meta = match nix::sys::stat::lstat(&path) {
            // `Meta` has no constructor that takes a `stat`. So this gets any `Meta`, here that of `/`, and replaces all its content.
            Ok(stat) => Meta::following(Path::new("/"))?.edited(|own| *own = stat),
            Err(nix::Error::ENOENT) => return Ok(None),
            Err(errno) => return Err(errno.into()),
        };
        let target = meta.is_link().then(|| std::fs::read_link(&path)).transpose()?;
        Ok(Some(Node {
            meta,
            target: target.unwrap_or_default().into_os_string().into_encoded_bytes().into(),
            disk: Some(path),
            content: None,
            digest: None,
        }))
    }

    /// Its content; `None` for a planned file that was not read.
    pub fn open(&self) -> io::Result<Option<Box<dyn Read>>> {
        Ok(match (&self.content, &self.disk) {
            (Some(content), _) => Some(Box::new(io::Cursor::new(Rc::clone(content)))),
            (None, Some(disk)) => Some(Box::new(dsau_base::sys::at::open_plain(disk)?)),
            (None, None) => None,
        })
    }

    /// The digest of its content, where that is known.
    pub fn digest(&self) -> io::Result<Option<[u8; 32]>> {
        match self.digest {
            Some(digest) => Ok(Some(digest)),
            None => self.open()?.map(fsx::digest_of).transpose(),
        }
    }
}

impl Overlay {
    /// The object with a name in the directory `parent`, whose path without links is `key`.
    fn child(&self, key: &Path, parent: &Node, name: &std::ffi::OsStr) -> io::Result<Option<Node>> {
        if !parent.meta.is_dir() {
            return Err(error(ENOTDIR));
        }

        let mut node = match (self.nodes.get(&key.join(name)), &parent.disk) {
            (Some(planned), _) => planned.clone(),
            (None, Some(disk)) => Node::on_disk(disk.join(name))?,
            (None, None) => None,
        };
        if let Some(node) = &mut node
            && let Some(meta) = self.attributes.get(&node.meta.inode())
        {
            if meta.is_file() && meta.size() == 0 && node.meta.size() > 0 {
                // The file would have been emptied.
                node.disk = None;
                node.content = Some(Rc::default());
                node.digest = None;
            }
            node.meta = *meta;
        }
        Ok(node)
    }

    /// The object that a path leads to through all links, and its path without them.
    fn follow(&mut self, path: &Path) -> io::Result<(PathBuf, Node)> {
        if let Some(last) = self.last.as_ref().filter(|last| last.path == path) {
            return Ok((last.key.clone(), last.node.clone()));
        }

        // `rest` is a stack of the names that are still to be resolved, and a link pushes those of its target. `nodes` has the objects
        // along `key`.
        let parts = |path: &Path| -> Vec<OsString> {
            path.components()
                .rev()
                .filter(|part| *part != Component::CurDir)
                .map(|part| part.as_os_str().to_owned())
                .collect()
        };
        let root = Node::on_disk("/".into())?.ok_or_else(|| error(ENOENT))?;
        let mut key = PathBuf::from("/");
        let mut nodes = Vec::new();
        let mut rest = parts(&std::path::absolute(path)?);
        let mut links = 0;

        while let Some(name) = rest.pop() {
            if name == "/" {
                key = "/".into();
                nodes.clear();
            } else if name == ".." {
                key.pop();
                nodes.pop();
            } else {
                let node = self
                    .child(&key, nodes.last().unwrap_or(&root), &name)?
                    .ok_or_else(|| error(ENOENT))?;
                if !node.meta.is_link() {
                    key.push(name);
                    nodes.push(node);
                } else if links < MAX_LINKS {
                    links += 1;
                    rest.extend(parts(node.target.as_path()));
                } else {
                    return Err(error(ELOOP));
                }
            }
        }

        let node = nodes.pop().unwrap_or(root);
        if node.meta.is_dir() {
            self.last = Some(ResolvedDir {
                path: path.to_path_buf(),
                key: key.clone(),
                node: node.clone(),
            });
        }
        Ok((key, node))
    }

    /// As [`Overlay::follow`], without following the last component.
    fn find(&mut self, path: &Path) -> io::Result<(PathBuf, Option<Node>)> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return self.follow(path).map(|(key, node)| (key, Some(node)));
        };
        let (key, parent) = self.follow(parent)?;
        Ok((key.join(name), self.child(&key, &parent, name)?))
    }

    fn below<'o>(&'o self, key: &'o Path) -> impl Iterator<Item = (&'o PathBuf, &'o Option<Node>)> {
        self.nodes
            .range::<Path, _>((Bound::Excluded(key), Bound::Unbounded))
            .take_while(move |(path, _)| path.starts_with(key))
    }

    /// Sets or removes the object at a path without links. Takes out and returns what was planned below the old object.
    fn put(&mut self, key: PathBuf, node: Option<Node>) -> Vec<(PathBuf, Option<Node>)> {
        // The cached directory is dropped unless this change cannot affect it: the new object is a regular file, and is not on the path
        // to that directory. If that path leads through links (`path != key`), any object may be on it.
        let is_file = node.as_ref().is_some_and(|node| node.meta.is_file());
        let may_affect_last = |last: &ResolvedDir| last.path != last.key || last.key.starts_with(&key);
        if !is_file || self.last.as_ref().is_some_and(may_affect_last) {
            self.last = None;
        }
        let below: Vec<PathBuf> = self.below(&key).map(|(path, _)| path.clone()).collect();
        self.nodes.insert(key, node);
        below.iter().filter_map(|path| self.nodes.remove_entry(path)).collect()
    }
}

/// Methods that only read. `dir` and `name` are those of `path`, as [`Planned::place`] and [`Planned::enter`] have returned them.
impl Planned {
    /// Whether nothing is planned, so that the disk shows everything.
    pub fn is_empty(&self) -> bool {
        let overlay = self.0.borrow();
        overlay.nodes.is_empty() && overlay.attributes.is_empty()
    }

    /// The object with this path; a link is not followed.
    pub fn node(&self, path: &Path) -> io::Result<Option<Node>> {
        match self.0.borrow_mut().find(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => found.map(|(_, node)| node),
        }
    }

    /// The object that a path leads to, and its path without links.
    pub fn follow(&self, path: &Path) -> io::Result<(PathBuf, Node)> {
        self.0.borrow_mut().follow(path)
    }

    /// As [`Meta::following`].
    pub fn meta(&self, path: &Path) -> io::Result<Meta> {
        if self.is_empty() {
            return Meta::following(path);
        }
        self.follow(path).map(|(_, node)| node.meta)
    }

    /// The object with this path, if it is not simply the one on the disk.
    pub fn changed(&self, path: &Path) -> Option<Node> {
        if self.is_empty() {
            return None;
        }
        let (key, node) = self.0.borrow_mut().find(path).ok()?;
        node.filter(|node| node.disk.as_ref() != Some(&key))
    }

    /// As [`Dir::open`].
    pub fn open(&self, path: &Path) -> io::Result<Dir> {
        let on_disk = Dir::open(path);
        if self.is_empty()
            || on_disk
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
        {
            return on_disk;
        }
        match self.follow(path)?.1 {
            node if !node.meta.is_dir() => Err(error(ENOTDIR)),
            node => Dir::open(node.disk.as_deref().unwrap_or(Path::new(STAND_IN))),
        }
    }

    /// As [`Place::of`].
    pub fn place(&self, path: &Path) -> io::Result<Place> {
        match (path.parent(), path.file_name()) {
            (Some(parent), Some(name)) if !self.is_empty() => Ok(Place {
                dir: Arc::new(self.open(parent)?),
                name: name.as_encoded_bytes().into(),
                path: path.to_path_buf(),
            }),
            _ => Place::of(path),
        }
    }

    /// As [`Dir::dir`].
    pub fn enter(&self, dir: &Dir, name: &BStr, path: &Path) -> io::Result<Dir> {
        if self.is_empty() {
            dir.dir(name)
        } else {
            self.open(path)
        }
    }

    /// As [`Dir::dir_following`].
    pub fn enter_following(&self, dir: &Dir, name: &BStr, path: &Path) -> io::Result<Dir> {
        if self.is_empty() {
            dir.dir_following(name)
        } else {
            self.open(path)
        }
    }

    /// As [`Dir::look`].
    pub fn look(&self, dir: &Dir, name: &BStr, path: &Path) -> io::Result<Option<Meta>> {
        if self.is_empty() {
            return dir.look(name);
        }
        Ok(self.node(path)?.map(|node| node.meta))
    }

    /// As [`Place::look`].
    pub fn look_at(&self, place: &Place) -> io::Result<Option<Meta>> {
        self.look(&place.dir, place.name(), &place.path)
    }

    /// As [`Dir::look_through`].
    pub fn look_through(&self, dir: &Dir, name: &BStr, path: &Path) -> io::Result<Option<Meta>> {
        if self.is_empty() {
            return dir.look_through(name);
        }
        match self.meta(path) {
            Err(error) if matches!(error.raw_os_error(), Some(ENOENT | ENOTDIR | ELOOP)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// As [`Dir::read_link`].
    pub fn read_link(&self, place: &Place) -> io::Result<BString> {
        match self.changed(&place.path) {
            Some(node) => Ok(node.target),
            None => place.dir.read_link(place.name()),
        }
    }

    /// As [`Dir::read`]; `None` for a planned file whose content was not read.
    pub fn read(&self, place: &Place) -> io::Result<Option<Box<dyn Read>>> {
        match self.changed(&place.path) {
            Some(node) => node.open(),
            None => Ok(Some(Box::new(place.dir.read(place.name())?))),
        }
    }

    /// As [`Dir::names`], of the directory with this path.
    pub fn names(&self, dir: &Dir, path: &Path) -> io::Result<Vec<BString>> {
        if self.is_empty() {
            return dir.names();
        }

        let (key, node) = self.follow(path)?;
        let mut names = BTreeSet::new();
        if let Some(disk) = node.disk {
            names.extend(Dir::open(&disk)?.names()?);
        }

        let overlay = self.0.borrow();
        for (child, node) in overlay.below(&key).filter(|(child, _)| child.parent() == Some(&key)) {
            let name = BString::from(child.file_name().unwrap_or_default().as_encoded_bytes());
            match node {
                Some(_) => names.insert(name),
                None => names.remove(&name),
            };
        }
        Ok(names.into_iter().collect())
    }
}

/// Methods that plan changes, for a dry run only. Actions reach them through [`crate::run::Effects`], which reports each change.
impl Planned {
    /// An object that is not in any directory yet.
    pub(crate) fn new_node(&self, path: &Path, new: NewObject) -> io::Result<Node> {
        let mut overlay = self.0.borrow_mut();
        let parent = overlay.follow(path.parent().unwrap_or(path))?.1.meta;
        overlay.inodes += 1;
        let now = jiff::Timestamp::now();
        let mtime = new
            .mtime
            .and_then(|at| jiff::Timestamp::from_nanosecond(at).ok())
            .unwrap_or(now);
        let meta = parent.edited(|stat| {
            // Inode numbers count down from the top, where they meet no real ones.
            stat.st_ino = (u64::MAX - overlay.inodes) as _;
            stat.st_mode = new.mode;
            stat.st_nlink = if new.mode & S_IFMT == S_IFDIR { 2 } else { 1 };
            stat.st_uid = new.uid.unwrap_or_else(|| nix::unistd::geteuid().as_raw());
            stat.st_gid = new.gid.unwrap_or_else(|| default_group(&parent));
            stat.st_size = new.size as _;
            stat.st_mtime = mtime.as_second() as _;
            stat.st_mtime_nsec = mtime.subsec_nanosecond().into();
            stat.st_atime = stat.st_mtime;
            stat.st_atime_nsec = stat.st_mtime_nsec;
            stat.st_ctime = now.as_second() as _;
            stat.st_ctime_nsec = now.subsec_nanosecond().into();
        });

        overlay.content_size += new.content.as_ref().map_or(0, Vec::len);
        let digest = new.content.as_ref().map(|content| dsau_base::digest::blake3(content));
        let has_room = overlay.content_size <= MAX_CONTENT;
        Ok(Node {
            meta,
            target: new.target,
            disk: None,
            digest: digest.or(new.digest),
            content: if has_room { new.content.map(Rc::from) } else { None },
        })
    }

    /// Gives the path to this object, or removes it.
    pub(crate) fn put(&self, path: &Path, node: Option<Node>) -> io::Result<()> {
        let mut overlay = self.0.borrow_mut();
        let (key, _) = overlay.find(path)?;
        overlay.put(key, node);
        Ok(())
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let is_occupied = self
            .open(to)
            .and_then(|dir| self.names(&dir, to))
            .is_ok_and(|names| !names.is_empty());
        let mut overlay = self.0.borrow_mut();
        let (from, node) = overlay.find(from)?;
        let (to, old) = overlay.find(to)?;
        let is_dir = |node: &Option<Node>| node.as_ref().map(|node| node.meta.is_dir());
        match (is_dir(&node), is_dir(&old)) {
            (None, _) => return Err(error(ENOENT)),
            (Some(false), Some(true)) => return Err(error(nix::libc::EISDIR)),
            (Some(true), Some(false)) => return Err(error(ENOTDIR)),
            (Some(true), Some(true)) if is_occupied => return Err(error(nix::libc::ENOTEMPTY)),
            _ if to.starts_with(&from) => return Err(error(nix::libc::EINVAL)),
            _ => {}
        }

        let below = overlay.put(from.clone(), None);
        overlay.put(to.clone(), node);
        for (path, node) in below {
            overlay.nodes.insert(to.join(path.trim_prefix(&from)), node);
        }
        Ok(())
    }

    /// Sets mode and owner of the object with this metadata.
    pub(crate) fn set_attributes(&self, meta: &Meta, mode: u32, uid: u32, gid: u32) {
        let now = jiff::Timestamp::now();
        let changed = meta.edited(|stat| {
            stat.st_mode = stat.st_mode & S_IFMT | mode;
            stat.st_uid = uid;
            stat.st_gid = gid;
            stat.st_ctime = now.as_second() as _;
            stat.st_ctime_nsec = now.subsec_nanosecond().into();
        });
        let mut overlay = self.0.borrow_mut();
        overlay.attributes.insert(meta.inode(), changed);
        overlay.last.take_if(|last| last.node.meta.inode() == meta.inode());
    }

    /// As [`Planned::create`], with the content of another file.
    pub(crate) fn copy(&self, from: &Path, to: &Path, mut new: NewObject) -> io::Result<()> {
        let mut node = self.node(from)?.ok_or_else(|| error(ENOENT))?;
        new.size = node.meta.size();
        node.meta = self.new_node(to, new)?.meta;
        self.put(to, Some(node))
    }

    /// Empties a file under all its names.
    pub(crate) fn truncate(&self, meta: &Meta) {
        let now = jiff::Timestamp::now();
        let emptied = meta.edited(|stat| {
            stat.st_size = 0;
            stat.st_mtime = now.as_second() as _;
            stat.st_mtime_nsec = now.subsec_nanosecond().into();
        });
        self.set_attributes(&emptied, meta.mode(), meta.uid(), meta.gid());
    }

    /// Gives a file the second name that its backup would have. Of several changes in a run, the first makes the backup.
    pub fn back_up(&self, path: &Path, backup: &fsx::Backup) -> io::Result<()> {
        let name = backup.name_of(path.file_name().unwrap_or_default().as_encoded_bytes().into());
        let saved = path.with_file_name(name.as_path());
        if backup.repository.is_none()
            && !self.0.borrow().backups.contains(&saved)
            && let Some(node) = self.node(path)?
        {
            if self.node(&saved)?.is_some_and(|old| old.meta.is_dir()) {
                return Err(error(nix::libc::EISDIR));
            }
            let meta = node.meta;
            if meta.is_file() && meta.mode() & SET_ID_BITS != 0 {
                // The backup of a set-id program is a copy without those bits.
                let new = NewObject::file(meta.mode() & !SET_ID_BITS, Vec::new());
                self.copy(path, &saved, new.owned_by(Some(meta.uid()), Some(meta.gid())))?;
            } else {
                self.put(&saved, Some(node))?;
            }
            self.0.borrow_mut().backups.insert(saved);
        }
        Ok(())
    }

    /// Whether anything is planned at, above or below this path.
    fn affects(&self, path: &Path) -> bool {
        if self.is_empty() {
            return false;
        }

        let mut overlay = self.0.borrow_mut();
        let Ok((key, _)) = overlay
            .follow(path)
            .or_else(|_| overlay.follow(path.parent().unwrap_or(path)))
        else {
            return true;
        };

        let is_planned = |path: &Path| overlay.nodes.contains_key(path);
        // Changed attributes are known only by inode, not by path, so any of them may concern this path.
        !overlay.attributes.is_empty()
            || key.ancestors().chain(path.ancestors()).any(is_planned)
            || overlay.below(&key).next().is_some()
    }
}
