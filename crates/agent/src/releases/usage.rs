//! Whether a process uses a release.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;
use nix::sys::time::TimeValLike;
use nix::time::{ClockId, clock_gettime};

use super::releases_dir;
use crate::records::releases::Application;
use dsau_base::sys::clock;
use dsau_base::sys::procfs::{self, Stat};

/// The unit of [`Stat::start`], which is the same on all Linux systems.
const TICK_MILLIS: i64 = 10;
/// How long a process may take from its start until it resolves the link.
const START_MILLIS: i64 = 1000;

/// A process uses a release if it has its working directory, its program, an open file or a mapped one there, or names it in its arguments.
/// An interpreter may have none of the first four, and name only the link; it then uses a release that was current at its start.
pub fn is_in_use(link: &Path, application: &Application, id: &str) -> bool {
    let named = releases_dir(link).join(id);
    let Ok(real) = named.canonicalize() else { return false };
    let boot = boot_time();
    let was_current_at_start = |process: &Stat| {
        let start = boot + process.start.cast_signed() * TICK_MILLIS;
        application
            .releases
            .get(id)
            .is_some_and(|release| (release.served_from - START_MILLIS..=release.served_until).contains(&start))
    };
    procfs::processes().any(|process| {
        let proc = PathBuf::from(format!("/proc/{}", process.pid));
        let arguments = fs::read(proc.join("cmdline")).unwrap_or_default();
        let is_named = names(&arguments, &named) || (names(&arguments, link) && was_current_at_start(&process));
        // A container may have the same paths for other directories, or have the release mounted at the path of the link.
        let is_release = |path: &Path| seen_by(&proc, path).map(|seen| Some(seen) == identity(&real));
        (has_file_in(&proc, &real) && is_release(&real) != Some(false))
            || (is_named && [&real, link].into_iter().any(|path| is_release(path) == Some(true)))
    })
}

/// The device and the inode.
fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).map(|stat| (stat.dev(), stat.ino())).ok()
}

/// The identity of what a process finds at an absolute path.
fn seen_by(proc: &Path, path: &Path) -> Option<(u64, u64)> {
    identity(&proc.join("root").join(path.strip_prefix("/").ok()?))
}

fn has_file_in(proc: &Path, dir: &Path) -> bool {
    let descriptors = fs::read_dir(proc.join("fd")).into_iter().flatten().flatten();
    let mut links = ["cwd", "exe"]
        .map(|name| proc.join(name))
        .into_iter()
        .chain(descriptors.map(|entry| entry.path()));
    links.any(|link| fs::read_link(link).is_ok_and(|path| path.starts_with(dir)))
        || fs::read(proc.join("maps")).is_ok_and(|maps| names(&maps, dir))
}

/// Whether a text has a path below `dir`.
fn names(text: &[u8], dir: &Path) -> bool {
    text.contains_str([dir.as_os_str().as_bytes(), b"/"].concat())
}

/// In milliseconds since the epoch.
fn boot_time() -> i64 {
    let uptime = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(0, |time| time.num_milliseconds());
    clock::milliseconds() - uptime
}
