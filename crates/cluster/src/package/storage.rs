//! Whether the file systems of a package are usable on this node: before they are mounted, and while the package is up.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::holdings::{Claim, StartRecord};
use super::mounts::{self, Mount};
use super::running::Running;
use super::state::{Phase, StateDir};
use crate::model::Part;
use dsau_base::sys::Paths;

/// The mount points as the mount table has them: without symbolic links.
pub(super) fn mount_points(parts: &[Part], table: &[Mount]) -> Vec<PathBuf> {
    // Resolving the mount point of a network file system may block, so it is avoided where possible.
    let is_listed = |directory: &str| table.iter().any(|mount| mount.point == directory);
    let points = parts.iter().filter_map(|part| match part {
        Part::FileSystem(fs) if is_listed(&fs.directory) => Some(fs.directory.clone().into()),
        Part::FileSystem(fs) => Some(fs::canonicalize(&fs.directory).unwrap_or_else(|_| fs.directory.clone().into())),
        _ => None,
    });
    points.collect()
}

/// Whether another package that is starting or up on this node has a bind mount or network file system at this mount point.
pub fn is_shared_mount(paths: &Paths, package: &str, directory: &str) -> bool {
    let is_there = |part: &Part| matches!(part, Part::FileSystem(fs) if !fs.is_disk() && fs.directory == directory);
    StateDir::packages(paths)
        .iter()
        .filter(|name| *name != package)
        .any(|name| {
            let state = StateDir::new(paths, name);
            state
                .read()
                .is_ok_and(|record| record.is_some_and(|record| record.phase != Phase::Halting))
                && Running::load(&state).is_some_and(|running| running.parts.iter().any(is_there))
        })
}

/// Why a file system of a package that is up cannot be used. Nothing is judged while the package is being changed.
pub(super) fn failure(state: &StateDir) -> Option<String> {
    let _lock = state.try_lock().ok()??;
    let table = mounts::table();
    let recorded = StartRecord::recorded(state)?.mounts.into_iter();
    let recorded: Vec<Mount> = recorded
        .filter(|(_, claim)| *claim == Claim::Logged)
        .map(|(mount, _)| mount)
        .collect();
    let parts = Running::load(state).map(|running| running.parts).unwrap_or_default();
    let mut points = mount_points(&parts, &table);
    points.extend(recorded.iter().map(|mount| PathBuf::from(&mount.point)));
    // An empty table could not be read.
    let judge = |point: &PathBuf| {
        Some(format!(
            "the file system {} {}",
            point.display(),
            defect(point, &recorded, &table)?
        ))
    };
    points.iter().filter(|_| !table.is_empty()).find_map(judge)
}

fn defect(point: &Path, recorded: &[Mount], table: &[Mount]) -> Option<String> {
    let at = |mount: &&Mount| Path::new(&mount.point) == point;
    let Some(now) = table.iter().rfind(at) else {
        return Some("is not mounted".to_string());
    };
    let before = recorded.iter().rfind(at).unwrap_or(now);
    // After a mount by hand in maintenance mode, either may differ.
    if now.device != before.device && now.source != before.source {
        return Some(format!("is hidden or replaced by {}", now.source));
    }
    if before.writable && !now.writable {
        return Some("has become read-only".to_string());
    }
    // XFS stays mounted after an error, and fails each access. A network file system would block during an outage of its server.
    let error = now.is_disk().then(|| fs::metadata(point).err()).flatten()?;
    Some(format!(
        "cannot be accessed: {}",
        dsau_base::diag::plain(&error.to_string())
    ))
}

/// A process that writes to a file below one of the mount points. After the mount it would write some files to the shared disk and
/// others to the local one. `log`: the package's own log.
pub(super) fn foreign_writer(parts: &[Part], log: &Path) -> Option<String> {
    let table = mounts::table();
    // Several packages may share a network file system.
    let is_shared = |point: &PathBuf| {
        table
            .iter()
            .any(|mount| Path::new(&mount.point) == point && !mount.is_disk())
    };
    let mut points = mount_points(parts, &table);
    points.retain(|point| !is_shared(point));
    let log = fs::canonicalize(log).unwrap_or_else(|_| log.to_path_buf());
    let written = |link: PathBuf| {
        let path = fs::read_link(&link).ok()?;
        let is_below = points.iter().any(|point| path.starts_with(point)) && path != log;
        // The mode of the link is the access mode of the descriptor. The path may be that of another mount namespace.
        (is_below && fs::symlink_metadata(&link).ok()?.mode() & 0o200 != 0).then_some(())?;
        let (open, named) = (fs::metadata(&link).ok()?, fs::metadata(&path).ok()?);
        (open.is_file() && (open.dev(), open.ino()) == (named.dev(), named.ino())).then_some(path)
    };
    let processes = fs::read_dir("/proc").ok().filter(|_| !points.is_empty())?.flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.find_map(|pid| {
        let mut links = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
        let path = links.find_map(|link| written(link.path()))?;
        let process = mounts::describe(pid);
        Some(format!(
            "process {process} is writing to {}, below a mount point of the package",
            path.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::FileSystem;

    #[test]
    fn changed_mount_is_a_defect() {
        let mount = |device: &str, source: &str, writable| Mount {
            id: 0,
            parent: 0,
            device: device.into(),
            root: "/".into(),
            point: "/".into(),
            source: source.into(),
            writable,
        };
        let (disk, other) = (mount("8:16", "/dev/sdb", true), mount("0:9", "tmpfs", true));
        let read_only = mount("8:16", "/dev/sdb", false);
        let defect = |recorded: &Mount, table: &[&Mount]| {
            let table: Vec<Mount> = table.iter().copied().cloned().collect();
            defect(Path::new("/"), std::slice::from_ref(recorded), &table).unwrap_or_default()
        };
        assert_eq!(defect(&disk, &[&disk]), "");
        assert_eq!(defect(&disk, &[&mount("8:32", "/dev/sdb", true)]), "");
        assert_eq!(defect(&read_only, &[&read_only]), "");
        assert_eq!(defect(&disk, &[]), "is not mounted");
        assert_eq!(defect(&disk, &[&read_only]), "has become read-only");
        assert_eq!(defect(&disk, &[&disk, &other]), "is hidden or replaced by tmpfs");
    }

    #[test]
    fn writer_below_a_mount_point_is_found() {
        let top = tempfile::tempdir().unwrap();
        let parts = [Part::FileSystem(FileSystem {
            directory: top.path().to_string_lossy().into_owned(),
            ..FileSystem::default()
        })];
        let (file, log) = (top.path().join("data"), Path::new("/log"));
        fs::write(&file, "").unwrap();
        let _writer = fs::File::options().append(true).open(&file).unwrap();
        assert!(foreign_writer(&parts, log).unwrap().contains("/data,"));
        assert_eq!(foreign_writer(&parts, &file), None);
    }
}
