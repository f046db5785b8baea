//! The downloads that a master has fetched, unpacked.
//!
//! A revision has only the small file that names a download. So the history, the check and the guards of a push see one file, and an
//! unchanged download is never copied. `staging/unpacked` puts the members in its place when the revision is served.
//!
//! Each download has an index, which is written after its contents. Releases share the contents that they have in common. Writers hold
//! the push lock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice};
use serde::{Deserialize, Serialize};

use crate::Master;
use crate::history::{Contents, ObjectKind, Rebuild, TreeState, path_of};
use dsau_download::{Content, DownloadError, Fetched, Member};
use dsau_policy::download::{DOWNLOAD_SUFFIX, Download, MAX_DOWNLOAD_FILE, served_path};
use dsau_policy::role_paths::RolePath;
use dsau_policy::{Outline, PolicyError};
use dsau_transfer::state::{Store, key_of};

/// The prefix of the file name of each index.
const INDEX: &str = "index.";

/// The suffix of the file beside an index that has the warnings about the download, until a push has shown them.
const WARNINGS: &str = ".warnings";
/// The suffix of the file beside an index that has its [`Arrival`].
const ARRIVAL: &str = ".arrival";

/// The limits on what is kept of the downloads that no revision in use has.
#[derive(Clone, Copy)]
pub(crate) struct Spare {
    downloads: usize,
    bytes: u64,
}

pub(crate) const SPARE: Spare = Spare {
    downloads: 20,
    bytes: 1 << 30,
};

/// The members of a download by their paths, which are escaped by [`key_of`]. The empty path is the download itself.
pub(crate) type Index = BTreeMap<String, Stored>;

/// A member of a download: a directory, file or link that it unpacks to.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Stored {
    #[serde(rename = "d")]
    Directory,
    /// The digest is BLAKE3, in hexadecimal.
    #[serde(rename = "f")]
    File {
        digest: String,
        size: u64,
        executable: bool,
    },
    /// The target is escaped by [`key_of`].
    #[serde(rename = "l")]
    Link(String),
}

/// When a release has been pushed, in nanoseconds since the epoch; see `push/arrivals`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Arrival {
    /// The last push that has put it in the place of another release.
    pub latest: i64,
    /// By the escaped paths in the site that have had it. A group for staging and one for production get it at different times.
    pub tenures: BTreeMap<String, Tenure>,
    /// The members that an earlier release has brought, by their keys in the index.
    pub earlier: BTreeMap<String, i64>,
    /// The orders to build it again, by the numbers of their pushes. Each also holds in the later revisions of its hosts, which may
    /// have missed it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rebuilds: BTreeMap<u64, Rebuild>,
}

/// When one path of the site has had a release.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tenure {
    /// The last push that has put it there.
    pub began: i64,
    /// The last push that has put another release in its place.
    pub superseded: Option<i64>,
}

impl Arrival {
    /// The time of the push that has brought the content of a member.
    pub fn time_of(&self, member: &str) -> i64 {
        self.earlier.get(member).copied().unwrap_or(self.latest)
    }
}

/// The digests and sizes of the files in an index.
pub(crate) fn contents_of(index: &Index) -> impl Iterator<Item = (&String, u64)> {
    index.values().filter_map(|member| match member {
        Stored::File { digest, size, .. } => Some((digest, *size)),
        _ => None,
    })
}

/// A download of a revision.
pub(crate) struct Pinned {
    pub download: Download,
    /// The checksum or commit that the fetched content must have.
    pub pin: String,
    /// The file name of the index. It depends on the address as well as on the pin. So if somebody changes the address and forgets the pin,
    /// the download is fetched again, and the wrong pin is noticed.
    pub key: String,
}

impl Pinned {
    fn parse(file: &str, text: &[u8]) -> Result<Pinned, PolicyError> {
        let download = Download::parse(file, text)?;
        let pin = download.pin()?;
        // Stored keys depend on this form.
        let mut parts = serde_json::json!([
            download.transport.pin_key(),
            download.address,
            download.reference,
            download.take,
            pin
        ]);
        if !download.exclude.is_empty() || download.decompress {
            parts = serde_json::json!([parts, download.exclude, download.decompress]);
        }
        let key = format!("{INDEX}{}", blake3::hash(parts.to_string().as_bytes()).to_hex());
        Ok(Pinned { download, pin, key })
    }
}

/// The downloads that hosts may get of a tree with this policy, by the paths at which they are served.
pub(crate) fn of_tree(
    master: &Master,
    tree: &TreeState,
    outline: &Outline,
) -> BTreeMap<BString, Result<Pinned, PolicyError>> {
    let mut all = BTreeMap::new();
    if !outline.site_rules().has_downloads {
        return all;
    }
    for (key, object) in tree.objects.iter().filter(|(key, _)| key.ends_with(DOWNLOAD_SUFFIX)) {
        let path = path_of(key);
        // A download in a role counts only if the policy uses that role. One outside the roles always counts.
        let is_used = |RolePath { role, .. }| outline.roles().contains(role) && outline.uses_role(role);
        if object.kind == ObjectKind::File
            && RolePath::of(&path).is_none_or(is_used)
            && let Some(served) = served_path(&path)
        {
            let text = master
                .contents()
                .text(&object.digest, MAX_DOWNLOAD_FILE)
                .unwrap_or_default();
            all.insert(served.into(), Pinned::parse(&path.to_str_lossy(), &text));
        }
    }
    all
}

impl Master {
    /// The path of the first file in the working tree that names a download.
    pub fn first_download(&self) -> io::Result<Option<BString>> {
        let tree = TreeState::read(self.tree(), &TreeState::default())?;
        Ok(tree
            .objects
            .keys()
            .map(|key| path_of(key))
            .find(|path| served_path(path).is_some()))
    }

    /// Whether the master keeps any download that it has fetched.
    pub fn has_downloads(&self) -> bool {
        DownloadStore::of(self)
            .dir
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_some())
    }
}

#[derive(Debug)]
pub enum CacheError {
    /// The address has delivered nothing. It may do so for the master.
    Unavailable(PolicyError),
    /// A push would refuse the download too.
    Refused(PolicyError),
}

/// Fetches a download into a store of its own below `cache`, unless it is there already, and returns the directory of that store.
/// A master into whose `records/downloads` that directory is copied need not fetch it. `text` is the content of the `.cfdownload` file.
pub fn fetch_into_cache(cache: &Path, file: &str, text: &[u8]) -> Result<PathBuf, CacheError> {
    let Pinned { download, pin, key } = Pinned::parse(file, text).map_err(CacheError::Refused)?;
    let store = DownloadStore::at(cache.join(key.trim_start_matches(INDEX)));
    if store.whole_index(&key).is_some() {
        return Ok(store.dir);
    }

    let is_stored = |_: &Content| false;
    dsau_download::fetch(&download, Some(&pin), &is_stored, &mut |_| {})
        .and_then(|fetched| store.add(&key, &fetched, &is_stored))
        .map_err(|error| {
            let kind = if error.is_unavailable {
                CacheError::Unavailable
            } else {
                CacheError::Refused
            };
            kind(PolicyError::new(&download.pos, error.message).with_hint(error.hint))
        })?;
    Ok(store.dir)
}

pub(crate) struct DownloadStore {
    dir: PathBuf,
    pub contents: Contents,
}

impl DownloadStore {
    pub fn of(master: &Master) -> DownloadStore {
        DownloadStore::at(master.records().join("downloads"))
    }

    fn at(dir: PathBuf) -> DownloadStore {
        DownloadStore {
            contents: Contents::of(&dir),
            dir,
        }
    }

    /// Reads the index with this key. Returns `None` if the download was not fetched.
    pub fn index(&self, key: &str) -> io::Result<Option<Index>> {
        Store::peek(&self.dir.join(key))
    }

    /// The index with this key, if the store has it and all its contents, each with its size.
    pub fn whole_index(&self, key: &str) -> Option<Index> {
        let index = self.index(key).ok()??;
        let contents = contents_of(&index).map(|(digest, size)| (digest.as_str(), size));
        self.contents.missing(contents).is_empty().then_some(index)
    }

    /// The warnings about a download that no push has shown yet.
    pub fn warnings(&self, key: &str) -> Vec<String> {
        Store::load(&self.dir.join(format!("{key}{WARNINGS}")))
    }

    pub fn forget_warnings(&self, key: &str) -> io::Result<()> {
        self.remove(&format!("{key}{WARNINGS}"))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let store = Store::open(&self.dir)?;
        store.remove(name)?;
        store.remove(&format!("{name}.lock"))
    }

    pub fn arrival_file(&self, key: &str) -> PathBuf {
        self.dir.join(format!("{key}{ARRIVAL}"))
    }

    /// `None` for a download that only a preview has fetched, or a master before version 0.7.0.
    pub fn arrival(&self, key: &str) -> Option<Arrival> {
        Store::load(&self.arrival_file(key))
    }

    pub fn set_arrival(&self, key: &str, arrival: &Arrival) -> io::Result<()> {
        Store::open(&self.dir)?.put(&format!("{key}{ARRIVAL}"), arrival)
    }

    /// Stores the contents of a download that are not stored yet, and then its index.
    pub fn add(&self, key: &str, fetched: &Fetched, is_stored: &dyn Fn(&Content) -> bool) -> Result<(), DownloadError> {
        let mut index = Index::new();
        let mut new = HashSet::new();
        for (path, member) in &fetched.members {
            let stored = match member {
                Member::Directory => Stored::Directory,
                Member::Link(target) => Stored::Link(key_of(target)),
                Member::File { content, is_executable } => {
                    if !is_stored(content) {
                        new.insert(*content);
                    }
                    Stored::File {
                        digest: content.digest.to_string(),
                        size: content.size,
                        executable: *is_executable,
                    }
                }
            };
            index.insert(key_of(path), stored);
        }

        let store = Store::open(&self.dir)?;
        let batch = self.contents.batch(new.iter().map(|content| content.size).sum())?;
        fetched.read(new, &mut |content, reader| {
            let (digest, _) = batch.add(reader)?;
            if digest != content.digest.to_string() {
                return Err(io::Error::other("it changed while being read"));
            }
            Ok(())
        })?;
        batch.commit()?;
        if !fetched.warnings.is_empty() {
            store.put(&format!("{key}{WARNINGS}"), &fetched.warnings)?;
        }
        Ok(store.put(key, &index)?)
    }

    /// Keeps the downloads `in_use`, and the newest others. Also removes what a failed or killed push has stored.
    pub fn prune(&self, in_use: &HashSet<String>, mut spare: Spare) -> io::Result<()> {
        Store::open(&self.dir)?;

        // The downloads in use come first, and then the spare ones, newest first.
        let mut keys = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let key = entry.file_name().to_string_lossy().into_owned();
            if key.strip_prefix(INDEX).is_some_and(|rest| !rest.contains('.')) {
                let is_spare = !in_use.contains(&key);
                let modified = entry.metadata()?.modified()?;
                keys.push((is_spare, Reverse(modified), key));
            }
        }
        keys.sort();

        let mut kept = HashSet::<String>::new();
        for (is_spare, _, key) in keys {
            let index = match self.index(&key) {
                Err(error) if !is_spare => return Err(error),
                read => read.ok().flatten().unwrap_or_default(),
            };
            // A content that is shared with a download that is kept already takes no further space.
            let added = Vec::from_iter(contents_of(&index).filter(|(digest, _)| !kept.contains(*digest)));
            let bytes: u64 = added.iter().map(|(_, size)| size).sum();
            let exceeds_limits = spare.downloads == 0 || bytes > spare.bytes;
            // The index is empty if it could not be read.
            if is_spare && (index.is_empty() || exceeds_limits) {
                self.remove(&key)?;
                self.remove(&format!("{key}{ARRIVAL}"))?;
                self.forget_warnings(&key)?;
                continue;
            }

            if is_spare {
                spare.downloads -= 1;
                spare.bytes -= bytes;
            }
            kept.extend(added.into_iter().map(|(digest, _)| digest.clone()));
        }
        self.contents.keep_only(&kept);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::testing::Site;

    #[test]
    fn pruning_spares_what_is_in_use() {
        let site = Site::new();
        let store = DownloadStore::of(&site.master);
        let indexes = Store::open(&store.dir).unwrap();
        for release in 1..=4 {
            let batch = store.contents.batch(0).unwrap();
            let index = Index::from_iter(["shared".into(), release.to_string()].map(|text| {
                let (digest, size) = batch.add(&mut text.as_bytes()).unwrap();
                (
                    text,
                    Stored::File {
                        digest,
                        size,
                        executable: false,
                    },
                )
            }));

            batch.commit().unwrap();
            let key = format!("{INDEX}{release}");
            indexes.put(&key, &index).unwrap();
            fs::File::open(store.dir.join(key))
                .unwrap()
                .set_modified(UNIX_EPOCH + Duration::from_secs(release))
                .unwrap();
        }

        for (downloads, bytes, expected) in [(2, 9, &[1, 3, 4][..]), (9, 1, &[1, 4]), (0, 0, &[1])] {
            store
                .prune(&[format!("{INDEX}1")].into(), Spare { downloads, bytes })
                .unwrap();
            let is_whole = |index: Index| contents_of(&index).all(|(digest, size)| store.contents.has(digest, size));
            let is_kept = |release: &u8| store.index(&format!("{INDEX}{release}")).unwrap().is_some_and(is_whole);
            assert_eq!(Vec::from_iter((1..=4).filter(is_kept)), expected);
            assert_eq!(store.contents.names().len(), expected.len() + 1);
        }
    }
}
