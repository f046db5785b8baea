//! How the mounts of a package lie among those of the other packages on this node.

use std::fs;
use std::path::{Path, PathBuf};

use super::disks::file_systems_of_script;
use super::holdings::{Claim, StartRecord};
use super::mounts::{self, Mount};
use super::running::Running;
use super::state::{Phase, StateDir};
use crate::configuration::Configuration;
use crate::model::{FileSystem, PackageConfig, Part};
use dsau_base::sys::Paths;

pub(super) fn file_systems(parts: &[Part]) -> impl Iterator<Item = &FileSystem> {
    parts.iter().filter_map(|part| match part {
        Part::FileSystem(fs) => Some(fs),
        _ => None,
    })
}

pub(super) fn is_mounted(point: &Path, table: &[Mount]) -> bool {
    table.iter().any(|mount| Path::new(&mount.point) == point)
}

/// A directory as the mount table has it: without symbolic links.
pub(super) fn resolve(directory: &str, table: &[Mount]) -> PathBuf {
    // Resolving the mount point of a network file system may block, so it is avoided where possible.
    if table.iter().any(|mount| mount.point == directory) {
        return directory.into();
    }
    fs::canonicalize(directory).unwrap_or_else(|_| directory.into())
}

/// The file systems in the package file, or in the control script of a legacy package.
pub(super) fn configured(package: &PackageConfig) -> Vec<FileSystem> {
    if package.is_modular() {
        file_systems(&package.parts(None)).cloned().collect()
    } else {
        file_systems_of_script(&package.name, &package.run_script)
    }
}

/// Whether another package that is starting or up on this node has a bind mount or network file system at this mount point.
pub fn is_shared_mount(paths: &Paths, package: &str, directory: &str) -> bool {
    let table = mounts::table();
    let configuration = Configuration::load(paths);
    let point = resolve(directory, &table);
    let shares_mount = |name: &String| {
        let state = StateDir::new(paths, name);
        let record = state.read().ok().flatten()?;
        let theirs = match Running::load(&state) {
            Some(running) => file_systems(&running.parts).cloned().collect(),
            None => configured(configuration.as_ref()?.package(name)?),
        };
        let is_there = |fs: &FileSystem| !fs.is_disk() && resolve(&fs.directory, &table) == point;
        Some(record.phase != Phase::Halting && theirs.iter().any(is_there))
    };
    StateDir::packages(paths)
        .into_iter()
        .filter(|name| name != package)
        .any(|name| shares_mount(&name) == Some(true))
}

/// Why these file systems of a package must not be mounted now: one would hide a mount of another package, or bind the local
/// directory below the mount point of another package's disk.
pub(super) fn conflict(paths: &Paths, package: &str, own: &[FileSystem]) -> Option<String> {
    let table = mounts::table();
    own.iter().find_map(|fs| {
        hidden_mount(paths, package, fs, &table).or_else(|| unmounted_bind_source(paths, package, fs, own, &table))
    })
}

/// Describes a mount of another package that `fs` would hide.
fn hidden_mount(paths: &Paths, package: &str, fs: &FileSystem, table: &[Mount]) -> Option<String> {
    let point = resolve(&fs.directory, table);
    // If something is mounted there already, the mounts below it are not newly hidden.
    if is_mounted(&point, table) {
        return None;
    }
    for (other, record) in StartRecord::of_others(paths, package) {
        for (mount, claim) in record.mounts {
            if claim > Claim::Presumed && table.contains(&mount) && Path::new(&mount.point).starts_with(&point) {
                return Some(format!(
                    "a mount at {} would hide {} of package {other}",
                    fs.directory, mount.point
                ));
            }
        }
    }
    None
}

/// If `fs` is a bind mount whose source is on a disk of another package that is not mounted, says so. Mount points among the
/// package's `own` file systems do not count.
fn unmounted_bind_source(
    paths: &Paths,
    package: &str,
    fs: &FileSystem,
    own: &[FileSystem],
    table: &[Mount],
) -> Option<String> {
    let source = resolve(fs.bind_source()?, table);
    let configuration = Configuration::load(paths)?;
    let is_own = |point: &Path| own.iter().any(|fs| resolve(&fs.directory, table) == point);
    for other in configuration.packages.iter().filter(|other| *other.name != package) {
        for disk in configured(other).into_iter().filter(FileSystem::is_disk) {
            let point = resolve(&disk.directory, table);
            if source.starts_with(&point) && !is_mounted(&point, table) && !is_own(&point) {
                return Some(format!(
                    "{} is on a disk of package {}, which is not mounted on this node",
                    fs.name, other.name
                ));
            }
        }
    }
    None
}

/// The mount that hides `mount`, if any. For example, `/srv/data` cannot be reached once something else is mounted at `/srv`.
pub(super) fn cover<'a>(table: &'a [Mount], mount: &'a Mount) -> Option<&'a Mount> {
    let parent = |child: &&Mount| {
        table
            .iter()
            .find(|other| other.id == child.parent && other.id != child.id)
    };
    // Walk from `mount` up through the mounts that it lies in. Each is hidden by a sibling, a mount with the same parent, that is on a
    // directory further up: /srv hides /srv/data if both were mounted on the root file system. `take` ends a cycle of parents.
    std::iter::successors(Some(mount), parent)
        .take(table.len())
        .find_map(|enclosing| {
            // A mount on / hides nothing, because it does not change the root directory of any process.
            let is_above = |other: &Mount| other.point != "/" && other.point != enclosing.point;
            table.iter().find(|other| {
                other.parent == enclosing.parent
                    && is_above(other)
                    && Path::new(&enclosing.point).starts_with(&other.point)
            })
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_mount_above_is_a_cover() {
        let mount = |(id, parent, point): (u32, u32, &str)| Mount {
            id,
            parent,
            device: format!("0:{id}"),
            root: "/".into(),
            point: point.into(),
            source: "none".into(),
            writable: true,
            kind: "tmpfs".into(),
        };
        let table = [
            (1, 0, "/"),
            (2, 1, "/srv/a"),
            (3, 2, "/srv/a/b"),
            (4, 1, "/srv"),
            (5, 4, "/srv/a/c"),
            (6, 1, "/opt"),
            (7, 6, "/opt/a"),
            (8, 6, "/opt"),
            (9, 1, "/srv2"),
        ]
        .map(mount);
        let covers: Vec<u32> = table
            .iter()
            .map(|one| cover(&table, one).map_or(0, |cover| cover.id))
            .collect();
        assert_eq!(covers, [0, 4, 4, 0, 0, 0, 8, 0, 0]);
    }
}
