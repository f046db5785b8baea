//! A revision as one host may see it. Every way to its files leads through [`RevisionView::is_hidden`].

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bstr::{BStr, BString, ByteSlice};

use super::frozen::{FrozenTree, below, identity_path};
use super::{Assignment, persons};
use crate::downloads::DownloadStore;
use crate::history::{GOLDEN, SECRET_SUFFIX, VALUES, class_of};
use crate::registry::access::{Access, Site};
use crate::secrets::in_memory;
use dsau_policy::SiteRules;
use dsau_policy::data::ValueFile;
use dsau_policy::role_paths::{ROLES, RolePath};
use dsau_transfer::fsx::{Entry, EntryRef, Kind, Label, Manifest, Revision, Select, any_matches};

/// The most links that are followed for one path, as in Linux.
const MAX_LINKS: usize = 40;

/// A listing of up to this many entries is made faster than it is found in a cache.
const MAX_UNCACHED: usize = 16;

/// Entries, and the directories whose content is withheld, with the reason.
pub type Listing = (Manifest, Vec<(BString, String)>);

/// Where an absolute path leads.
#[derive(Debug, PartialEq, Eq)]
pub enum Resolved {
    /// A path below the top of the revision.
    Inside(BString),
    /// An absolute path of the machine, outside the revision.
    Outside(BString),
}

/// Why a path of a revision cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("no such file or directory")]
    Missing,
    #[error("it belongs to another host or group")]
    Private,
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub struct RevisionView {
    assignment: Assignment,
    tree: Arc<FrozenTree>,
    access: Access,
    rules: SiteRules,
    /// The file that tells a listed host of a strict revision who it is, and its content.
    identity: Option<(Entry, String)>,
}

impl RevisionView {
    pub(super) fn new(assignment: Assignment, tree: Arc<FrozenTree>) -> Self {
        let targets = &assignment.snapshot.targets;
        let site = Site::new(&tree.outline, &tree.groups, &targets.registry);
        let host = targets.registry.known_host(&assignment.host);
        let rules = tree.outline.site_rules();
        // The tree has one entry for the identity file of all hosts. The view gives it the size and digest of this host's text.
        let shared_entry = if rules.names_from_master && !host.name.is_empty() {
            tree.get(identity_path().as_bstr())
        } else {
            None
        };

        let access = site.access(host);
        let identity = shared_entry.map(|shared_entry| {
            let text = site.identity(host, &access).to_string();
            let size = text.len() as u64;
            let digest = Some(dsau_base::digest::blake3(text.as_bytes()));
            let entry = Entry {
                size,
                digest,
                ..shared_entry.to_entry()
            };
            (entry, text)
        });
        RevisionView {
            access,
            identity,
            rules,
            assignment,
            tree,
        }
    }

    pub fn site_rules(&self) -> SiteRules {
        self.rules
    }

    pub fn revision(&self) -> &Revision {
        self.assignment.revision()
    }

    /// The working tree and the records, with links resolved. Nothing in them may be served directly.
    pub fn withheld(&self) -> [&Path; 2] {
        self.assignment.snapshot.real.each_ref().map(PathBuf::as_path)
    }

    /// The top of the tree on this machine, with links resolved.
    pub fn top(&self) -> &BStr {
        let [tree, _records] = self.withheld();
        tree.as_os_str().as_bytes().as_bstr()
    }

    /// Whether a path is, or lies in, the directory of a host, group or role to which the client does not belong.
    fn is_hidden(&self, path: &BStr) -> bool {
        if let Some(RolePath { role, .. }) = RolePath::of(path) {
            return self.tree.outline.roles().contains(role) && !self.access.may_have_role(role);
        }
        if self.identity_at(path).is_some() {
            return false;
        }
        let Some(class) = class_of(path) else {
            return false;
        };

        // A stray file in `values`, such as the backup of an editor, has a name that says nothing about its class.
        let is_stray = |name: &BStr| {
            ValueFile::of(name).is_none() && self.tree.get(path).is_some_and(|entry| entry.kind != Kind::Dir)
        };
        // So a stray file is hidden from all hosts. Also hidden are the files of a class that the client is not served, and the secrets
        // of a class whose other files the client may get.
        below(VALUES.into(), path).is_some_and(is_stray)
            || !self.is_served(class)
            || (self.tree.secrets.0.contains_key(path) && !self.is_entrusted(class))
    }

    fn identity_at(&self, path: &BStr) -> Option<&(Entry, String)> {
        self.identity.as_ref().filter(|(entry, _)| entry.path == path)
    }

    /// Whether the client may get the secrets of a class.
    fn is_entrusted(&self, class: &BStr) -> bool {
        let host = self
            .assignment
            .snapshot
            .targets
            .registry
            .known_host(&self.assignment.host);
        self.access.is_entrusted(class, host)
    }

    fn is_served(&self, directory: &BStr) -> bool {
        let targets = &self.assignment.snapshot.targets;
        let host = targets.registry.known_host(&self.assignment.host);
        self.access
            .is_served(directory, host, &self.tree.outline, &targets.registry)
    }

    /// The part of an absolute path below the top of the tree. The top may be given by its usual path, or with links resolved.
    fn inside<'a>(&self, path: &'a BStr) -> Option<&'a BStr> {
        let usual = self.assignment.snapshot.master.paths().master();
        below(usual.as_os_str().as_bytes().as_bstr(), path).or_else(|| below(self.top(), path))
    }

    /// Follows the links of the revision in an absolute path. The last component is followed only if a slash ends the path.
    pub fn resolve(&self, path: &BStr) -> Result<Resolved, LookupError> {
        let mut path = path.to_owned();
        'links: for _ in 0..MAX_LINKS {
            let Some(rest) = self.inside(path.as_bstr()) else {
                return Ok(Resolved::Outside(path));
            };

            let names: Vec<&[u8]> = rest.split(|byte| *byte == b'/').collect();
            let mut here = BString::default();
            for (at, name) in names
                .iter()
                .enumerate()
                .filter(|(_, name)| !matches!(**name, b"" | b"."))
            {
                let parent = here.clone();
                here = join(here.as_bstr(), name.as_bstr());
                // The names in `master_files` are no secret, and a hidden directory ends the walk before anything in it.
                let entry = self.tree.get(here.as_bstr()).ok_or(LookupError::Missing)?;
                if self.is_hidden(here.as_bstr()) {
                    return Err(LookupError::Private);
                }

                let remaining = &names[at + 1..];
                match (entry.kind, remaining) {
                    // A directory is entered, and the last name may be of any kind.
                    (Kind::Dir, _) | (_, []) => {}
                    // A link within the path is followed, and the walk starts again with the new path.
                    (Kind::Link, after) => {
                        let from = join(self.top(), parent.as_bstr());
                        path = follow(from.as_bstr(), entry.target, after);
                        continue 'links;
                    }
                    _ => return Err(LookupError::Missing),
                }
            }
            return Ok(Resolved::Inside(here));
        }
        Err(io::Error::from(nix::errno::Errno::ELOOP).into())
    }

    /// The files and directories in `values` that the client is served, each with all that lies below it.
    fn served_values(&self) -> Vec<Range<usize>> {
        let index = self.assignment.snapshot.value_index(&self.revision().id, &self.tree);
        index
            .candidates(&self.access.own)
            .into_iter()
            .filter(|path| !self.is_hidden(path))
            .map(|path| self.tree.subtree(path))
            .collect()
    }

    /// The entries that a listing of `root` has to look at, as ranges of their numbers in the tree. A listing of `values` gets only the
    /// ranges that the client is served, so that it need not pass the values of all other hosts.
    fn parts(&self, root: &BStr, select: &Select) -> Vec<Range<usize>> {
        let all = self.tree.subtree(root);
        let top = all.start..all.end.min(all.start + 1);
        match select.recurse {
            0 => vec![top],
            _ if root == VALUES => [top].into_iter().chain(self.served_values()).collect(),
            _ => vec![all],
        }
    }

    /// A cache key that is equal for views with the same listing of `root` for this selection. Returns `None` for a listing that is not
    /// worth caching.
    pub fn listing_key(&self, root: &BStr, select: &Select) -> Option<BString> {
        let parts = self.parts(root, select);
        if parts.iter().map(|part| part.len()).sum::<usize>() <= MAX_UNCACHED {
            return None;
        }

        let Revision { number, id, .. } = self.revision();
        let mut key = format!(
            "{number} {id} {} {} {:?}",
            self.rules.owners_by_name,
            self.tree.downloads.failures(),
            Vec::from_iter(self.tree.downloads.stamps())
        );

        // A listing that looks into the class directories depends on which of them the host is served. A listing of only their names,
        // which every run asks for, is the same for all hosts. An empty `root` is the top of the tree, which includes all parts below.
        if root.is_empty() || (root == GOLDEN && (select.recurse > 1 || select.digest)) {
            let served = self
                .tree
                .directories
                .iter()
                .enumerate()
                .filter(|(_, name)| self.is_served(name.as_bstr()));
            key += &format!(" {:?}", served.map(|(at, _)| at).collect::<Vec<_>>());
        }

        if root.is_empty() || root == ROLES {
            key += &format!(" {:?}", Vec::from_iter(self.access.roles(&self.tree.outline)));
        }
        if root.is_empty() || root == VALUES {
            let paths = self
                .served_values()
                .into_iter()
                .filter_map(|mut part| Some(self.tree.entries.at(part.next()?).path));
            key += &format!(" {:?}", Vec::from_iter(paths));
        }

        if let Some((entry, text)) = &self.identity
            && below(root, entry.path.as_bstr()).is_some()
        {
            key += text;
        }

        // One letter for each secret in the listing: hidden, served or failed.
        let is_reached = |path: &BString| below(root, path.as_bstr()).is_some_and(|path| depth(path) <= select.recurse);
        let secrets = parts.into_iter().flat_map(|part| self.tree.secrets_in(part));
        for (path, content) in secrets.filter(|(path, _)| is_reached(path)) {
            key.push(if self.is_hidden(path.as_bstr()) {
                'h'
            } else if content.is_ok() {
                's'
            } else {
                'f'
            });
        }
        Some([key.as_bytes(), b"\0", root].concat().into())
    }

    /// The manifest of a resolved path, as [`dsau_transfer::fsx::scan`] gives it for a directory. Hidden directories of golden files are
    /// named but not entered; hidden values and roles are left out.
    pub fn list(&self, root: &BStr, select: &Select) -> io::Result<Listing> {
        let mut listing = Listing::default();
        for part in self.parts(root, select) {
            self.list_part(part, root, select, &mut listing)?;
        }

        let master = &self.assignment.snapshot.master;
        if let (Some(database), Some(top)) = (Label::asked_by(select), listing.0.get(0))
            && !self.is_hidden(root)
            && let Some(label) = self
                .tree
                .downloads
                .label(master, root, &self.assignment.target, database)?
        {
            let labelled = Entry {
                target: label.encode(),
                ..top.to_entry()
            };
            listing.0 = Manifest::of([&labelled])?;
        }
        Ok(listing)
    }

    /// Adds the entries with the numbers `rest` to a listing, and skips the directories that are not entered.
    fn list_part(
        &self,
        mut rest: Range<usize>,
        root: &BStr,
        select: &Select,
        (entries, unread): &mut Listing,
    ) -> io::Result<()> {
        while let Some(found) = rest.next().map(|number| self.tree.entries.at(number)) {
            let found = &self.identity_at(found.path).map_or(found, |(entry, _)| entry.as_ref());
            let path = below(root, found.path).unwrap_or_default();
            let is_hidden = self.is_hidden(found.path);
            // A hidden directory of golden files is still named. Anything else that is hidden is left out.
            let is_left_out = is_hidden && below(GOLDEN.into(), found.path).is_none();
            let mut is_listed = (path.is_empty() || is_selected(select, path, found)) && !is_left_out;

            // A secret or download that cannot be served is reported with the reason, instead of being listed.
            if is_listed && found.is_secret() {
                let failure = if is_hidden {
                    Some(LookupError::Private.to_string())
                } else {
                    self.tree.secrets.failure(found.path)
                };
                if let Some(why) = failure {
                    is_listed = false;
                    unread.push((path.into(), why));
                }
            }
            if is_listed && let Some(why) = self.tree.downloads.failure(found.path) {
                is_listed = false;
                unread.push((path.into(), why.clone()));
            }

            let is_entered = is_listed && found.kind == Kind::Dir && depth(path) < select.recurse;
            if is_listed {
                let mut entry = Entry {
                    path,
                    digest: if select.digest && !is_hidden {
                        found.digest
                    } else {
                        None
                    },
                    ..*found
                };
                if !self.rules.owners_by_name {
                    persons::give_to_root(&mut entry);
                }
                entries.push(entry)?;
            }

            if is_entered && is_hidden {
                unread.push((path.into(), LookupError::Private.to_string()));
            }
            // Skip all that lies below a directory whose content is not listed.
            if found.kind == Kind::Dir && (!is_entered || is_hidden) {
                rest.start = rest.start.max(self.tree.subtree(found.path).end);
            }
        }
        Ok(())
    }

    /// Opens the content of the plain file at `path` below a resolved root. Mode, owner and times are those of the entry.
    pub fn open(&self, root: &BStr, path: &BStr) -> Result<(File, EntryRef<'_>), LookupError> {
        let path = join(root, path);
        if self.is_hidden(path.as_bstr()) {
            return Err(LookupError::Private);
        }
        if let Some((entry, text)) = self.identity_at(path.as_bstr()) {
            return Ok((in_memory(text.as_bytes())?, entry.as_ref()));
        }

        let entry = self.tree.get(path.as_bstr()).ok_or(LookupError::Missing)?;
        if let Some(file) = self.tree.secrets.open(path.as_bstr()) {
            return Ok((file?, entry));
        }

        let digest = blake3::Hash::from_bytes(entry.digest.ok_or(LookupError::Missing)?);
        let master = &self.assignment.snapshot.master;
        let contents = if entry.download_depth().is_some() {
            DownloadStore::of(master).contents
        } else {
            master.contents()
        };
        Ok((File::open(contents.path(&digest.to_hex()))?, entry))
    }
}

/// The number of names in a path below the root of a listing.
fn depth(path: &BStr) -> u32 {
    path.split(|byte| *byte == b'/')
        .filter(|name| !name.is_empty())
        .count()
        .try_into()
        .unwrap_or(u32::MAX)
}

/// A secret matches by its own name, and by that of its encrypted file.
fn is_selected(select: &Select, path: &BStr, entry: &EntryRef<'_>) -> bool {
    let encrypted = entry
        .is_secret()
        .then(|| [path.as_bytes(), SECRET_SUFFIX.as_bytes()].concat());
    let matches = |patterns: &[BString]| {
        any_matches(patterns, path)
            || encrypted
                .as_ref()
                .is_some_and(|path| any_matches(patterns, path.as_bstr()))
    };
    let is_included = entry.kind != Kind::File || select.include.is_empty() || matches(&select.include);
    !matches(&select.ignore) && (entry.kind == Kind::Dir || (is_included && !matches(&select.exclude)))
}

fn join(dir: &BStr, name: &BStr) -> BString {
    let separator = if dir.is_empty() || name.is_empty() { "" } else { "/" };
    [dir, separator.into(), name]
        .map(|part| part.as_bytes())
        .concat()
        .into()
}

/// The absolute path of `after` behind a link in the directory `from`, without `.` and `..`.
fn follow(from: &BStr, target: &BStr, after: &[&[u8]]) -> BString {
    let from = if target.starts_with(b"/") { "".into() } else { from };
    // The empty first name gives the leading slash, and `..` never removes it.
    let mut names = vec![&b""[..]];
    for name in from
        .split_str("/")
        .chain(target.split_str("/"))
        .chain(after.iter().copied())
    {
        match name {
            b"" | b"." => {}
            b".." => names.truncate(names.len().saturating_sub(1).max(1)),
            name => names.push(name),
        }
    }

    // An empty last name gives a trailing slash.
    if names.len() == 1 || matches!(after.last(), Some(&(b"" | b"."))) {
        names.push(b"");
    }
    bstr::join("/", names).into()
}
