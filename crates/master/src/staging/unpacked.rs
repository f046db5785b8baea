//! The downloads of a revision as they are served.
//!
//! In the tree, a download is only a small *source file* that says where to fetch it: the path of the download with [`DOWNLOAD_SUFFIX`].
//! Hosts are served the *members* of the download in place of that file. These are the *top*, which is the file or directory at the
//! path of the download itself, and all that lies below the top.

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

/// What a download is served as.
#[derive(Debug, PartialEq)]
enum Shape {
    Single,
    Directory,
}

/// For each download, by the path at which it is served: its shape, or the reason why it cannot be served.
#[derive(Debug, Default)]
pub(super) struct Unpacked(BTreeMap<BString, Result<Shape, String>>);

impl Unpacked {
    /// Replaces the source file of each download in `entries` by the members of the download. A download that cannot be served becomes an
    /// empty directory.
    pub fn apply(master: &Master, tree: &TreeState, outline: &Outline, entries: &mut Manifest) -> io::Result<Unpacked> {
        let store = DownloadStore::of(master);
        let mut unpacked = Unpacked::default();
        // An entry that exists already is not replaced, so a download within another one is added first.
        for (path, pinned) in downloads::of_tree(master, tree, outline).into_iter().rev() {
            let source_path = [&path, DOWNLOAD_SUFFIX.as_bytes()].concat();
            let position = entries.position(source_path.as_bstr()).ok_or(io::ErrorKind::NotFound)?;
            // The entry of the source file, moved to the path of the download, is the template for the entries of the members.
            let template = Entry {
                path: path.clone(),
                ..entries.at(position).to_entry()
            };
            entries.retain(|entry| entry.path != source_path.as_bstr());

            let fetched = pinned.map_err(|error| error.to_string()).and_then(|pinned| {
                let members = store
                    .index(&pinned.key)
                    .ok()
                    .flatten()
                    .ok_or("the master does not have this download; the next push fetches it")?;
                // A download that is not unpacked is executable if its source file is.
                let is_program = pinned.download.take.is_none() && template.mode & 0o100 != 0;
                Ok((members, is_program))
            });

            let empty_directory = (Index::from([(String::new(), Stored::Directory)]), false);
            let (members, is_program) = fetched.as_ref().unwrap_or(&empty_directory);
            add(entries, &template, members, *is_program)?;

            // The top is always a member, so only further members make the download a directory.
            let shape = fetched.map(|(members, _)| {
                if members.len() > 1 {
                    Shape::Directory
                } else {
                    Shape::Single
                }
            });
            unpacked.0.insert(path, shape);
        }
        Ok(unpacked)
    }

    pub fn failure(&self, path: &BStr) -> Option<&String> {
        self.0.get(path)?.as_ref().err()
    }

    pub fn failures(&self) -> usize {
        self.0.values().filter(|download| download.is_err()).count()
    }

    /// Whether two downloads that a host is served are directories for the same path on that host, for example `/opt/app` from both
    /// `master_files/all` and `master_files/web`.
    pub fn has_rivals(&self, is_served: impl Fn(&BStr) -> bool) -> bool {
        let mut places = HashSet::new();
        self.0
            .iter()
            .filter(|(path, download)| **download == Ok(Shape::Directory) && is_served(path.as_bstr()))
            .filter_map(|(path, _)| place_of(path))
            .any(|place| !places.insert(place))
    }
}

/// Adds the members of a download to `entries`. `template` gives the path of the download and the times of its members. A member is left
/// out where `entries` has an object of the site or of another download already. `is_program` makes a single file executable.
fn add(entries: &mut Manifest, template: &Entry, members: &Index, is_program: bool) -> io::Result<()> {
    // What the site already has at and below the download, by the names under which it is installed.
    let of_site: HashMap<BString, Entry> = entries
        .iter()
        .filter(|entry| entry.path.starts_with(&template.path))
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
        // A key is the path of the member below the top.
        let is_top = key.is_empty();
        let mut entry = Entry {
            uid,
            gid,
            mode: 0o755,
            size: 0,
            digest: None,
            ..template.clone()
        };
        if !is_top {
            entry.path = bstr::join("/", [&template.path, &path_of(key)]).into();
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
                entry.mode = if *executable || (is_program && is_top) {
                    0o755
                } else {
                    0o644
                };
            }
        }

        if let Some(existing) = of_site.get(&entry.path) {
            // The site has an object at this path, which wins over the member.
            let is_top_directory = is_top && existing.kind == Kind::Dir;
            if !is_top_directory {
                continue;
            }
            // The site's directory becomes the top of the download: it is taken out here, and added again below with the mark of a
            // download. So it keeps its mode, which may keep the site's files private.
            entries.retain(|entry| entry.path != existing.path);
            entry = existing.clone();
        } else if is_covered(&entry.path) {
            continue;
        }
        let depth = entry.path[template.path.len()..].find_iter("/").count();
        entry.mark_download(depth as u64);
        added.push(entry);
    }
    added.sort_by(|one, other| manifest_order(&one.path, &other.path));
    entries.merge(&Manifest::of(&added)?)
}
