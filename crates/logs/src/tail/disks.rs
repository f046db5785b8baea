//! Logs on the file systems of cluster packages, here called disks. The position in a log belongs to the disk that holds the log.
//!
//! A disk is *open* while it is mounted here and this process may use its logs. A file on a disk is followed only while that disk is open.
//! A local file is followed only while no disk is mounted over it. At other times the file's progress is *parked*: it is kept in the
//! state, and scans know nothing of it.
//!
//! Each commit is copied to the open disks. That copy comes last, so a crash can make the next node repeat one commit, but not skip one.
//! When a disk is opened, its copy replaces the parked progress if another node has written it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirEntryExt;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

use dsau_base::digest::{blake3, hex};
use dsau_base::sys::Paths;
use dsau_base::sys::mount_table::Mounts;
use dsau_base::text::error_text;
use dsau_cluster::package::text_logs::{self, POSITIONS, PackageMount};
use serde::{Deserialize, Serialize};

use super::file::{Followed, Progress, Stamp, mount_depth};
use super::logs::{Found, resolve, unreadable};
use super::{MAX_DELAY, Tailer};
use crate::Error;
use crate::error::optional;
use crate::spool::put_loss;

/// How often the configuration of the cluster is read.
const CONFIGURATION_INTERVAL: Duration = Duration::from_secs(10);

/// The functions of [`text_logs`] that need real packages.
pub trait Cluster {
    fn mounted(&self) -> Vec<PackageMount>;
    fn unmounted(&self) -> Vec<PathBuf>;
    fn save_positions(&self, mount: &PackageMount, text: &str) -> io::Result<()>;
}

impl Cluster for Paths {
    fn mounted(&self) -> Vec<PackageMount> {
        text_logs::mounted(self)
    }

    fn unmounted(&self) -> Vec<PathBuf> {
        text_logs::unmounted(self)
    }

    fn save_positions(&self, mount: &PackageMount, text: &str) -> io::Result<()> {
        text_logs::save_positions(self, mount, text)
    }
}

/// The mounted disks by their mount points. A disk with `None` was mounted by hand, so its positions cannot be written.
#[derive(Default, PartialEq, Eq)]
struct Table(BTreeMap<PathBuf, Option<PackageMount>>);

impl Table {
    /// The disk that holds a directory, or would hold it.
    fn disk_of(&self, dir: &Path) -> Option<&PathBuf> {
        if self.0.is_empty() {
            return None;
        }
        let real = resolve(dir);
        let holds =
            |point: &&PathBuf| real.starts_with(point) && !real.components().any(|part| part == Component::ParentDir);
        // Of nested mount points, the innermost sorts last.
        self.0.keys().rfind(holds)
    }

    /// Returns a function that finds the disk of a log. It resolves each directory only once.
    fn disks_of_logs<'a>(&'a self) -> impl FnMut(&Path) -> Option<&'a PathBuf> {
        let mut cache = HashMap::new();
        move |log| {
            if self.0.is_empty() {
                return None;
            }
            let dir = log.parent()?;
            *cache.entry(dir.to_path_buf()).or_insert_with(|| self.disk_of(dir))
        }
    }

    /// Whether files may be kept open on the disk: it was mounted by hand, or its package has started and no unmount is pending.
    fn is_ready(&self, point: &Path) -> bool {
        self.0
            .get(point)
            .is_some_and(|mount| mount.as_ref().is_none_or(|mount| mount.is_ready))
    }

    fn package(&self, point: &Path) -> Option<&String> {
        Some(&self.0.get(point)?.as_ref()?.package)
    }
}

/// The part of the [`super::state::State`] that is copied to a disk.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Positions {
    files: Vec<Progress>,
    copies: BTreeSet<(u64, Stamp)>,
    directories: BTreeSet<PathBuf>,
}

struct OpenDisk {
    package: Option<String>,
    /// A setting matches a file on it.
    has_logs: bool,
    /// What this process has last written to the disk.
    saved: Option<Positions>,
    /// Why the last save failed.
    problem: Option<String>,
    _lock: Option<File>,
}

pub struct Disks {
    pub cluster: Box<dyn Cluster>,
    pub parked: Vec<Progress>,
    /// See [`super::state::State::disks`].
    pub digests: BTreeMap<PathBuf, Option<String>>,
    /// The disks that were mounted at the start of this poll.
    table: Table,
    open: BTreeMap<PathBuf, OpenDisk>,
    /// Since when each disk that has logs has not been ready.
    waiting: BTreeMap<PathBuf, Instant>,
    /// The mount points of the packages that are not on this node, and when that was read.
    unmounted: Option<(Vec<PathBuf>, Instant)>,
}

impl Disks {
    pub fn new(paths: &Paths, digests: BTreeMap<PathBuf, Option<String>>) -> Self {
        Disks {
            cluster: Box::new(paths.clone()),
            parked: Vec::new(),
            digests,
            table: Table::default(),
            open: BTreeMap::new(),
            waiting: BTreeMap::new(),
            unmounted: None,
        }
    }

    /// The disks that packages have mounted, and known disks that were mounted by hand.
    fn read_table(&self) -> Table {
        let mounts = std::cell::LazyCell::new(|| Mounts::read().unwrap_or_default());
        let is_mounted = |point: &&PathBuf| mounts.at(point.as_os_str().as_bytes()).is_some();
        let mut table: BTreeMap<_, _> = self
            .digests
            .keys()
            .filter(is_mounted)
            .map(|point| (point.clone(), None))
            .collect();
        table.extend(
            self.cluster
                .mounted()
                .into_iter()
                .map(|mount| (mount.point.clone(), Some(mount))),
        );
        Table(table)
    }

    /// Begins a poll. Returns the mount points of the packages that are not on this node.
    pub fn refresh(&mut self) -> Vec<PathBuf> {
        let table = self.read_table();
        if let Some((_, read_at)) = &self.unmounted
            && (table != self.table || read_at.elapsed() > CONFIGURATION_INTERVAL)
        {
            self.unmounted = None;
        }
        self.table = table;
        let (points, _) = self
            .unmounted
            .get_or_insert_with(|| (self.cluster.unmounted(), Instant::now()));
        points.clone()
    }

    /// Whether a disk has come or gone during this poll.
    pub fn have_changed(&self) -> bool {
        self.read_table() != self.table
    }

    /// Notes the disk of each file that a scan has added.
    pub fn assign(&self, files: &mut [Followed]) {
        let mut disk_of = self.table.disks_of_logs();
        for file in files.iter_mut().filter(|file| file.progress.disk.is_none()) {
            file.progress.disk = disk_of(&file.progress.log.path).cloned();
        }
    }

    pub fn problems(&self) -> impl Iterator<Item = String> {
        self.waiting
            .iter()
            .filter(|(_, since)| since.elapsed() > MAX_DELAY)
            .map(|(point, _)| {
                format!(
                    "the logs in {} wait for their package to start or halt",
                    point.display()
                )
            })
            .chain(self.open.values().filter_map(|disk| disk.problem.clone()))
    }

    /// Parks the files that cannot be followed now, and brings back those that can.
    fn park(&mut self, files: &mut Vec<Followed>) {
        let mut disk_of = self.table.disks_of_logs();
        let mut is_reachable = |file: &Progress| match (&file.disk, disk_of(&file.log.path)) {
            // A file on a disk needs that disk to be open.
            (Some(own_disk), _) => self.open.contains_key(own_disk),
            // A local file must not be hidden by a disk.
            (None, covering_disk) => covering_disk.is_none(),
        };
        files.extend(self.parked.extract_if(.., |file| is_reachable(file)).map(Followed::new));
        let unreachable = files.extract_if(.., |file| !is_reachable(&file.progress));
        self.parked.extend(unreachable.map(|file| file.progress));
    }

    /// Assigns parked files to a disk that is opened for the first time.
    ///
    /// Until then, all parked files below its mount point count as local. Some of them may have been read on this very disk, for example
    /// by an earlier version that knew no disks, and those are assigned to it. The rest are local files that the mount hides.
    fn claim_parked(&mut self, point: &PathBuf) {
        let mut disk_of = self.table.disks_of_logs();
        let mut is_on_disk = |file: &Progress| {
            let path = &file.log.path;
            let mut entries = path.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
            // The path is on this disk, it was read at the same mount point, and its directory there has the file's inode.
            disk_of(path) == Some(point)
                && file.mount.is_none_or(|depth| depth == mount_depth(path))
                && entries.any(|entry| entry.ino() == file.inode)
        };

        let mut local: Vec<_> = self.parked.iter_mut().filter(|file| file.disk.is_none()).collect();
        // If one file of a log is on the disk, so are its other files.
        let logs: HashSet<PathBuf> = local
            .iter()
            .filter(|file| is_on_disk(file))
            .map(|file| file.log.path.clone())
            .collect();
        for file in local.iter_mut().filter(|file| logs.contains(&file.log.path)) {
            file.disk = Some(point.clone());
        }
    }

    /// Reads the positions on a disk. Returns `None` if there is nothing new: the disk has no positions, or it has the ones that this
    /// host last read or wrote. Positions of files that are not on this disk are dropped.
    fn load(&mut self, point: &PathBuf) -> io::Result<Option<Positions>> {
        let known = self.digests.entry(point.clone()).or_default();
        let text = optional(text_logs::read_positions(point))?;
        let Some(text) = text.filter(|text| Some(digest(text)) != *known) else {
            return Ok(None);
        };

        // The parser's error is dropped, because its message would quote the content of the file.
        let mut positions: Positions = serde_json::from_str(&text).map_err(|_| io::ErrorKind::InvalidData)?;
        *known = Some(digest(&text));
        let is_on_disk = |dir: &Path| self.table.disk_of(dir) == Some(point);
        positions.directories.retain(|dir| is_on_disk(dir));
        positions.files.retain_mut(|file| {
            file.disk = Some(point.clone());
            file.directory.take_if(|dir| !is_on_disk(dir));
            // An offset that no file can have shows a damaged entry.
            let mut marks = file.durable.iter().chain([&file.mark]);
            file.log.path.parent().is_some_and(is_on_disk) && marks.all(|mark| i64::try_from(mark.offset).is_ok())
        });
        Ok(Some(positions))
    }
}

fn digest(text: &str) -> String {
    hex(&blake3(text.as_bytes()))
}

impl Tailer {
    /// Opens the disks that are ready and have logs, and removes the logs of the other disks from `found`.
    pub(super) fn open_disks(&mut self, found: &mut Found) {
        let Disks { table, open, .. } = &mut self.disks;
        // Forget the open disks that are gone, or that belong to another package now.
        open.retain(|point, disk| table.0.contains_key(point) && table.package(point) == disk.package.as_ref());
        self.disks.park(&mut self.files);

        let Disks {
            table,
            open,
            parked,
            waiting,
            ..
        } = &mut self.disks;
        // The mounted disks that have logs and are not open yet.
        let logs = found.logs.keys().chain(found.packed.keys()).map(PathBuf::as_path);
        let (ready, unready): (BTreeSet<_>, BTreeSet<_>) = logs
            .filter_map(table.disks_of_logs())
            .chain(parked.iter().flat_map(|file| &file.disk))
            .filter(|point| table.0.contains_key(*point) && !open.contains_key(*point))
            .cloned()
            .partition(|point| table.is_ready(point));
        waiting.retain(|point, _| unready.contains(point));
        for point in unready {
            waiting.entry(point).or_insert_with(Instant::now);
        }
        for point in ready {
            self.open_disk(point);
        }

        // Hide from the scan the logs on disks that are not open, and note which open disks have logs.
        let mut disk_of = self.disks.table.disks_of_logs();
        for logs in [&mut found.logs, &mut found.packed] {
            logs.retain(|log, _| disk_of(log).is_none_or(|point| self.disks.open.contains_key(point)));
        }

        let with_logs: HashSet<_> = found
            .logs
            .keys()
            .chain(found.packed.keys())
            .filter_map(|log| disk_of(log))
            .collect();
        for (point, disk) in &mut self.disks.open {
            disk.has_logs = with_logs.contains(point);
        }
    }

    fn open_disk(&mut self, point: PathBuf) {
        let disks = &mut self.disks;
        let package = disks.table.package(&point);
        let disk = OpenDisk {
            package: package.cloned(),
            has_logs: false,
            saved: None,
            problem: None,
            // The lock makes a halt of the package wait until the files are closed. The disk is opened even if the lock cannot be taken;
            // a halt then kills this process instead.
            _lock: package.and_then(|name| text_logs::hold(&self.paths, name).ok()),
        };

        if !disks.digests.contains_key(&point) {
            disks.claim_parked(&point);
        }
        match disks.load(&point) {
            Ok(None) => {}
            Ok(Some(positions)) => {
                disks.parked.retain(|file| file.disk.as_ref() != Some(&point));
                disks.parked.extend(positions.files);
                self.copies.extend(positions.copies);
                self.directories.extend(positions.directories);
            }
            Err(error) => {
                let cause = unreadable(&point.join(POSITIONS), &error);
                let message = format!("lines of the logs in {} may be repeated: {cause}", point.display());
                put_loss(&message, &mut self.spool.pending);
            }
        }
        disks.open.insert(point, disk);
        disks.park(&mut self.files);
    }

    /// Commits and closes the disks that are about to be unmounted. Their next node reads what is left.
    pub(super) fn close_disks(&mut self) -> Result<(), Error> {
        let Disks { table, open, .. } = &self.disks;
        for point in Vec::from_iter(open.keys().filter(|point| !table.is_ready(point)).cloned()) {
            self.commit()?;
            let own = self
                .files
                .iter()
                .filter(|file| file.progress.disk.as_ref() == Some(&point));
            for file in own.filter(|file| file.content.is_some() && !file.is_read()) {
                log::warn!(
                    "the rest of {} waits for the next start of its package",
                    file.progress.log.path.display()
                );
            }

            // The disk's lock must be held until its files are closed.
            let disk = self.disks.open.remove(&point);
            self.disks.park(&mut self.files);
            if let Some(problem) = disk.and_then(|disk| disk.problem) {
                log::warn!("{problem}");
            }
        }
        Ok(())
    }

    /// Copies the progress, which must be committed, to the open disks.
    pub(super) fn save_positions(&mut self) {
        let Disks {
            table,
            open,
            cluster,
            digests,
            ..
        } = &mut self.disks;
        for (point, disk) in open {
            let Some(mount) = table
                .0
                .get(point)
                .and_then(Option::as_ref)
                .filter(|mount| mount.is_writable)
            else {
                continue;
            };

            let files: Vec<&mut Followed> = self
                .files
                .iter_mut()
                .filter(|file| file.progress.disk.as_ref() == Some(point))
                .collect();
            let directories = self.directories.iter().filter(|dir| table.disk_of(dir) == Some(point));
            let positions = Positions {
                files: files.iter().map(|file| file.progress.clone()).collect(),
                copies: self.copies.clone(),
                directories: directories.cloned().collect(),
            };

            let is_used = disk.has_logs || files.iter().any(|file| file.content.is_some());
            // Unchanged positions are written again if their file has been removed or has changed its owner since.
            let is_saved = || disk.saved.as_ref() == Some(&positions) && text_logs::open_positions(point).is_ok();
            if !is_used || is_saved() {
                continue;
            }

            let save = || {
                // Sync the logs first. Otherwise a power cut could leave a position beyond the end of its log.
                files.into_iter().try_for_each(Followed::sync)?;
                let text = serde_json::to_string(&positions)?;
                cluster.save_positions(mount, &text).map(|()| digest(&text))
            };
            match save() {
                Ok(digest) => {
                    digests.insert(point.clone(), Some(digest));
                    disk.saved = Some(positions);
                    disk.problem = None;
                }
                Err(error) => {
                    let path = point.join(POSITIONS);
                    let why = error_text(&error);
                    disk.problem = Some(format!(
                        "cannot write {}, so another node would repeat lines: {why}",
                        path.display()
                    ));
                }
            }
        }
    }
}
