//! The metadata of a file, directory or other object: type, mode, owner, times.

use std::io;
use std::path::Path;

use nix::sys::stat::{FileStat, SFlag};

/// What lstat(2) says of an object.
#[derive(Clone, Copy)]
pub struct Meta(pub(super) FileStat);

/// Calls a macro with the fields that [`Meta`] reads.
macro_rules! with_fields {
    ($apply:ident) => {
        $apply! {
            st_dev st_ino st_mode st_nlink st_uid st_gid st_rdev st_size st_blocks
            st_atime st_atime_nsec st_mtime st_mtime_nsec st_ctime st_ctime_nsec
        }
    };
}

impl Meta {
    /// A copy with other values, for an object as a dry run would leave it.
    pub fn edited(mut self, edit: impl FnOnce(&mut FileStat)) -> Meta {
        edit(&mut self.0);
        self
    }

    /// Appends the fields to `out` in about a third of their size. Each is written as LEB128: seven bits per byte, the lowest first,
    /// with the high bit set in all bytes but the last.
    #[allow(clippy::unnecessary_cast)]
    pub fn pack(&self, out: &mut Vec<u8>) {
        macro_rules! put {
            ($($field:ident)*) => { [$(self.0.$field as u64),*] };
        }
        for mut number in with_fields!(put) {
            while number >= 0x80 {
                out.push(number as u8 | 0x80);
                number >>= 7;
            }
            out.push(number as u8);
        }
    }

    /// A copy with the values that [`Meta::pack`] has written.
    pub fn unpacked(mut self, bytes: &[u8]) -> Meta {
        // A number ends with the first byte whose high bit is clear. Each byte gives seven bits, the lowest first.
        let value = |groups: &[u8]| {
            groups
                .iter()
                .rev()
                .fold(0, |high, group| high << 7 | u64::from(group & 0x7f))
        };
        let mut numbers = bytes.split_inclusive(|group| *group < 0x80).map(value);
        macro_rules! take {
            ($($field:ident)*) => { $(self.0.$field = numbers.next().unwrap_or(0) as _;)* };
        }
        with_fields!(take);
        self
    }

    /// The metadata of what a path leads to; links are followed.
    pub fn following(path: &Path) -> io::Result<Meta> {
        Ok(Meta(nix::sys::stat::stat(path)?))
    }

    /// Whether two names are hard links of one file. Usually they then have the same inode.
    ///
    /// On an overlay file system, two links may differ in device and inode after the file was copied to the upper layer. Such names are
    /// recognized by the same number of links and the same attributes, with times that agree to the nanosecond.
    pub fn is_same_file(&self, other: &Meta) -> bool {
        let attributes = |meta: &Meta| {
            (
                meta.0.st_mode,
                meta.uid(),
                meta.gid(),
                meta.size(),
                meta.mtime(),
                meta.ctime(),
            )
        };
        let linked = self.is_file() && self.nlink() > 1 && self.nlink() == other.nlink();
        self.inode() == other.inode()
            || (linked && self.0.st_dev != other.0.st_dev && attributes(self) == attributes(other))
    }

    /// The type bits, `S_IFMT`.
    fn format(&self) -> SFlag {
        SFlag::from_bits_truncate(self.0.st_mode & SFlag::S_IFMT.bits())
    }

    /// A plain file.
    pub fn is_file(&self) -> bool {
        self.format() == SFlag::S_IFREG
    }

    /// A directory.
    pub fn is_dir(&self) -> bool {
        self.format() == SFlag::S_IFDIR
    }

    /// A symbolic link.
    pub fn is_link(&self) -> bool {
        self.format() == SFlag::S_IFLNK
    }

    /// A named pipe.
    pub fn is_fifo(&self) -> bool {
        self.format() == SFlag::S_IFIFO
    }

    /// A socket.
    pub fn is_socket(&self) -> bool {
        self.format() == SFlag::S_IFSOCK
    }

    /// A character device.
    pub fn is_char(&self) -> bool {
        self.format() == SFlag::S_IFCHR
    }

    /// A block device.
    pub fn is_block(&self) -> bool {
        self.format() == SFlag::S_IFBLK
    }

    /// Permission bits, `mode & 07777`.
    pub fn mode(&self) -> u32 {
        self.0.st_mode & 0o7777
    }

    /// Owner.
    pub fn uid(&self) -> u32 {
        self.0.st_uid
    }

    /// Group.
    pub fn gid(&self) -> u32 {
        self.0.st_gid
    }

    /// Bytes of content.
    pub fn size(&self) -> u64 {
        u64::try_from(self.0.st_size).unwrap_or(0)
    }

    /// Bytes on disk: fewer than the size where the file has holes.
    pub fn allocated(&self) -> u64 {
        u64::try_from(self.0.st_blocks).unwrap_or(0) * 512
    }

    /// Device and inode.
    pub fn inode(&self) -> (u64, u64) {
        (self.0.st_dev, self.0.st_ino)
    }

    /// Number of hard links.
    #[allow(clippy::useless_conversion, clippy::unnecessary_cast)]
    pub fn nlink(&self) -> u64 {
        self.0.st_nlink as u64
    }

    /// The device a device file stands for.
    pub fn rdev(&self) -> u64 {
        self.0.st_rdev
    }

    /// Last access, nanoseconds since the epoch.
    pub fn atime(&self) -> i128 {
        nanos(self.0.st_atime, self.0.st_atime_nsec)
    }

    /// Last change of content, nanoseconds since the epoch.
    pub fn mtime(&self) -> i128 {
        nanos(self.0.st_mtime, self.0.st_mtime_nsec)
    }

    /// Last change of the inode, nanoseconds since the epoch.
    pub fn ctime(&self) -> i128 {
        nanos(self.0.st_ctime, self.0.st_ctime_nsec)
    }
}

impl std::fmt::Debug for Meta {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Meta({:o} {}:{})", self.0.st_mode, self.uid(), self.gid())
    }
}

fn nanos(seconds: i64, nano: i64) -> i128 {
    i128::from(seconds) * 1_000_000_000 + i128::from(nano)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_values_are_restored() {
        let [device, dir] = ["/dev/null", "/"].map(|path| Meta::following(Path::new(path)).unwrap());
        let original = device.edited(|stat| (stat.st_ino, stat.st_mtime, stat.st_blksize) = (!0, -1, dir.0.st_blksize));
        let mut bytes = Vec::new();
        original.pack(&mut bytes);
        assert_eq!(dir.unpacked(&bytes).0, original.0);
    }
}
