//! Finds the files that are still as the repository stores them, although a filter of gitattributes(5) should have converted them.
//! Git takes such a file for unchanged.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use bstr::ByteSlice;

use super::config::Config;
use super::gap::{Gap, GapKind};
use super::git::{GitError, Repository, printable};
use super::index::IndexEntry;
use dsau_base::sys::at::open_plain;
use dsau_policy::{GIT_CRYPT, is_lfs_pointer};

/// The number of bytes that are read to recognize a pointer of Git LFS or the ciphertext of git-crypt.
const BEGINNING: u64 = 1024;
/// The most characters that are kept of the name of a filter.
const MAX_NAME: usize = 40;

/// Returns the name of the filter of each file, in the order of the files.
pub(super) fn names<'a>(
    repository: &Repository,
    files: impl Iterator<Item = &'a [u8]>,
) -> Result<Vec<Option<String>>, GitError> {
    let paths = bstr::concat(files.flat_map(|path| [path, b"\0"]));
    let attributes = repository.ask(&["check-attr", "-z", "--stdin", "filter"], &paths)?;
    // Each file has three fields: its path, the attribute, and its value.
    let values = attributes.split_str("\0").skip(2).step_by(3);
    let name =
        |value: &[u8]| (!matches!(value, b"unspecified" | b"unset" | b"set" | b"")).then(|| printable(value, MAX_NAME));
    Ok(values.map(name).collect())
}

/// Returns a gap for each of `files` that its filter has not converted. `files` are plain files of git's index.
pub(super) fn find_gaps(
    repository: &Repository,
    config: &Config,
    files: &[&IndexEntry<'_>],
) -> Result<Vec<Gap>, GitError> {
    let mut gaps = Vec::new();
    for (file, name) in files.iter().zip(names(repository, files.iter().map(|file| file.path))?) {
        let Some(name) = name else { continue };
        if is_unconverted(repository, config, file, &name)? {
            gaps.push(Gap {
                path: file.path.into(),
                kind: GapKind::Unfiltered(name),
            });
        }
    }
    Ok(gaps)
}

/// Whether `filter` has failed to produce the content of a file.
fn is_unconverted(
    repository: &Repository,
    config: &Config,
    file: &IndexEntry<'_>,
    filter: &str,
) -> Result<bool, GitError> {
    let path = repository.top().join(file.path.to_path_lossy());
    let text = match beginning(&path) {
        Ok(text) => text,
        // A filter that fails leaves no file, so a missing file counts as unconverted. A file that was deleted on purpose, by 'git rm',
        // is not in the index and does not get here.
        Err(error) => return Ok(error.kind() == io::ErrorKind::NotFound),
    };
    // These two filters are recognized by their formats, because running them may need a network or a key.
    if filter == "lfs" {
        return Ok(is_lfs_pointer(&text));
    }
    if filter.starts_with("git-crypt") {
        return Ok(text.starts_with(GIT_CRYPT));
    }

    // A file that differs from the stored object has been converted or edited. An empty file is accepted as it is.
    let object = repository.ask(&[&b"hash-object"[..], b"--no-filters", b"--", file.path], b"")?;
    if object.trim() != file.object || text.is_empty() {
        return Ok(false);
    }

    // A filter with only a clean command converts nothing at checkout. A filter without any command is not set up.
    let has = |command: &str| config.has(&format!("filter.{filter}.{command}"));
    if !has("smudge") && !has("process") {
        return Ok(!has("clean"));
    }

    // The filter may have been set up after the checkout, or may have failed. So run it, and compare its output with the file.
    let path_option = [b"--path=", file.path].concat();
    let converted = repository.succeed(&[&b"cat-file"[..], b"--filters", &path_option, file.object], b"")?;
    let has_failed = converted.stderr.lines().any(|line| line.starts_with(b"error: "));
    Ok(has_failed || fs::read(&path).is_ok_and(|content| content != converted.stdout))
}

fn beginning(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    open_plain(path)?.take(BEGINNING).read_to_end(&mut text)?;
    Ok(text)
}
