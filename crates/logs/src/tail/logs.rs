//! Which text logs the settings name, and which names are those of their rotations.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use dsau_base::sys::Paths;
use dsau_base::text::{error_text, wildcard};
use dsau_cluster::package::text_logs;
use serde::{Deserialize, Serialize};

use super::content::packer;
use crate::settings::TextLogSetting;

/// Files in /var/log that a syslog daemon writes from the journal. Their lines would be duplicates.
const SYSLOG_FILES: &str = "syslog messages secure auth.log cron.log daemon.log kern.log mail.log user.log";
const SYSLOG_DAEMONS: [&str; 4] = [
    "/usr/sbin/rsyslogd",
    "/usr/sbin/syslog-ng",
    "/usr/sbin/syslogd",
    "/sbin/syslogd",
];
/// The logs of cluster packages are collected without a setting. Where a setting is needed for them, this is its path.
pub(super) const PACKAGES: &str = "packages";

/// A text log under its current name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextLog {
    pub path: PathBuf,
    /// The cluster package that writes it.
    pub package: Option<String>,
}

/// The logs that exist on this host.
#[derive(Debug, Default)]
pub struct Found {
    /// Each log, and the first setting that names it.
    pub logs: BTreeMap<PathBuf, (TextLog, TextLogSetting)>,
    /// The same for logs of which only compressed files are left.
    pub(super) packed: BTreeMap<PathBuf, (TextLog, TextLogSetting)>,
    /// What is configured and cannot be collected.
    pub problems: Vec<String>,
    /// The device and inode of each log, so that a file with several names is one log.
    files: HashSet<(u64, u64)>,
    /// The mount points of packages that are not on this node. A setting below them is expected to match nothing.
    unmounted: Vec<PathBuf>,
}

/// The logs of packages and those of the settings. Also updates `directories`, in which logs have been seen.
pub fn find(
    paths: &Paths,
    settings: &[TextLogSetting],
    unmounted: Vec<PathBuf>,
    directories: &mut BTreeSet<PathBuf>,
) -> Found {
    let mut found = Found {
        unmounted,
        ..Found::default()
    };
    let packages = TextLogSetting {
        path: PACKAGES.into(),
        from_end: false,
    };
    for dir in found.list(&paths.at("/etc/cmcluster")) {
        for path in found.logs_in(&dir) {
            found.add(path, dir.file_name(), &packages);
        }
    }
    for path in found.logs_in(&paths.at("/var/adm/cmcluster/log")) {
        found.add(path.clone(), path.file_stem(), &packages);
    }
    found.add_settings(paths, settings);

    let live: HashSet<&Path> = found.logs.keys().filter_map(|log| log.parent()).collect();
    directories.retain(|dir| live.contains(dir.as_path()) || dir.exists());
    directories.extend(live.into_iter().map(Path::to_path_buf));
    for setting in settings {
        found.add_packed(paths, setting, directories);
    }
    found
}

fn is_syslog(paths: &Paths, path: &Path) -> bool {
    let is_named = |name: &OsStr| SYSLOG_FILES.split(' ').any(|known| name == known);
    path.file_name().is_some_and(is_named) && path.parent() == Some(&paths.at("/var/log"))
}

/// Why these settings cannot be collected on this host.
pub fn check_settings(paths: &Paths, settings: &[TextLogSetting]) -> Vec<String> {
    let mut found = Found {
        unmounted: text_logs::unmounted(paths),
        ..Found::default()
    };
    found.add_settings(paths, settings);
    found.problems
}

impl Found {
    fn add_settings(&mut self, paths: &Paths, settings: &[TextLogSetting]) {
        let mut links = Vec::new();
        let is_syslog = |path: &Path| is_syslog(paths, path);
        for setting in settings {
            let earlier_problems = self.problems.len();
            let mut files = Vec::new();
            for path in self.expand(&setting.path) {
                files.extend(if path.is_dir() { self.logs_in(&path) } else { vec![path] });
            }
            files.sort();

            // A wildcard also matches rotations, such as `app.log.1` beside `app.log`. They are read as parts of their logs, so they and
            // compressed files do not count as logs of their own.
            let is_log = |path: &&PathBuf| {
                let is_listed = |name: &PathBuf| files.binary_search(name).is_ok() || is_syslog(name);
                packer(path).is_none() && !former_names(path, Numbering::Suffix).iter().any(is_listed)
            };
            let logs: Vec<&PathBuf> = files.iter().filter(is_log).collect();
            // A setting without a log is a problem, unless its cause was just reported, or its disk is on another node.
            let is_reported = self.problems.len() != earlier_problems;
            if logs.is_empty() && !is_reported && !self.is_unmounted(&setting.path) {
                let name = setting.path.display();
                self.problems.push(if setting.path.is_dir() {
                    format!("{name} has no *.log files (name others with a wildcard)")
                } else if files.is_empty() {
                    format!("{name} matches no file")
                } else {
                    format!("{name} matches only compressed or rotated files")
                });
            }

            // A file such as /var/log/syslog only repeats the journal, and is skipped. But if the setting names it without a wildcard and
            // no syslog daemon is installed, another program writes it.
            let is_named =
                |path: &Path| path == setting.path && !SYSLOG_DAEMONS.iter().any(|daemon| paths.at(daemon).exists());
            for path in logs.into_iter().filter(|path| !is_syslog(path) || is_named(path)) {
                if path.is_symlink() {
                    links.push(path.clone());
                } else {
                    self.add(path.clone(), None, setting);
                }
            }
        }

        // Links are never followed. One is reported unless its target is collected anyway.
        for link in links {
            let target = fs::canonicalize(&link).ok();
            let is_target = |log: &PathBuf| {
                log.file_name() == target.as_deref().and_then(Path::file_name) && fs::canonicalize(log).ok() == target
            };
            if !self.logs.keys().any(is_target) {
                let link = link.display();
                self.problems
                    .push(format!("{link} is a symbolic link (name its target instead)"));
            }
        }
    }

    /// Whether the pattern leads below the mount point of a package that is not on this node.
    fn is_unmounted(&self, pattern: &Path) -> bool {
        self.unmounted.iter().any(|point| {
            let pattern = resolve(pattern);
            let mut parts = pattern.iter();
            point.iter().all(|name| {
                parts
                    .next()
                    .is_some_and(|part| wildcard::matches(part.as_bytes(), name.as_bytes()))
            })
        })
    }

    /// Finds the logs of which only compressed files are left. A log with a date in its name can be created and compressed while
    /// clog_tail is stopped.
    fn add_packed(&mut self, paths: &Paths, setting: &TextLogSetting, directories: &BTreeSet<PathBuf>) {
        // Collect the directories to search, each with the pattern for the names of its logs. `search` is only scratch space: the problems
        // of these directories are reported already.
        let mut search = Found::default();
        let mut places: Vec<_> = search
            .expand(&setting.path)
            .into_iter()
            .filter(|path| path.is_dir())
            .map(|dir| (dir, OsStr::new("*.log")))
            .collect();
        if let Some((parent, name)) = setting.path.parent().zip(setting.path.file_name())
            && !setting.path.is_dir()
        {
            places.extend(search.expand(parent).into_iter().map(|dir| (dir, name)));
        }

        // If the setting matches several directories, one that never had a log is taken for an archive of rotations that were read
        // elsewhere, and is skipped.
        let is_single = places.len() == 1;
        places.retain(|(dir, _)| is_single || directories.contains(dir));
        for (dir, pattern) in places {
            for path in search
                .list(&dir)
                .into_iter()
                .filter(|path| packer(path).is_some() && path.to_str().is_some())
            {
                let is_taken = |name: &PathBuf| self.logs.contains_key(name) || is_syslog(paths, name);
                let is_match = |name: &PathBuf| {
                    name.file_name()
                        .is_some_and(|name| wildcard::matches(pattern.as_bytes(), name.as_bytes()))
                };
                // Skip a rotation of a log that is known. Otherwise the log is the former name that matches the pattern, if no file has
                // that name.
                if !former_names(&path, Numbering::SuffixOrInfix).iter().any(is_taken)
                    && let Some(path) = former_names(&path, Numbering::Suffix)
                        .into_iter()
                        .find(is_match)
                        .filter(|path| !path.exists())
                {
                    self.packed
                        .insert(path.clone(), (TextLog { path, package: None }, setting.clone()));
                }
            }
        }
    }

    fn add(&mut self, path: PathBuf, package: Option<&OsStr>, setting: &TextLogSetting) {
        let problem = match fs::symlink_metadata(&path) {
            Err(error) => return self.failed(&path, &error),
            Ok(metadata) if !metadata.is_file() => "is not a regular file",
            // The state file has the path as text.
            Ok(_) if path.to_str().is_none() => "has a name that is not UTF-8",
            // The same file was added under another name.
            Ok(metadata) if !self.files.insert((metadata.dev(), metadata.ino())) => return,
            Ok(_) => {
                let package = package.map(|name| name.to_string_lossy().into_owned());
                let log = self.logs.entry(path.clone());
                log.or_insert((TextLog { path, package }, setting.clone()));
                return;
            }
        };
        self.problems.push(format!("{} {problem}", path.display()));
    }

    fn failed(&mut self, path: &Path, error: &io::Error) {
        if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
            self.problems.push(unreadable(path, error));
        }
    }

    fn list(&mut self, dir: &Path) -> Vec<PathBuf> {
        fs::read_dir(dir)
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
            .inspect_err(|error| self.failed(dir, error))
            .unwrap_or_default()
    }

    fn logs_in(&mut self, dir: &Path) -> Vec<PathBuf> {
        let mut paths = self.list(dir);
        paths.retain(|path| path.extension().is_some_and(|end| end == "log") && !path.is_dir());
        paths
    }

    /// The existing paths that a pattern matches, as in the shell. A name that exists stands for itself.
    fn expand(&mut self, pattern: &Path) -> Vec<PathBuf> {
        let mut paths = vec![PathBuf::new()];
        let mut is_below_wildcard = false;
        for part in pattern {
            let bytes = part.as_bytes();
            let mut next = Vec::new();
            let is_match = |path: &PathBuf| {
                let name = path.file_name().unwrap_or_default().as_bytes();
                wildcard::matches(bytes, name) && (bytes.starts_with(b".") || !name.starts_with(b"."))
            };
            for dir in paths {
                match fs::symlink_metadata(dir.join(part)) {
                    Ok(_) => next.push(dir.join(part)),
                    Err(_) if bytes.iter().any(|byte| b"*?[".contains(byte)) => {
                        is_below_wildcard = true;
                        next.extend(self.list(&dir).into_iter().filter(is_match));
                    }
                    Err(error) => self.failed(&dir.join(part), &error),
                }
            }

            // The administrator has not seen the directories that a wildcard matches, so only root's links to directories are
            // followed there.
            let is_foreign_link = |path: &mut PathBuf| {
                is_below_wildcard
                    && path.is_dir()
                    && path
                        .symlink_metadata()
                        .is_ok_and(|link| link.is_symlink() && link.uid() != 0)
            };
            for link in next.extract_if(.., is_foreign_link) {
                let link = link.display();
                self.problems
                    .push(format!("{link} is a symbolic link that root does not own"));
            }
            paths = next;
        }
        paths
    }
}

/// A path without links. Its end need not exist, and may be a link into a file system that is not mounted.
pub(super) fn resolve(path: &Path) -> PathBuf {
    // Resolve the longest start of the path that exists or is a dangling link, and append the rest unchanged.
    let real = |start: &Path| {
        let link_target = || Some(fs::canonicalize(start.parent()?).ok()?.join(fs::read_link(start).ok()?));
        let real_start = fs::canonicalize(start).ok().or_else(link_target)?;
        Some(real_start.join(path.strip_prefix(start).ok()?))
    };
    path.ancestors().find_map(real).unwrap_or_default()
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {}", path.display(), error_text(error))
}

/// A name without the number or time at its end. In a time of ISO 8601, `T`, `Z`, `:` and `+` follow a digit.
fn without_number(name: &str) -> &str {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = name.trim_end_matches(|c: char| is_digit(c) || ".-_".contains(c));
    match rest.strip_suffix(['T', 'Z', ':', '+']) {
        Some(before) if before.ends_with(is_digit) => without_number(before),
        _ => rest,
    }
}

/// Where the name of a rotation may have its number.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbering {
    /// Only at the end, as in `app.log.1`.
    Suffix,
    /// Also before the extension, as in `app-1.log`.
    SuffixOrInfix,
}

/// The logs of which `path` may be a rotation: `app.log` for `app.log.1`, `app.log-20261225.gz` and `app.log.gz`.
pub(super) fn former_names(path: &Path, numbering: Numbering) -> Vec<PathBuf> {
    let is_packed = packer(path).is_some();
    let name = if is_packed { path.file_stem() } else { path.file_name() };
    let name = name.and_then(OsStr::to_str).unwrap_or_default();
    let mut names = Vec::new();
    if is_packed {
        names.push(path.with_file_name(name));
    }

    // Cuts `stem` at each separator within its final number, the last separator first.
    let mut add_without_number = |stem: &str, extension: &str| {
        let number_start = without_number(stem).len().max(1);
        for at in (number_start..stem.len().saturating_sub(1)).rev() {
            if b".-_".contains(&stem.as_bytes()[at]) {
                names.push(path.with_file_name(format!("{}{extension}", &stem[..at])));
            }
        }
    };
    add_without_number(name, "");
    if numbering == Numbering::SuffixOrInfix
        && let Some(dot) = name.rfind('.')
    {
        add_without_number(&name[..dot], &name[dot..]);
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_may_have_a_time_of_iso_8601() {
        let is_rotation =
            |name: &str| former_names(Path::new(name), Numbering::SuffixOrInfix).contains(&PathBuf::from("app.log"));
        assert!(is_rotation("app.log.2026-12-28T10:00:00+01:00"));
        assert!(is_rotation("app-2026-12-28T10-00-00.000Z.log.gz"));
        assert!(!is_rotation("app.log.TEST"));
    }
}
