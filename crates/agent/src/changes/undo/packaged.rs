//! Objects that the agent created, and that a package installed afterwards has adopted. A revert does not remove packages, so it
//! must not remove these objects either: a file gets the version that the package manager left beside it, or else it stays.

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bstr::{BString, ByteSlice};

use super::{FileState, ObjectChange, ObjectState, Restore, path_of, resolve_parent};
use crate::rules::promise::BytesPath;
use dsau_base::sys::process::{self, Argv, Command};
use dsau_transfer::fsx::Place;

/// What dpkg(1), ucf(1) and rpm(8) append to the name of their version of a file that exists already.
const DEFAULT_SUFFIXES: [&str; 3] = [".dpkg-dist", ".ucf-dist", ".rpmnew"];
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// What a revert does with an object that a package has adopted.
pub(super) enum Adoption {
    /// The object is a directory. It stays, and is not reported.
    Directory,
    /// The object stays, because the package with this name has left no other version of it.
    Kept(String),
    /// The file is replaced by the package's own version.
    Replaced(DefaultFile),
}

/// A package's own version of a configuration file.
pub(super) struct DefaultFile {
    path: PathBuf,
    pub state: ObjectState,
}

struct Entry {
    path: PathBuf,
    package: String,
    /// Seconds since the epoch.
    installed_at: i64,
}

/// The objects of recently installed packages, by file name: a package may list `/lib/x` for `/usr/lib/x`.
#[derive(Default)]
pub(super) struct PackagedFiles {
    by_name: HashMap<OsString, Vec<Entry>>,
    /// For each name that was asked for: the indexes of its entries by their paths without links. Thousands of files may share a name.
    resolved: RefCell<HashMap<OsString, HashMap<PathBuf, Vec<usize>>>>,
}

impl PackagedFiles {
    /// Reads the packages that were installed since these logs first created an object. A database that cannot be read counts as
    /// empty, because it must not prevent a revert.
    pub fn since(logs: &[Restore]) -> PackagedFiles {
        let mut files = PackagedFiles::default();
        let creating = logs
            .iter()
            .filter(|log| log.changes().any(|change| change.was == ObjectState::Nothing));
        if let Some(since) = creating.map(|log| log.record.header.at).min() {
            if has_dpkg() {
                files.read_dpkg(since);
            } else {
                files.read_rpm(since);
            }
        }
        files
    }

    fn add(&mut self, path: &[u8], package: &str, installed_at: i64) {
        let path = path.as_bstr().as_path().to_path_buf();
        let package = package.into();
        let name = path.file_name().unwrap_or_default().into();
        self.by_name.entry(name).or_default().push(Entry {
            path,
            package,
            installed_at,
        });
    }

    fn read_dpkg(&mut self, since: i64) {
        // Each line has a package and a path.
        let ucf = fs::read("/var/lib/ucf/registry").unwrap_or_default();
        for entry in fs::read_dir("/var/lib/dpkg/info").into_iter().flatten().flatten() {
            let name = entry.file_name();
            let Some(package) = name.to_str().and_then(|name| name.strip_suffix(".list")) else {
                continue;
            };

            let installed_at = entry.metadata().map_or(0, |meta| meta.mtime());
            if installed_at < since {
                continue;
            }

            let package = package.split_once(':').map_or(package, |(name, _architecture)| name);
            let list = fs::read(entry.path()).unwrap_or_default();
            let registered = ucf
                .lines()
                .filter(|line| line.fields().next() == Some(package.as_bytes()));
            for path in list.lines().chain(registered.filter_map(|line| line.fields().nth(1))) {
                self.add(path, package, installed_at);
            }
        }
    }

    fn read_rpm(&mut self, since: i64) {
        for line in rpm(&["-qa", "--queryformat", "%{INSTALLTIME} %{NAME}\\n"]) {
            if let Some((time, package)) = line.to_str_lossy().split_once(' ')
                && let Ok(installed_at) = time.parse()
                && installed_at >= since
            {
                for path in rpm(&["-ql", "--noghost", "--", package]) {
                    self.add(&path, package, installed_at);
                }
            }
        }
    }

    /// The first entry for this path of a package that was installed at that time or later.
    fn find(&self, path: &Path, since: i64) -> Option<&Entry> {
        let name = path.file_name()?;
        let entries = self.by_name.get(name)?;
        let mut resolved = self.resolved.borrow_mut();
        let by_path = resolved.entry(name.into()).or_insert_with(|| {
            let mut by_path = HashMap::<PathBuf, Vec<usize>>::new();
            for (index, entry) in entries.iter().enumerate() {
                // The directory may be missing for now.
                let real = resolve_parent(&entry.path).unwrap_or_else(|| entry.path.clone());
                by_path.entry(real).or_default().push(index);
            }
            by_path
        });
        let indexes = by_path.get(&resolve_parent(path)?)?;
        indexes
            .iter()
            .map(|index| &entries[*index])
            .find(|entry| entry.installed_at >= since)
    }

    /// How a package that was installed after the start of this log has adopted the object that `change` created. `None` if no such
    /// package has it, so that the change is reverted as usual. That includes a file of an older package, which somebody had deleted
    /// before the agent created it anew.
    pub fn adoption(&self, log: &Restore, change: &ObjectChange) -> Option<Adoption> {
        if change.was != ObjectState::Nothing {
            return None;
        }
        let path = path_of(change.location());
        let entry = self.find(&path, log.record.header.at)?;
        if path.symlink_metadata().ok()?.is_dir() {
            return Some(Adoption::Directory);
        }
        Some(DefaultFile::beside(&path).map_or_else(|| Adoption::Kept(entry.package.clone()), Adoption::Replaced))
    }
}

/// Tells which installed package has a file. It reads the database of dpkg once.
#[derive(Default)]
pub struct PackageOwners(OnceCell<Option<PackagedFiles>>);

impl PackageOwners {
    pub fn of(&self, path: &Path) -> Option<String> {
        let read = || {
            if !has_dpkg() {
                return None;
            }
            let mut files = PackagedFiles::default();
            files.read_dpkg(0);
            Some(files)
        };
        // Without dpkg there is no list of all files, and rpm is asked for each path.
        let Some(files) = self.0.get_or_init(read) else {
            let lines = rpm(&["-qf", "--queryformat", "owner %{NAME}\\n", "--", path.to_str()?]);
            return lines
                .iter()
                .find_map(|line| Some(line.strip_prefix(b"owner ")?.to_str_lossy().into_owned()));
        };

        files.find(path, 0).map(|entry| entry.package.clone())
    }
}

fn has_dpkg() -> bool {
    fs::metadata("/var/lib/dpkg/status").is_ok_and(|meta| meta.len() > 0)
}

/// The lines that rpm(8) prints; none if it cannot be run.
fn rpm(arguments: &[&str]) -> Vec<BString> {
    let words = ["/bin/rpm"].iter().chain(arguments).map(|word| BString::from(*word));
    let mut command = Command::new(Argv::Direct(words.collect()));
    command.timeout = Some(QUERY_TIMEOUT);
    let mut lines = Vec::new();
    let _ = process::run(&command, &mut |line| lines.push(line.into()));
    lines
}

impl DefaultFile {
    fn beside(file: &Path) -> Option<DefaultFile> {
        DEFAULT_SUFFIXES.iter().find_map(|suffix| {
            let mut path = file.to_path_buf();
            path.as_mut_os_string().push(suffix);
            let meta = Place::of(&path).ok()?.look().ok()??;
            let state = ObjectState::File(FileState::of(&meta));
            (meta.is_file() && meta.nlink() == 1).then_some(DefaultFile { path, state })
        })
    }

    pub fn open(&self) -> io::Result<File> {
        let place = Place::of(&self.path)?;
        place.dir.read(place.name())
    }
}
