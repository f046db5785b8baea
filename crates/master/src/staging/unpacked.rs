//! The downloads of a revision as they are served.
//!
//! In the tree, a download is only a small *source file* that says where to fetch it: the path of the download with [`DOWNLOAD_SUFFIX`].
//! Hosts are served the *members* of the download in place of that file. These are the *top*, which is the file or directory at the
//! path of the download itself, and all that lies below the top.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::PathBuf;

use bstr::{BStr, BString, ByteSlice};

use super::stack::Target;
use crate::Master;
use crate::databases::{DatabaseId, Databases};
use crate::downloads::{self, Arrival, DownloadStore, Index, Pinned, Stored};
use crate::history::{FileStamp, TreeState, path_of, place_of, stamp_of};
use dsau_base::sys::clock;
use dsau_policy::Outline;
use dsau_policy::download::{DOWNLOAD_SUFFIX, Transport, installed_name, selects};
use dsau_transfer::fsx::{Entry, Kind, Label, Manifest};
use dsau_transfer::state::key_of;
use dsau_transfer::wire::manifest_order;

/// What a download is served as.
#[derive(Debug, PartialEq)]
enum Shape {
    Single,
    Directory,
}

#[derive(Debug, Default)]
pub(super) struct Unpacked {
    /// For each download, by the path at which it is served: its shape, or the reason why it cannot be served.
    shapes: BTreeMap<BString, Result<Shape, String>>,
    /// By the same paths. A label has no standing yet.
    labels: BTreeMap<BString, Label>,
    /// The files from which the members have their times, as they were when they were read.
    arrivals: Vec<(PathBuf, Option<FileStamp>)>,
}

/// What the entries of the members are made from.
struct Release {
    members: Index,
    arrival: Option<Arrival>,
    /// The patterns of `initial`.
    initial: Vec<String>,
    /// It is a single file, and executable.
    is_program: bool,
}

impl Release {
    fn empty_directory() -> Release {
        Release {
            members: Index::from([(String::new(), Stored::Directory)]),
            arrival: None,
            initial: Vec::new(),
            is_program: false,
        }
    }

    /// Gives an entry its times and marks. `key` is its path in the index.
    fn mark(&self, entry: &mut Entry, key: &str) {
        let path = path_of(key);
        let depth = if key.is_empty() { 0 } else { path.split_str("/").count() };
        entry.mark_download(depth as u64);
        if self.initial.iter().any(|pattern| selects(pattern, &path)) {
            entry.mark_initial();
        }

        if key.is_empty() && entry.kind == Kind::Dir {
            // Agents read the order of releases from these two times; see `copy/members/offers` there.
            // A release that has not arrived is that of a preview, and would be the newest.
            let tenure = self
                .arrival
                .as_ref()
                .and_then(|arrival| arrival.tenures.get(&key_of(&entry.path)));
            entry.mtime = tenure.map_or_else(clock::now, |tenure| tenure.began.into());
            entry.ctime = tenure.and_then(|tenure| tenure.superseded).unwrap_or_default().into();
        } else if let Some(arrival) = &self.arrival {
            entry.mtime = arrival.time_of(key).into();
        }
    }
}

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
                unpacked.labels.insert(path.clone(), label_of(tree, &path, &pinned));
                let arrival_file = store.arrival_file(&pinned.key);
                let stamp = stamp_of(&arrival_file).ok();
                unpacked.arrivals.push((arrival_file, stamp));
                Ok(Release {
                    members,
                    arrival: store.arrival(&pinned.key),
                    // A download that is not unpacked is executable if its source file is.
                    is_program: pinned.download.take.is_none() && template.mode & 0o100 != 0,
                    initial: pinned.download.initial,
                })
            });
            add(
                entries,
                &template,
                fetched.as_ref().unwrap_or(&Release::empty_directory()),
            )?;

            // The top is always a member, so only further members make the download a directory.
            let shape = fetched.map(|release| {
                if release.members.len() > 1 {
                    Shape::Directory
                } else {
                    Shape::Single
                }
            });
            unpacked.shapes.insert(path, shape);
        }
        Ok(unpacked)
    }

    /// The label of the download at `path`, for a host with this target and this value of `database=`. `None` if no download is there.
    pub(super) fn label(
        &self,
        master: &Master,
        path: &BStr,
        target: &Target,
        database: &str,
    ) -> io::Result<Option<Label>> {
        let (Some(label), Some(link)) = (self.labels.get(path), place_of(path)) else {
            return Ok(None);
        };
        let id = DatabaseId {
            link: key_of(link),
            name: database.into(),
        };
        let arrival = DownloadStore::of(master).arrival(&label.key).unwrap_or_default();
        let rebuilds = target
            .stack
            .iter()
            .filter_map(|entry| arrival.rebuilds.get(&entry.push))
            .filter(|rebuild| rebuild.link == id.link);
        Ok(Some(Label {
            rebuild: rebuilds.map(|rebuild| rebuild.at).fold(label.rebuild, i64::max),
            standing: Databases::read(master)?.standing(&id, &label.key),
            ..label.clone()
        }))
    }

    /// Tells apart the times that one revision has had.
    pub fn stamps(&self) -> impl Iterator<Item = &Option<FileStamp>> {
        self.arrivals.iter().map(|(_, stamp)| stamp)
    }

    /// Whether a push has changed the times of a release since they were read.
    pub fn has_old_times(&self) -> bool {
        self.arrivals.iter().any(|(file, stamp)| stamp_of(file).ok() != *stamp)
    }

    pub fn failure(&self, path: &BStr) -> Option<&String> {
        self.shapes.get(path)?.as_ref().err()
    }

    pub fn failures(&self) -> usize {
        self.shapes.values().filter(|download| download.is_err()).count()
    }
}

fn label_of(tree: &TreeState, path: &[u8], pinned: &Pinned) -> Label {
    let link = place_of(path).map(key_of);
    let rebuild = tree
        .rebuild
        .as_ref()
        .filter(|rebuild| link.as_ref() == Some(&rebuild.link));
    Label {
        key: pinned.key.clone(),
        commit: (pinned.download.transport == Transport::Git).then(|| pinned.pin.clone()),
        rebuild: rebuild.map_or(0, |rebuild| rebuild.at),
        standing: None,
    }
}

/// Adds the members of a download to `entries`. `template` gives the path of the download. A member is left out where `entries` has an
/// object of the site or of another download already.
fn add(entries: &mut Manifest, template: &Entry, release: &Release) -> io::Result<()> {
    let Release {
        members, is_program, ..
    } = release;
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
                entry.mode = if *executable || (*is_program && is_top) {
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
        release.mark(&mut entry, key);
        added.push(entry);
    }
    added.sort_by(|one, other| manifest_order(&one.path, &other.path));
    entries.merge(&Manifest::of(&added)?)
}
