//! What the functions of the policy language see of the files that a dry run would have changed. `None` means: ask the disk.

use std::io::{self, Read};
use std::path::Path;

use super::Planned;
use dsau_policy::facts::Identity;
use dsau_policy::{FileFacts, FileKind};

impl Planned {
    /// As [`dsau_policy::World::lstat`]. `None` if nothing is planned, and `Some(None)` if the object would not exist.
    pub fn facts(&self, path: &Path) -> Option<Option<FileFacts>> {
        if self.is_empty() {
            return None;
        }

        // As in the kernel, a slash at the end follows a link.
        let node = if path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            self.follow(path)
                .ok()
                .map(|(_, node)| node)
                .filter(|node| node.meta.is_dir())
        } else {
            self.node(path).ok().flatten()
        };
        Some(node.map(|node| FileFacts {
            kind: match node.meta {
                meta if meta.is_link() => FileKind::Link,
                meta if meta.is_dir() => FileKind::Dir,
                meta if meta.is_file() => FileKind::Plain,
                _ => FileKind::Other,
            },
            atime: node.meta.atime(),
            mtime: node.meta.mtime(),
            ctime: node.meta.ctime(),
        }))
    }

    /// As [`Identity::read`].
    pub fn identity(&self, inputs: &Path) -> Option<Identity> {
        let file = Identity::file(inputs)?;
        let planned = self.content(&file, dsau_policy::data::MAX_VALUE_FILE);
        Identity::parse(&planned.unwrap_or_else(|| std::fs::read(&file)).ok()?)
    }

    /// As [`dsau_policy::World::read_file`]. A file that was too large to keep is read from the disk.
    pub fn content(&self, path: &Path, limit: usize) -> Option<io::Result<Vec<u8>>> {
        if self.is_empty() {
            return None;
        }
        let file = match self.follow(path) {
            // The disk answers for anything but a regular file, and for a file that is simply the one at this path on the disk.
            Ok((key, node)) if !node.meta.is_file() || (key == path && node.disk.as_ref() == Some(&key)) => {
                return None;
            }
            Ok((_, node)) => node.open().transpose()?,
            Err(error) => Err(error),
        };
        let mut content = Vec::new();
        let read = file.and_then(|file| file.take(limit as u64).read_to_end(&mut content));
        Some(read.map(|_| content))
    }
}
