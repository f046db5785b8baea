//! The downloads of a revision as they are served: the members of each take the place of the file that names it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;

use bstr::{BStr, BString, ByteSlice};

use crate::Master;
use crate::downloads::{self, DownloadStore, Index, Stored};
use crate::history::{TreeState, path_of, place_of};
use dsau_policy::Outline;
use dsau_policy::download::{DOWNLOAD_SUFFIX, installed_name};
use dsau_transfer::fsx::{Entry, Kind, Manifest};
use dsau_transfer::wire::manifest_order;

/// By the path at which it is served: whether a download is a directory, or why it cannot be served.
#[derive(Debug, Default)]
pub(super) struct Unpacked(BTreeMap<BString, Result<bool, String>>);

impl Unpacked {
    /// Replaces the file of each download in `entries` by the members of the download. A download that cannot be served becomes an empty
    /// directory.
    pub fn apply(master: &Master, tree: &TreeState, outline: &Outline, entries: &mut Manifest) -> io::Result<Unpacked> {
        let store = DownloadStore::of(master);
        let mut unpacked = Unpacked::default();
        // An entry that exists already is not replaced, so a download within another one is added first.
        for (path, pinned) in downloads::of_tree(master, tree, outline).into_iter().rev() {
            let name = [&path, DOWNLOAD_SUFFIX.as_bytes()].concat();
            let file = entries.position(name.as_bstr()).ok_or(io::ErrorKind::NotFound)?;
            let file = Entry {
                path: path.clone(),
                ..entries.at(file).to_entry()
            };
            entries.retain(|entry| entry.path != name.as_bstr());

            let index = pinned.map_err(|error| error.to_string()).and_then(|pinned| {
                let index = store
                    .index(&pinned.key)
                    .ok()
                    .flatten()
                    .ok_or("the master does not have this download; the next push fetches it")?;
                // A download that is not unpacked is executable if the file that names it is.
                let is_program = pinned.download.take.is_none() && file.mode & 0o100 != 0;
                Ok((index, is_program))
            });

            let placeholder = (Index::from([(String::new(), Stored::Directory)]), false);
            let (members, is_program) = index.as_ref().unwrap_or(&placeholder);
            add(entries, &file, members, *is_program)?;
            // The index always has the download itself, so further members make it a directory.
            let is_directory = index.map(|(members, _)| members.len() > 1);
            unpacked.0.insert(path, is_directory);
        }
        Ok(unpacked)
    }

    pub fn failure(&self, path: &BStr) -> Option<&String> {
        self.0.get(path)?.as_ref().err()
    }

    pub fn failures(&self) -> usize {
        self.0.values().filter(|download| download.is_err()).count()
    }

    /// Whether two served downloads are directories for one path of a host.
    pub fn has_rivals(&self, is_served: impl Fn(&BStr) -> bool) -> bool {
        let mut places = HashSet::new();
        self.0
            .iter()
            .filter(|(path, download)| **download == Ok(true) && is_served(path.as_bstr()))
            .filter_map(|(path, _)| place_of(path))
            .any(|place| !places.insert(place))
    }
}

/// Adds the members of a download at the path of `file`, and with its times. Where the site has an object or another download at the same
/// path, that replaces the member. `is_program` makes a download of a single file executable.
fn add(entries: &mut Manifest, file: &Entry, members: &Index, is_program: bool) -> io::Result<()> {
    // What the site already has at and below the download, by the names under which it is installed.
    let of_site: HashMap<BString, Entry> = entries
        .iter()
        .filter(|entry| entry.path.starts_with(&file.path))
        .map(|entry| (installed_name(entry.path).into(), entry.to_entry()))
        .collect();
    // A member is left out if something above it is no plain directory of the site: a file, a link, or another download.
    let is_covered = |path: &[u8]| {
        path.find_iter("/")
            .filter_map(|end| of_site.get(path[..end].as_bstr()))
            .any(|entry| entry.kind != Kind::Dir || entry.download_depth().is_some())
    };

    let uid = nix::unistd::geteuid().as_raw();
    let gid = nix::unistd::getegid().as_raw();
    let mut added = Vec::with_capacity(members.len());
    for (key, member) in members {
        let mut entry = Entry {
            uid,
            gid,
            mode: 0o755,
            size: 0,
            digest: None,
            ..file.clone()
        };
        if !key.is_empty() {
            entry.path = bstr::join("/", [&file.path, &path_of(key)]).into();
        }

        match member {
            Stored::Directory => entry.kind = Kind::Dir,
            Stored::Link(target) => {
                entry.kind = Kind::Link;
                entry.mode = 0o777;
                entry.target = path_of(target);
            }
            Stored::File {
                digest,
                size,
                executable,
            } => {
                let digest = blake3::Hash::from_hex(digest).map_err(io::Error::other)?;
                entry.size = *size;
                entry.digest = Some(*digest.as_bytes());
                entry.mode = if *executable || (is_program && key.is_empty()) {
                    0o755
                } else {
                    0o644
                };
            }
        }

        match of_site.get(&entry.path) {
            // The top keeps the mode that the site gives it, which may keep the site's files private.
            Some(twin) if key.is_empty() && twin.kind == Kind::Dir => {
                entries.retain(|entry| entry.path != twin.path);
                entry = twin.clone();
            }
            None if !is_covered(&entry.path) => {}
            _ => continue,
        }
        let depth = entry.path[file.path.len()..].find_iter("/").count();
        entry.mark_download(depth as u64);
        added.push(entry);
    }
    added.sort_by(|one, other| manifest_order(&one.path, &other.path));
    entries.merge(&Manifest::of(&added)?)
}
