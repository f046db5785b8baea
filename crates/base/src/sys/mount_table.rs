//! Reads the mounted file systems from the kernel. None of them is accessed, so a dead server does not matter.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bstr::{BString, ByteSlice, ByteVec};

/// A line of proc_pid_mountinfo(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The kernel reuses these numbers, so they are valid within one table only.
    pub id: u32,
    pub parent: u32,
    /// The number of the device: `7:0`.
    pub device: BString,
    /// The directory of the file system that is visible here; `/` except for bind mounts and subvolumes.
    pub root: BString,
    pub writable: bool,
    /// `host:/path`, a device, or a word.
    pub source: BString,
    /// The mount point.
    pub target: BString,
    /// The type of the file system.
    pub kind: BString,
    /// A user mounted it and may have chosen any source, so it does not count as ours.
    pub of_user: bool,
}

impl Mount {
    /// Whether it is a network file system.
    pub fn is_remote(&self) -> bool {
        is_network(&self.kind)
    }
}

/// Whether a type is a network file system.
pub fn is_network(kind: &[u8]) -> bool {
    matches!(
        kind,
        b"nfs" | b"nfs4" | b"cifs" | b"smb3" | b"afs" | b"ceph" | b"fuse.sshfs" | b"fuse.glusterfs" | b"glusterfs"
    )
}

/// In the order in which they were mounted.
#[derive(Clone, Debug, Default)]
pub struct Mounts(pub Vec<Mount>);

impl Mounts {
    /// The mounts of this process.
    pub fn read() -> io::Result<Mounts> {
        std::fs::read("/proc/self/mountinfo").map(|text| Mounts::parse(&text))
    }

    /// The mounts of another process, which may have a mount namespace of its own.
    pub fn of_process(pid: i32) -> io::Result<Mounts> {
        std::fs::read(format!("/proc/{pid}/mountinfo")).map(|text| Mounts::parse(&text))
    }

    /// Lines that are not in the format of mountinfo are skipped.
    pub fn parse(text: &[u8]) -> Mounts {
        // The fields, see proc(5): id, parent, device, root, target, options, optional fields, `-`, type, source, more
        // options.
        let mount = |line: &[u8]| {
            let mut fields = line.split_str(" ");
            let mut number = || fields.next()?.to_str().ok()?.parse().ok();
            let id = number()?;
            let parent = number()?;
            let device = fields.next()?;
            let root = unescape(fields.next()?);
            let target = unescape(fields.next()?);
            let writable = fields.next()?.starts_with(b"rw");
            fields.find(|field| *field == b"-")?;

            let kind = fields.next()?;
            let source = fields.next()?;
            let mut options = fields.next().unwrap_or_default().split_str(",");
            // After an error, the kernel stops writing to a file system, but its mounts still say `rw`. So the options of the file system
            // itself are checked too.
            let is_stopped = |option: &[u8]| matches!(option, b"ro" | b"emergency_ro" | b"shutdown");
            let writable = writable && !options.clone().any(is_stopped);
            // FUSE records who has mounted the file system.
            let user = options.find_map(|option| option.strip_prefix(b"user_id="));
            Some(Mount {
                id,
                parent,
                device: device.into(),
                root,
                writable,
                source: unescape(source),
                target,
                kind: kind.into(),
                of_user: kind.starts_with(b"fuse") && user.is_some_and(|user| user != b"0"),
            })
        };
        Mounts(text.lines().filter_map(mount).collect())
    }

    /// The visible file system: the one mounted last.
    pub fn at(&self, target: &[u8]) -> Option<&Mount> {
        self.0.iter().rev().find(|mount| mount.target == target)
    }

    /// The file system of a path. Links in the path are not followed.
    pub fn holding(&self, path: &Path) -> Option<&Mount> {
        let holds = |mount: &&Mount| path.starts_with(OsStr::from_bytes(&mount.target));
        self.0.iter().filter(holds).max_by_key(|mount| mount.target.len())
    }
}

/// Resolves octal escapes such as `\040`, with which mountinfo and fstab(5) write blanks.
pub fn unescape(field: &[u8]) -> BString {
    let mut out = BString::default();
    let mut rest = field;
    while let Some((&byte, after)) = rest.split_first() {
        match after {
            [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', tail @ ..] if byte == b'\\' => {
                out.push_byte((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                rest = tail;
            }
            _ => {
                out.push_byte(byte);
                rest = after;
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "22 1 0:20 / / rw,relatime shared:1 - ext4 /dev/vda1 rw\n\
        31 22 0:40 / /mnt/my\\040files rw - nfs4 srv:/my\\040files rw,vers=4.2\n\
        33 22 0:41 / /mnt/x rw shared:2 master:1 - tmpfs tmpfs rw\n\
        34 33 0:42 / /mnt/x rw - tmpfs second rw\nbroken\n";

    #[test]
    fn mountinfo_is_parsed() {
        let mounts = Mounts::parse(TEXT.as_bytes());
        assert_eq!(mounts.0.len(), 4);
        let files = mounts.at(b"/mnt/my files").unwrap();
        assert_eq!(
            (files.source.as_bstr(), files.is_remote()),
            ("srv:/my files".into(), true)
        );
        assert_eq!(files.device, "0:40");
        assert_eq!(mounts.at(b"/mnt/x").unwrap().source, "second");
        assert_eq!(mounts.at(b"/mnt"), None);
    }

    #[test]
    fn user_mounts_are_recognised() {
        let line = |id: u32| format!("40 22 0:50 / /h/x rw - fuse.sshfs srv:/x rw,user_id={id},group_id=0\n");
        let text = [line(0), line(1000)].concat();
        let of_user: Vec<bool> = Mounts::parse(text.as_bytes())
            .0
            .iter()
            .map(|mount| mount.of_user)
            .collect();
        assert_eq!(of_user, [false, true]);
    }

    #[test]
    fn path_belongs_to_the_nearest_mount() {
        let mounts = Mounts::parse(TEXT.as_bytes());
        let on = |path: &str| mounts.holding(Path::new(path)).unwrap().kind.clone();
        assert_eq!(on("/mnt/my files/a/b"), "nfs4");
        assert_eq!(on("/mnt/my filesystem"), "ext4");
    }

    #[test]
    fn root_is_mounted() {
        assert!(Mounts::read().unwrap().at(b"/").is_some());
    }
}
