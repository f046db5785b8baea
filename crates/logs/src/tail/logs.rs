//! Which text logs there are, and which files are their rotated copies.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use dsau_base::sys::Paths;
use serde::{Deserialize, Serialize};

/// Files in /var/log that a syslog daemon writes from the journal. Their lines would be duplicates, or come back without end.
const SYSLOG_FILES: &str = "syslog messages secure auth.log cron.log daemon.log kern.log mail.log user.log";

/// A text log under its current name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextLog {
    pub path: PathBuf,
    /// The cluster package that writes it.
    pub package: Option<String>,
}

/// The configured files, the `*.log` files in the configured directories, and the logs of packages.
pub fn find(paths: &Paths, configured: &[PathBuf]) -> Vec<TextLog> {
    let mut logs = Vec::new();
    let mut add = |path: PathBuf, package: Option<&std::ffi::OsStr>| {
        let package = package.map(|name| name.to_string_lossy().into_owned());
        // The state file has the path as text.
        let is_syslog = |name| path.strip_prefix(paths.at("/var/log")) == Ok(Path::new(name));
        if path.to_str().is_some() && !SYSLOG_FILES.split(' ').any(is_syslog) {
            logs.push(TextLog { path, package });
        }
    };
    let in_directory = |dir: &Path| list(dir).filter(|path| path.extension().is_some_and(|end| end == "log"));
    for dir in list(&paths.at("/etc/cmcluster")) {
        in_directory(&dir).for_each(|path| add(path, dir.file_name()));
    }
    for path in in_directory(&paths.at("/var/adm/cmcluster/log")) {
        add(path.clone(), path.file_stem());
    }
    for path in configured {
        if path.is_dir() {
            in_directory(path).for_each(|path| add(path, None));
        } else {
            add(path.clone(), None);
        }
    }
    logs
}

fn list(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}

/// Opens a regular file. Links are not followed: whoever can write to a log directory must not have root publish other files.
pub(super) fn open(path: &Path) -> io::Result<(File, Metadata)> {
    if !fs::symlink_metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    Ok((file, metadata))
}

/// The regular files in the directory of a log, oldest first.
pub(super) fn neighbours(log: &Path) -> Vec<(PathBuf, Metadata)> {
    let files = log.parent().into_iter().flat_map(list);
    let files = files.filter_map(|path| Some((path.clone(), fs::symlink_metadata(path).ok()?)));
    let mut files: Vec<_> = files.filter(|(_, metadata)| metadata.is_file()).collect();
    // Of files with the same time, the one with the higher number is older.
    files.sort_by_cached_key(|(path, metadata)| (metadata.modified().ok(), std::cmp::Reverse(path.clone())));
    files
}

/// Whether `path` is named like an uncompressed rotation of `log`: `app.log.1`, `app.log-20261225`.
pub(super) fn is_rotation(path: &Path, log: &Path) -> bool {
    let suffix = path.as_os_str().as_bytes().strip_prefix(log.as_os_str().as_bytes());
    let is_number = |suffix: &[u8]| suffix.iter().all(|byte| byte.is_ascii_digit() || b".-_".contains(byte));
    suffix.is_some_and(|suffix| suffix.len() > 1 && is_number(suffix))
}
