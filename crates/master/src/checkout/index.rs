//! The entries of the index of a repository.

use bstr::ByteSlice;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    File { is_executable: bool },
    Link,
    Submodule,
}

pub(super) struct IndexEntry<'a> {
    /// The path below the top of the repository.
    pub path: &'a [u8],
    pub object: &'a [u8],
    pub mode: Mode,
    /// The entry has the flag skip-worktree or assume-unchanged, so `git status` does not look at the file.
    pub is_hidden: bool,
}

impl<'a> IndexEntry<'a> {
    /// Parses a record of `git ls-files -v --stage`: `TAG MODE OBJECT STAGE<tab>PATH`.
    pub fn parse(record: &'a [u8]) -> Option<Self> {
        let (fields, path) = record.split_once_str("\t")?;
        let [tag, mode, object, _] = Vec::from_iter(fields.fields())[..] else {
            return None;
        };

        let mode = match mode {
            b"160000" => Mode::Submodule,
            b"120000" => Mode::Link,
            _ => Mode::File {
                is_executable: mode == b"100755",
            },
        };
        Some(IndexEntry {
            path,
            object,
            mode,
            is_hidden: tag == b"S" || tag.iter().all(u8::is_ascii_lowercase),
        })
    }
}
