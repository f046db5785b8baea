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

/// A package manager, and how to count its pending updates.
struct Manager {
    /// The paths of its program. The first that exists is used.
    programs: &'static [&'static str],
    /// A query that neither uses the network nor changes anything.
    arguments: &'static [&'static str],
    /// Its exit statuses that are no failure.
    statuses: &'static [i32],
    /// The packages in its output that an upgrade would install.
    count: fn(&[u8]) -> usize,
    /// The directories with its holds, locks and priorities.
    settings: &'static [&'static str],
    /// Files that change with the installed packages. The first that exists counts.
    databases: &'static [&'static str],
    /// Directories with the package lists, and a part of the name of each index that a refresh touches.
    lists: &'static [&'static str],
    indexes: &'static [&'static str],
}

const RPM_DATABASES: &[&str] = &[
    "/var/lib/rpm/rpmdb.sqlite",
    "/var/lib/rpm/Packages.db",
    "/var/lib/rpm/Packages",
    "/usr/lib/sysimage/rpm/rpmdb.sqlite",
];

const DNF: &[&str] = &["/usr/bin/dnf5", "/usr/bin/dnf"];

static MANAGERS: [Manager; 3] = [
    Manager {
        programs: &["/usr/bin/apt-get"],
        arguments: &["--simulate", "-o", "Debug::NoLocking=true", "dist-upgrade"],
        statuses: &[0],
        count: |output| {
            // `Inst NAME [OLD] (NEW ...)`; a new dependency has no old version.
            let has_old_version = |line: &&[u8]| line.fields().nth(2).is_some_and(|old| old.starts_with(b"["));
            output
                .lines()
                .filter(|line| line.starts_with(b"Inst "))
                .filter(has_old_version)
                .count()
        },
        settings: &["/etc/apt"],
        databases: &["/var/lib/dpkg/status"],
        lists: &["/var/lib/apt/lists"],
        indexes: &["Release", "Packages"],
    },
    Manager {
        programs: &["/usr/bin/zypper"],
        arguments: &["--non-interactive", "--no-refresh", "--xmlout", "list-updates"],
        statuses: &[0],
        count: |output| output.find_iter("<update ").count(),
        settings: &["/etc/zypp"],
        databases: RPM_DATABASES,
        lists: &["/var/cache/zypp/raw"],
        indexes: &["repomd.xml"],
    },
    Manager {
        programs: DNF,
        arguments: &["--quiet", "--cacheonly", "check-update"],
        statuses: &[0, 100],
        count: |output| {
            // `NAME.ARCH VERSION REPOSITORY`, continued on indented lines if it is long. Obsoleting packages are listed again.
            output
                .lines()
                .take_while(|line| !line.starts_with(b"Obsoleting"))
                .filter_map(|line| line.split_str(" ").next())
                .filter(|name| name.contains(&b'.'))
                .count()
        },
        settings: &["/etc/dnf", "/etc/yum.repos.d"],
        databases: RPM_DATABASES,
        lists: &["/var/cache/dnf", "/var/cache/libdnf5"],
        indexes: &["repomd.xml", "primary.xml"],
    },
];

/// When the inputs of a count last changed. The count holds while these times stay the same. They are in seconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Basis {
    /// The mtime of the package database, with its nanoseconds.
    installed: (i64, i64),
    lists: i64,
    #[serde(default)]
    settings: Option<i64>,
}

fn installed(paths: &Paths, manager: &Manager) -> Option<(i64, i64)> {
    let meta = manager
        .databases
        .iter()
        .find_map(|file| paths.at(file).metadata().ok())?;
    Some((meta.mtime(), meta.mtime_nsec()))
}

/// The last change of the installed packages, whatever the manager.
pub(super) fn installed_packages(paths: &Paths) -> Option<(i64, i64)> {
    MANAGERS.iter().filter_map(|manager| installed(paths, manager)).max()
}

fn program(paths: &Paths, names: &[&str]) -> Option<PathBuf> {
    names.iter().map(|name| paths.at(name)).find(|file| file.exists())
}

/// The program dnf, on a machine whose packages rpm manages.
pub(super) fn dnf(paths: &Paths) -> Option<PathBuf> {
    let dnf = program(paths, DNF)?;
    let has_rpm_database = RPM_DATABASES.iter().any(|file| paths.at(file).exists());
    has_rpm_database.then_some(dnf)
}

/// When the newest index below `dir` was written. An index is a file whose name contains one of `indexes`. The search descends into
/// `depth` levels of subdirectories, but not into `partial`, where apt keeps unfinished downloads.
fn fetched(dir: &Path, indexes: &[&str], depth: usize) -> Option<i64> {
    let time = |entry: fs::DirEntry| {
        let meta = entry.metadata().ok()?;
        let name = entry.file_name();
        if meta.is_dir() && name != "partial" {
            return fetched(&entry.path(), indexes, depth.checked_sub(1)?);
        }
        let is_index = indexes.iter().any(|part| name.as_encoded_bytes().contains_str(part));
        // The time of modification is that of the server, so the time of the last status change is used.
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

/// Counts again if the packages, their lists or the settings have changed. A machine without package lists has no count.
pub(super) fn refresh(paths: &Paths) -> io::Result<()> {
    // The first manager that has a database, package lists and a program is used. The empty name matches every file of settings.
    let find = |manager: &'static Manager| {
        let newest =
            |dirs: &[&str], names: &[&str]| dirs.iter().filter_map(|dir| fetched(&paths.at(dir), names, 2)).max();
        let basis = Basis {
            installed: installed(paths, manager)?,
            lists: newest(manager.lists, manager.indexes)?,
            settings: newest(manager.settings, &[""]),
        };
        Some((manager, program(paths, manager.programs)?, basis))
    };
    let Some((manager, program, basis)) = MANAGERS.iter().find_map(find) else {
        // Nothing can be counted, so an earlier count is erased.
        if stored(paths).is_some() {
            Store::open(&paths.state())?.cache(FILE, b"")?;
        }
        return Ok(());
    };
    if stored(paths).is_some_and(|(known, _)| known == basis) {
        return Ok(());
    }

    let mut command = Command::new(&program);
    let output = child::output(command.args(manager.arguments).env("LC_ALL", "C"), TIMEOUT)?;
    if !manager.statuses.contains(&child::code(output.status)) {
        let cause = output.stderr.lines().next_back().unwrap_or_default().to_str_lossy();
        return Err(io::Error::other(format!("{} failed: {cause}", program.display())));
    }
    let count = (manager.count)(&output.stdout);
    Store::open(&paths.state())?.cache(FILE, &serde_json::to_vec(&(basis, count))?)
}
