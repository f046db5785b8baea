//! Whether the file systems of a package are usable on this node: before they are mounted, and while the package is up.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::holdings::{Claim, StartRecord};
use super::layout;
use super::mounts::{self, Mount};
use super::running::Running;
use super::state::StateDir;
use crate::model::{FileSystem, Part};

const READ_ONLY_TYPES: [&str; 6] = ["cramfs", "erofs", "iso9660", "romfs", "squashfs", "udf"];

/// The mount points as the mount table has them: without symbolic links.
pub(super) fn mount_points(parts: &[Part], table: &[Mount]) -> Vec<PathBuf> {
    layout::file_systems(parts)
        .map(|fs| layout::resolve(&fs.directory, table))
        .collect()
}

/// Describes a disk that is mounted read-only after the start, although neither its options nor its type call for that. This needs a
/// check, because for a write-protected disk mount(8) only warns, and succeeds.
pub(super) fn read_only(file_systems: &[FileSystem]) -> Option<String> {
    let table = mounts::table();
    file_systems
        .iter()
        .filter(|fs| fs.is_disk() && !fs.is_read_only())
        .find_map(|fs| {
            let point = layout::resolve(&fs.directory, &table);
            let is_wrong = table
                .iter()
                .rfind(|mount| Path::new(&mount.point) == point)
                .is_some_and(|mount| !mount.writable && !READ_ONLY_TYPES.contains(&mount.kind.as_str()));
            is_wrong.then(|| format!("the file system {} is mounted read-only", fs.directory))
        })
}

/// A file system of the package that cannot be reached by its path, and so cannot be unmounted.
pub(super) fn hidden(record: &StartRecord) -> Option<String> {
    let table = mounts::table();
    table
        .iter()
        .filter(|mount| record.claim_on(mount) > Some(Claim::Presumed))
        .find_map(|mount| {
            let cover = &layout::cover(&table, mount)?.point;
            Some(format!(
                "the file system {} is hidden by a mount at {cover}",
                mount.point
            ))
        })
}

/// A process that uses anything below a new mount point. It would go on with the hidden directory.
pub(super) fn user(fs: &FileSystem) -> Option<String> {
    let table = mounts::table();
    let point = layout::resolve(&fs.directory, &table);
    if layout::is_mounted(&point, &table) {
        return None;
    }
    let users = mounts::users(point.to_str()?);
    Some(format!(
        "process {} is using {}",
        mounts::describe(*users.first()?),
        fs.directory
    ))
}

/// Why a file system of a package that is up cannot be used. Nothing is judged while the package is being changed.
pub(super) fn failure(state: &StateDir) -> Option<String> {
    // The lock is taken while the package starts, halts or changes. Report no failure then, nor if the lock cannot be tried.
    let _lock = state.try_lock().ok()??;
    let table = mounts::table();
    let recorded: Vec<Mount> = StartRecord::recorded(state)?
        .mounts
        .into_iter()
        .filter(|(_, claim)| *claim == Claim::Logged)
        .map(|(mount, _)| mount)
        .collect();
    let parts = Running::load(state).map_or_default(|running| running.parts);
    let mut points = mount_points(&parts, &table);
    points.extend(recorded.iter().map(|mount| PathBuf::from(&mount.point)));

    // The mount table is empty only if it could not be read.
    if table.is_empty() {
        return None;
    }
    points.iter().find_map(|point| {
        let defect = defect(point, &recorded, &table)?;
        Some(format!("the file system {} {defect}", point.display()))
    })
}

/// What is wrong with the file system at `point`, as the end of a sentence. `recorded` has the mounts as they were after the start.
fn defect(point: &Path, recorded: &[Mount], table: &[Mount]) -> Option<String> {
    let is_at_point = |mount: &&Mount| Path::new(&mount.point) == point;
    let Some(now) = table.iter().rfind(is_at_point) else {
        return Some("is not mounted".to_string());
    };

    let before = recorded.iter().rfind(is_at_point).unwrap_or(now);
    // If the administrator has mounted the same disk again in maintenance mode, its device number or its source may differ. So it counts
    // as another file system only if both differ.
    if now.device != before.device && now.source != before.source {
        return Some(format!("is hidden or replaced by {}", now.source));
    }
    if let Some(cover) = layout::cover(table, now) {
        return Some(format!("is hidden by a mount at {}", cover.point));
    }
    if before.writable && !now.writable {
        return Some("has become read-only".to_string());
    }

    // XFS stays mounted after an error, and fails each access, so try one. Do that only for a disk: the access to a network file system
    // would block during an outage of its server.
    if !now.is_disk() {
        return None;
    }
    let error = fs::metadata(point).err()?;
    Some(format!(
        "cannot be accessed: {}",
        dsau_base::diag::plain(&error.to_string())
    ))
}

/// A process that writes to a file below one of the mount points. After the mount it would write some files to the shared disk and
/// others to the local one. Writing to `log`, the package's own log, is allowed.
pub(super) fn foreign_writer(parts: &[Part], log: &Path) -> Option<String> {
    let table = mounts::table();
    // Several packages may share a bind mount or a network file system. If such a file system is mounted already, its writers are
    // legitimate, so its mount point is not checked.
    let point = |fs: &FileSystem| {
        let point = layout::resolve(&fs.directory, &table);
        (fs.is_disk() || !layout::is_mounted(&point, &table)).then_some(point)
    };
    let points: Vec<PathBuf> = layout::file_systems(parts).filter_map(point).collect();
    let log = fs::canonicalize(log).unwrap_or_else(|_| log.to_path_buf());

    let written_file = |link: PathBuf| {
        let path = fs::read_link(&link).ok()?;
        let is_below = points.iter().any(|point| path.starts_with(point)) && path != log;
        if !is_below || !mounts::is_open_for_writing(&fs::symlink_metadata(&link).ok()?) {
            return None;
        }
        // The path may be that of another mount namespace, so it must lead to the open file here, too.
        let open = fs::metadata(&link).ok()?;
        let named = fs::metadata(&path).ok()?;
        (open.is_file() && (open.dev(), open.ino()) == (named.dev(), named.ino())).then_some(path)
    };

    let processes = fs::read_dir("/proc").ok()?;
    if points.is_empty() {
        return None;
    }
    processes
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok())
        .find_map(|pid| {
            let path = fs::read_dir(format!("/proc/{pid}/fd"))
                .ok()?
                .flatten()
                .find_map(|link| written_file(link.path()))?;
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
            kind: "ext4".into(),
        };
        let disk = mount("8:16", "/dev/sdb", true);
        let other = mount("0:9", "tmpfs", true);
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
        let file = top.path().join("data");
        let log = Path::new("/log");
        fs::write(&file, "").unwrap();
        let _writer = fs::File::options().append(true).open(&file).unwrap();
        assert!(foreign_writer(&parts, log).unwrap().contains("/data,"));
        assert_eq!(foreign_writer(&parts, &file), None);
    }
}
