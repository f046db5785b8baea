//! The number of pending updates. Counting starts the package manager, so a run of the agent only reads the last count.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bstr::ByteSlice;
use serde::{Deserialize, Serialize};

use super::Updates;
use dsau_base::sys::{Paths, child, clock};
use dsau_transfer::state::Store;

const FILE: &str = "updates";
const TIMEOUT: Duration = Duration::from_secs(120);

struct Manager {
    /// A query that neither uses the network nor changes anything.
    command: &'static [&'static str],
    /// Whether a line of its output stands for an update.
    is_update: fn(&[u8]) -> bool,
    /// Files that change with the installed packages. The first that exists counts.
    databases: &'static [&'static str],
    /// Directories with the package lists, and how the names of their indexes end.
    lists: &'static [&'static str],
    indexes: &'static [&'static str],
}

const RPM_DATABASES: &[&str] = &[
    "/var/lib/rpm/rpmdb.sqlite",
    "/var/lib/rpm/Packages.db",
    "/var/lib/rpm/Packages",
];

static MANAGERS: [Manager; 3] = [
    Manager {
        command: &[
            "/usr/bin/apt-get",
            "--simulate",
            "-o",
            "Debug::NoLocking=true",
            "dist-upgrade",
        ],
        // `Inst NAME [OLD] (NEW ...)`; a new dependency has no old version.
        is_update: |line| line.starts_with(b"Inst ") && line.fields().nth(2).is_some_and(|old| old.starts_with(b"[")),
        databases: &["/var/lib/dpkg/status"],
        lists: &["/var/lib/apt/lists"],
        indexes: &["Release", "Packages", "Packages.lz4", "Packages.gz"],
    },
    Manager {
        command: &[
            "/usr/bin/dnf",
            "--quiet",
            "--cacheonly",
            "repoquery",
            "--upgrades",
            "--latest-limit=1",
            "--queryformat=update %{name}.%{arch}\n",
        ],
        is_update: |line| line.starts_with(b"update "),
        databases: RPM_DATABASES,
        lists: &["/var/cache/dnf", "/var/cache/libdnf5"],
        indexes: &["repomd.xml"],
    },
    Manager {
        command: &[
            "/usr/bin/zypper",
            "--non-interactive",
            "--no-refresh",
            "--xmlout",
            "list-updates",
        ],
        is_update: |line| line.trim_start().starts_with(b"<update "),
        databases: RPM_DATABASES,
        lists: &["/var/cache/zypp/raw"],
        indexes: &["repomd.xml"],
    },
];

/// What a count was made from: the last change of the installed packages, and of the lists in seconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Basis {
    installed: (i64, i64),
    lists: i64,
}

fn installed(paths: &Paths, manager: &Manager) -> Option<(i64, i64)> {
    let meta = manager
        .databases
        .iter()
        .find_map(|file| paths.at(file).metadata().ok())?;
    Some((meta.mtime(), meta.mtime_nsec()))
}

/// When the newest index below a directory was written.
fn fetched(dir: &Path, indexes: &[&str], depth: usize) -> Option<i64> {
    let time = |entry: fs::DirEntry| {
        let (meta, name) = (entry.metadata().ok()?, entry.file_name());
        if meta.is_dir() && name != "partial" {
            return fetched(&entry.path(), indexes, depth.checked_sub(1)?);
        }
        let is_index = indexes.iter().any(|end| name.as_encoded_bytes().ends_with_str(end));
        // The time of modification is that of the server.
        is_index.then(|| meta.ctime())
    };
    fs::read_dir(dir).ok()?.flatten().filter_map(time).max()
}

fn stored(paths: &Paths) -> Option<(Basis, u64)> {
    serde_json::from_slice(&Store::reading(&paths.state()).cached(FILE)?.0).ok()
}

/// `None` if there is no count, or if packages were installed or removed since.
pub(super) fn last_count(paths: &Paths) -> Option<Updates> {
    let (basis, count) = stored(paths)?;
    let is_current = |manager: &Manager| installed(paths, manager) == Some(basis.installed);
    MANAGERS.iter().any(is_current).then(|| Updates {
        count,
        age: u64::try_from(clock::seconds().saturating_sub(basis.lists)).unwrap_or(0),
    })
}

/// Counts again if the packages or their lists have changed. A machine without package lists has no count.
pub fn refresh(paths: &Paths) -> io::Result<()> {
    let find = |manager: &'static Manager| {
        let lists = manager
            .lists
            .iter()
            .map(|dir| fetched(&paths.at(dir), manager.indexes, 2));
        let basis = Basis {
            installed: installed(paths, manager)?,
            lists: lists.max()??,
        };
        let program: PathBuf = paths.at(manager.command[0]);
        program.exists().then_some((manager, program, basis))
    };
    let Some((manager, program, basis)) = MANAGERS.iter().find_map(find) else {
        return stored(paths).map_or(Ok(()), |_| Store::open(&paths.state())?.cache(FILE, b""));
    };
    if stored(paths).is_some_and(|(known, _)| known == basis) {
        return Ok(());
    }
    let mut command = Command::new(&program);
    let output = child::output(command.args(&manager.command[1..]).env("LC_ALL", "C"), TIMEOUT)?;
    if !output.status.success() {
        let cause = output.stderr.lines().next_back().unwrap_or_default().to_str_lossy();
        return Err(io::Error::other(format!("{} failed: {cause}", program.display())));
    }
    let count = output.stdout.lines().filter(|line| (manager.is_update)(line)).count();
    Store::open(&paths.state())?.cache(FILE, &serde_json::to_vec(&(basis, count))?)
}
