//! SELinux labels. The kernel gives a new object the label of its directory; the label that restorecon(8) would give it
//! comes from the policy's file contexts. Where SELinux is off, the only cost is one `stat` per process.

mod access;
#[allow(unsafe_code)]
mod file_contexts;

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use bstr::{BStr, BString, ByteSlice};
use nix::libc;
use xattr::FileExt;

use super::at::{Dir, Node, Object};

pub use access::may_read;

/// The extended attribute with the label.
pub const ATTRIBUTE: &str = "security.selinux";
const SELINUXFS: &str = "/sys/fs/selinux";

/// Whether the kernel has a policy and this system has the configuration of SELinux. Both are checked, because a container may see the
/// policy of its host without having a configuration.
pub fn is_enabled() -> bool {
    static IS_ENABLED: LazyLock<bool> =
        LazyLock::new(|| Path::new(SELINUXFS).join("class/file").exists() && Path::new("/etc/selinux/config").exists());
    *IS_ENABLED
}

/// A security context: `USER:ROLE:TYPE[:LEVEL]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label(BString);

impl Label {
    fn from_bytes(bytes: &[u8]) -> Label {
        Label(bytes.trim_suffix(b"\0").into())
    }

    /// `None` where SELinux is off or the label cannot be read.
    pub fn of_file(file: &File) -> Option<Label> {
        if !is_enabled() {
            return None;
        }
        Some(Label::from_bytes(&file.get_xattr(ATTRIBUTE).ok()??))
    }

    /// As [`Label::of_file`]; links are followed.
    pub fn of_path(path: &Path) -> Option<Label> {
        if !is_enabled() {
            return None;
        }
        Some(Label::from_bytes(&xattr::get_deref(path, ATTRIBUTE).ok()??))
    }

    /// As [`Label::of_file`].
    pub fn of_object(object: &Object) -> Option<Label> {
        Label::of_path(&object.proc_name())
    }

    /// The label that the policy configures for a path, which need not exist. `None` also where SELinux is off.
    pub fn configured_at(path: &Path, kind: Kind) -> io::Result<Option<Label>> {
        if !is_enabled() {
            return Ok(None);
        }
        file_contexts::lookup(path, kind.format())
    }

    /// As [`Label::configured_at`], for a file or directory that exists.
    pub fn configured_for(object: &Object) -> io::Result<Option<Label>> {
        let kind = if object.meta()?.is_dir() { Kind::Dir } else { Kind::File };
        Label::configured_at(&fs::read_link(object.proc_name())?, kind)
    }

    pub fn type_name(&self) -> &BStr {
        self.0.split_str(":").nth(2).unwrap_or_default().as_bstr()
    }

    #[must_use]
    pub fn with_type(&self, name: &str) -> Label {
        let mut parts: Vec<&[u8]> = self.0.splitn_str(4, ":").collect();
        if let Some(part) = parts.get_mut(2) {
            *part = name.as_bytes();
        }
        Label(bstr::join(":", parts).into())
    }

    /// Labels an object. A file system without labels of its own, such as NFS or vfat, is not an error.
    pub fn set_on(&self, object: &Object) -> io::Result<()> {
        self.check_result(object.set_attribute(ATTRIBUTE, &self.with_nul()))
    }

    fn with_nul(&self) -> Vec<u8> {
        [self.0.as_slice(), b"\0"].concat()
    }

    /// Takes the result of setting this label: drops harmless errors, and names the label in the others.
    fn check_result(&self, result: io::Result<()>) -> io::Result<()> {
        match result {
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
            // Users other than root may be forbidden to choose labels, so the object keeps the label that it has.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !nix::unistd::geteuid().is_root() => {
                Ok(())
            }
            Err(error) => Err(io::Error::new(
                error.kind(),
                format!("cannot set the SELinux label {}: {error}", self.0),
            )),
            Ok(()) => Ok(()),
        }
    }
}

/// File contexts can differ by the kind of object.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    File,
    Dir,
    Link,
    Node(Node),
}

impl Kind {
    fn format(self) -> libc::mode_t {
        match self {
            Kind::File => libc::S_IFREG,
            Kind::Dir => libc::S_IFDIR,
            Kind::Link => libc::S_IFLNK,
            Kind::Node(Node::Fifo) => libc::S_IFIFO,
            Kind::Node(Node::Socket) => libc::S_IFSOCK,
            Kind::Node(Node::Char(_)) => libc::S_IFCHR,
            Kind::Node(Node::Block(_)) => libc::S_IFBLK,
        }
    }
}

/// The path of `name` in `dir` without symbolic links, which is the form that file contexts apply to.
fn real_path(dir: &Dir, name: &BStr) -> io::Result<PathBuf> {
    Ok(fs::read_link(dir.as_object()?.proc_name())?.join(std::ffi::OsStr::from_bytes(name)))
}

fn configured(dir: &Dir, name: &BStr, kind: Kind) -> io::Result<Option<Label>> {
    if !is_enabled() {
        return Ok(None);
    }
    Label::configured_at(&real_path(dir, name)?, kind)
}

/// Gives a file with a temporary name the label that is configured for `name` in `dir`.
pub fn label_file(file: &File, dir: &Dir, name: &BStr) -> io::Result<()> {
    let Some(label) = configured(dir, name, Kind::File)? else {
        return Ok(());
    };
    let result = label.check_result(file.set_xattr(ATTRIBUTE, &label.with_nul()));
    // A confined process may be forbidden to change labels. That does no harm if the file has the right type already.
    result.or_else(|error| match Label::of_file(file) {
        Some(now) if now.type_name() == label.type_name() => Ok(()),
        _ => Err(error),
    })
}

/// Calls `create`. The object that it makes has, from the start, the label that is configured for `name` in `dir`.
pub fn create_labeled<T>(dir: &Dir, name: &BStr, kind: Kind, create: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let Some(label) = configured(dir, name, kind)? else {
        return create();
    };

    // `fscreate` holds the label for the objects that this thread creates, and a line feed clears it; see proc_pid_attr(5).
    let set = |value: &[u8]| {
        let mut file = File::options().write(true).open("/proc/thread-self/attr/fscreate")?;
        file.write_all(value)
    };
    if let Err(error) = set(&label.with_nul()) {
        // After a harmless error, the object is made without the label.
        label.check_result(Err(error))?;
        return create();
    }

    let created = create();
    set(b"\n")?;
    created
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_is_replaced_and_the_level_kept() {
        let label = Label::from_bytes(b"system_u:object_r:default_t:s0-s0:c0.c1023\0");
        assert_eq!(label.type_name(), "default_t");
        assert_eq!(label.with_type("a_t").0, "system_u:object_r:a_t:s0-s0:c0.c1023");
        assert_eq!(Label::from_bytes(b"u:r:t").with_type("a_t").0, "u:r:a_t");
    }

    #[test]
    fn only_missing_support_is_no_error() {
        let label = Label::from_bytes(b"u:r:t");
        let outcome = |errno| label.check_result(Err(io::Error::from_raw_os_error(errno)));
        assert!(outcome(libc::EOPNOTSUPP).is_ok());
        assert!(outcome(libc::EINVAL).unwrap_err().to_string().contains("label u:r:t"));
    }

    #[test]
    fn path_is_resolved_through_links() {
        let top = tempfile::tempdir().unwrap();
        let real = top.path().canonicalize().unwrap().join("real");
        fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, top.path().join("link")).unwrap();
        let dir = Dir::open(&top.path().join("link")).unwrap();
        assert_eq!(real_path(&dir, "new".into()).unwrap(), real.join("new"));
    }
}
