//! Data in an unnamed temporary file, which vanishes with the process.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use tempfile::tempfile_in;

/// An unnamed file in `TMPDIR`, `/var/tmp` or `/tmp`. It is written once, and then read by many at the same time.
#[derive(Debug)]
pub struct Spool {
    pub(super) file: File,
}

impl Spool {
    /// An empty spool.
    pub fn new() -> io::Result<Self> {
        let file = tempfile_in(std::env::var_os("TMPDIR").unwrap_or("/var/tmp".into()))
            .or_else(|_| tempfile_in("/var/tmp"))
            .or_else(|_| tempfile_in("/tmp"))?;
        Ok(Spool { file })
    }

    /// An empty spool that never reaches a disk (memfd_create(2)): for passwords.
    pub fn in_memory() -> io::Result<Self> {
        let fd = nix::sys::memfd::memfd_create("dsau", nix::sys::memfd::MFdFlags::MFD_CLOEXEC)?;
        Ok(Spool { file: File::from(fd) })
    }

    /// A spool with the rest of a stream.
    pub fn fill(source: &mut dyn Read) -> io::Result<Self> {
        let mut spool = Spool::new()?;
        io::copy(source, &mut spool.file)?;
        Ok(spool)
    }

    /// A spool with these bytes.
    pub fn of(bytes: &[u8]) -> io::Result<Self> {
        Spool::fill(&mut &bytes[..])
    }

    /// Opens the file again, with an offset of its own.
    pub fn reader(&self) -> io::Result<File> {
        File::open(format!("/proc/self/fd/{}", self.file.as_raw_fd()))
    }

    /// The path for other processes of this user, as long as this process runs.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()))
    }

    /// The size in bytes.
    pub fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Appends bytes and gives their offset.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let at = self.file.seek(SeekFrom::End(0))?;
        self.file.write_all(bytes)?;
        Ok(at)
    }

    /// Fills the buffer from this offset.
    pub fn read_at(&self, buffer: &mut [u8], at: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, at)
    }
}

impl Write for Spool {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.file.write(buf)
    }
    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use seccompiler::{
        BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    };

    #[test]
    fn spool_needs_no_o_tmpfile() {
        // As overlayfs of older kernels answers.
        let flag = nix::libc::O_TMPFILE as u64;
        let asked = SeccompCondition::new(2, SeccompCmpArgLen::Dword, SeccompCmpOp::MaskedEq(flag), flag).unwrap();
        let filter: BpfProgram = SeccompFilter::new(
            [(nix::libc::SYS_openat, vec![SeccompRule::new(vec![asked]).unwrap()])].into(),
            SeccompAction::Allow,
            SeccompAction::Errno(nix::libc::EOPNOTSUPP as u32),
            std::env::consts::ARCH.try_into().unwrap(),
        )
        .unwrap()
        .try_into()
        .unwrap();

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_path_buf();
        let write = move || {
            seccompiler::apply_filter(&filter).unwrap();
            let mut file = tempfile_in(&path).unwrap();
            file.write_all(b"text").unwrap();
            let mut text = String::new();
            Spool { file }.reader().unwrap().read_to_string(&mut text).unwrap();
            text
        };
        assert_eq!(std::thread::spawn(write).join().unwrap(), "text");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
