//! The mount table, and the processes that keep a file system busy.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};

use dsau_base::sys::mount_table::{self, Mounts};

/// A [`mount_table::Mount`] as it is stored in the record of a start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Mount {
    #[serde(skip)]
    pub id: u32,
    #[serde(skip)]
    pub parent: u32,
    pub device: String,
    pub root: String,
    pub point: String,
    pub source: String,
    pub writable: bool,
    #[serde(skip)]
    pub kind: String,
}

/// Two mounts are the same if they show the same directory of the same device at the same place. The IDs are not stored, so they do not
/// count.
impl PartialEq for Mount {
    fn eq(&self, other: &Mount) -> bool {
        (&self.device, &self.root, &self.point) == (&other.device, &other.root, &other.point)
    }
}

impl Mount {
    pub fn is_disk(&self) -> bool {
        self.source.starts_with("/dev/")
    }
}

fn convert(mounts: Mounts) -> Vec<Mount> {
    let mount = |mount: mount_table::Mount| Mount {
        id: mount.id,
        parent: mount.parent,
        device: mount.device.to_string(),
        root: mount.root.to_string(),
        point: mount.target.to_string(),
        source: mount.source.to_string(),
        writable: mount.writable,
        kind: mount.kind.to_string(),
    };
    mounts.0.into_iter().map(mount).collect()
}

/// The mounts of this process, in the order of mounting.
pub(super) fn table() -> Vec<Mount> {
    convert(Mounts::read().unwrap_or_default())
}

/// The mounts directly below or on top of `mount`, the newest first.
pub(super) fn children<'a>(table: &'a [Mount], mount: &Mount) -> Vec<&'a Mount> {
    let below = |other: &&Mount| other.parent == mount.id && other.id != mount.id;
    table.iter().rev().filter(below).collect()
}

/// Whether no other mount is on top of this one.
pub(super) fn is_topmost(table: &[Mount], mount: &Mount) -> bool {
    !children(table, mount).iter().any(|child| child.point == mount.point)
}

/// The mount points that the system mounts by itself, from the text of fstab(5).
pub(super) fn automatic(fstab: &str) -> BTreeSet<String> {
    automatic_entries(fstab).into_iter().map(|(_, point)| point).collect()
}

/// The source and mount point of each entry of fstab(5) that the system mounts by itself.
pub(super) fn automatic_entries(fstab: &str) -> Vec<(String, String)> {
    let entry = |line: &str| {
        let mut fields = line.split_whitespace();
        let source = fields.next()?;
        let point = fields.next()?.trim_end_matches('/');
        // The type of the file system comes before the options, and is skipped.
        let options: Vec<&str> = fields.nth(1).unwrap_or_default().split(',').collect();
        let manual = options.contains(&"noauto") && !options.contains(&"x-systemd.automount");
        let unescape = |field: &str| mount_table::unescape(field.as_bytes()).to_string();
        let point = if point.is_empty() { "/" } else { point };
        (!manual && !source.starts_with('#')).then(|| (unescape(source), unescape(point)))
    };
    fstab.lines().filter_map(entry).collect()
}

fn processes() -> impl Iterator<Item = i32> {
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn namespace(pid: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/mnt")).ok()
}

/// `1234 (sshd)`
pub(super) fn describe(pid: i32) -> String {
    let command = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    format!("{pid} ({})", command.trim())
}

/// One process of each other mount namespace, with all mounts of that namespace.
pub(super) fn namespaces() -> impl Iterator<Item = (i32, Vec<Mount>)> {
    let mut seen: BTreeSet<PathBuf> = namespace("self").into_iter().collect();
    let is_first = move |pid: &i32| namespace(&pid.to_string()).is_some_and(|namespace| seen.insert(namespace));
    processes()
        .filter(is_first)
        .map(|pid| (pid, convert(Mounts::of_process(pid).unwrap_or_default())))
}

/// The other mount [`namespaces`] that have the device mounted.
pub(super) fn other_namespaces(device: &str) -> Vec<(i32, Vec<Mount>)> {
    namespaces()
        .filter(|(_, table)| table.iter().any(|mount| mount.device == device))
        .collect()
}

/// `link` describes a link in /proc/PID/fd. Its mode is the access mode of the descriptor.
pub(super) fn is_open_for_writing(link: &fs::Metadata) -> bool {
    link.mode() & nix::libc::S_IWUSR != 0
}

/// The processes that have a block device open for writing, each with the path of the device. multipathd(8) is left out: it holds
/// all paths open, and writes to none.
pub(super) fn device_writers() -> impl Iterator<Item = (i32, String)> {
    let device = |link: fs::DirEntry| {
        let path = fs::read_link(link.path())
            .ok()
            .filter(|path| path.starts_with("/dev"))?;
        (is_open_for_writing(&link.metadata().ok()?) && fs::metadata(&path).ok()?.file_type().is_block_device())
            .then(|| path.to_string_lossy().into_owned())
    };
    processes()
        .filter(|pid| !describe(*pid).ends_with("(multipathd)"))
        .flat_map(move |pid| {
            fs::read_dir(format!("/proc/{pid}/fd"))
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(device)
                .map(move |path| (pid, path))
        })
}

/// The links in /proc to the files and directories that a process has open or mapped.
fn open_files(pid: i32) -> impl Iterator<Item = PathBuf> {
    let dir = PathBuf::from(format!("/proc/{pid}"));
    let listed = ["fd", "map_files"]
        .map(|name| fs::read_dir(dir.join(name)))
        .into_iter()
        .filter_map(Result::ok)
        .flatten()
        .filter_map(Result::ok);
    ["cwd", "root", "exe"]
        .map(|name| dir.join(name))
        .into_iter()
        .chain(listed.map(|entry| entry.path()))
}

/// Whether a process uses something below a mount point.
pub(super) fn uses(pid: i32, point: &str) -> bool {
    open_files(pid).any(|link| fs::read_link(link).is_ok_and(|target| target.starts_with(point)))
}

/// The processes that use something below a mount point. Unlike `fuser -m`, this spares those that reach the same device through
/// another mount point, which for a bind mount may be all processes of the machine.
pub(super) fn users(point: &str) -> Vec<i32> {
    let own = namespace("self");
    processes()
        .filter(|pid| *pid != 1 && pid.unsigned_abs() != std::process::id())
        .filter(|pid| namespace(&pid.to_string()) == own && uses(*pid, point))
        .collect()
}

/// A process that still uses a disk that is in no mount table, as after `umount --lazy`.
pub(super) fn detached_user(disk: &Path) -> Option<i32> {
    let number = fs::metadata(disk).ok()?.rdev();
    // An exclusive open fails as long as the kernel has the file system of the disk mounted.
    let error = fs::File::options()
        .read(true)
        .custom_flags(OFlag::O_EXCL.bits())
        .open(disk)
        .err()?;
    if error.raw_os_error() != Some(Errno::EBUSY as i32) {
        return None;
    }
    let on_disk = |link: PathBuf| fs::metadata(link).is_ok_and(|file| file.dev() == number);
    processes().find(|pid| open_files(*pid).any(on_disk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_table_is_read() {
        let table = convert(Mounts::parse(
            b"21 1 254:1 / / rw,relatime shared:1 - ext4 /dev/vda1 rw\n22 21 0:5 / /proc rw - proc proc rw\n\
             30 21 7:0 / /my\\040data rw - ext4 /dev/loop0 rw\n31 30 7:0 /x /other ro master:3 - ext4 /dev/loop0 rw\n",
        ));
        let disks: Vec<_> = table
            .iter()
            .filter(|mount| mount.is_disk())
            .map(|mount| (mount.point.as_str(), mount.writable))
            .collect();
        assert_eq!(disks, [("/", true), ("/my data", true), ("/other", false)]);
        assert_eq!(children(&table, &table[2]), [&table[3]]);
    }

    #[test]
    fn noauto_is_not_automatic() {
        let fstab = "#/dev/a /a ext4 rw\n/dev/b /b/ ext4 nofail 0 0\n/dev/c /c xfs noauto\n/dev/d /d xfs noauto,x-systemd.automount\n";
        assert_eq!(Vec::from_iter(automatic(fstab)), ["/b", "/d"]);
    }
}
