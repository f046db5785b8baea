//! Whether a process uses a release.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use super::releases_dir;
use crate::records::releases::Application;
use dsau_base::sys::procfs::{self, Stat};

/// The unit of [`Stat::start`], which is the same on all Linux systems.
const TICKS_PER_SECOND: u64 = 100;

/// A process uses a release if it has its working directory, its program, an open file or a mapped one there, or names it in its arguments.
/// An interpreter may have none of the first four, and name only the link; it then uses the release that was current at its start.
pub fn is_in_use(link: &Path, application: &Application, id: &str) -> bool {
    let named = releases_dir(link).join(id);
    let Ok(real) = named.canonicalize() else { return false };
    let boot = boot_time();
    procfs::processes().any(|process| {
        let proc = PathBuf::from(format!("/proc/{}", process.pid));
        let arguments = fs::read(proc.join("cmdline")).unwrap_or_default();
        has_file_in(&proc, &real)
            || names(&arguments, &named)
            || (names(&arguments, link) && current_at_start(application, &process, boot) == Some(id))
    })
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

/// In seconds since the epoch.
fn boot_time() -> u64 {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    stat.lines()
        .find_map(|line| line.strip_prefix("btime ")?.parse().ok())
        .unwrap_or_default()
}

fn current_at_start<'a>(application: &'a Application, process: &Stat, boot: u64) -> Option<&'a str> {
    // Both parts of the sum are rounded down, and a service starts right after its switch.
    let start = i64::try_from(boot + process.start / TICKS_PER_SECOND + 1).ok()?;
    let (id, _) = application
        .releases
        .iter()
        .filter(|(_, release)| (1..=start).contains(&release.switched))
        .max_by_key(|(_, release)| release.switched)?;
    Some(id)
}
