//! The archive for hosts without tar, which a shell can read (`unpack.sh`). It has a line for each step, with names that
//! are escaped for `printf %b`:
//!
//! | line | meaning |
//! |---|---|
//! | `dir PATH`, `pipe PATH`, `link TARGET PATH` | make it |
//! | `file SIZE PATH` | the content follows |
//! | `time SECONDS PATH...`, `mode OCTAL PATH...` | set it |
//! | `user ID:NAME PATH...`, `group ID:NAME PATH...` | set it, by name if the host knows that |
//! | `end` | the archive is complete |

use std::collections::BTreeMap;

use super::file_list::{FileEntry, FileKind};
use crate::ssh::encode;

/// The last line.
pub(super) const END: &[u8] = b"end\n";

/// A line gets no further name once it has this many bytes.
const LINE: usize = 4096;

/// The line that makes an entry.
pub(super) fn header(entry: &FileEntry, size: u64) -> Vec<u8> {
    let path = staged(entry);
    let verb = match &entry.kind {
        FileKind::File | FileKind::Large(..) => return file_header(&path, size),
        FileKind::Dir => b"dir".to_vec(),
        FileKind::Fifo => b"pipe".to_vec(),
        FileKind::Link(to) => [b"link ", encode(to).as_slice()].concat(),
    };
    [verb.as_slice(), b" ", &path, b"\n"].concat()
}

/// The line before the content of a file. `path` is escaped.
pub(super) fn file_header(path: &[u8], size: u64) -> Vec<u8> {
    [format!("file {size} ").as_bytes(), path, b"\n"].concat()
}

/// The escaped path of an entry in the staging directory on the host.
fn staged(entry: &FileEntry) -> Vec<u8> {
    [b"d/", encode(&entry.path).as_slice()].concat()
}

/// The order in which attributes are set. Modes come last: a change of owner clears the set-user-ID bit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Time,
    Owner,
    Mode,
}

/// The attributes of all entries. Those with the same value share a line, and so a process on the host.
#[derive(Default)]
pub(super) struct Attributes {
    /// The paths, by the step and the beginning of their line.
    paths: BTreeMap<(Step, Vec<u8>), Vec<Vec<u8>>>,
}

impl Attributes {
    /// Adds the mode of an entry. If `owner` gives the names of its user and group, also adds its owner and its time.
    pub fn add(&mut self, entry: &FileEntry, owner: Option<(String, String)>) {
        let mut set = |step, start: Vec<u8>| self.paths.entry((step, start)).or_default().push(staged(entry));
        if let Some((user, group)) = owner {
            set(Step::Time, format!("time {}", entry.seconds()).into_bytes());
            for (verb, id, name) in [("user", entry.uid, user), ("group", entry.gid, group)] {
                set(
                    Step::Owner,
                    [format!("{verb} {id}:").into_bytes(), encode(name.as_bytes())].concat(),
                );
            }
        }

        if !matches!(entry.kind, FileKind::Link(_)) {
            // With fewer than five digits chmod(1) keeps the set-group-ID bit that a directory has inherited.
            set(Step::Mode, format!("mode {:05o}", entry.mode).into_bytes());
        }
    }

    /// Appends the lines.
    pub fn write(&self, to: &mut Vec<u8>) {
        for ((_, start), paths) in &self.paths {
            let mut paths = paths.iter().peekable();
            while paths.peek().is_some() {
                to.extend_from_slice(start);
                let limit = to.len() + LINE;
                while let Some(path) = paths.next_if(|_| to.len() < limit) {
                    to.push(b' ');
                    to.extend_from_slice(path);
                }
                to.push(b'\n');
            }
        }
    }
}
