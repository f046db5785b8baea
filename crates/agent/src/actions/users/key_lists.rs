//! Files of ssh keys that no account rule names, such as an `AuthorizedKeysFile` that several accounts share. They are known by their
//! content, so that it does not matter which program reads them.
//!
//! The content does not show whether a list admits keys or revokes them, so the revert of a service keeps any change of its keys.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice, ByteVec};

use crate::accounts::key::{Key, is_comment};
use crate::changes::undo::{NetChange, ObjectState, Scope};
use dsau_base::sys::at;

/// A larger file is not taken for a list: this is room for 20,000 RSA keys.
const MAX_BYTES: u64 = 16 << 20;
/// A list has a key within this many bytes. Other files are not read further.
const HEAD_BYTES: u64 = 64 << 10;
/// The beginning of a key revocation list; see ssh-keygen(1).
const KRL_MAGIC: &[u8] = b"SSHKRL\n\0";

/// The lines with keys, if they are most of the lines that are no comments. A key revocation list counts as one line.
fn keys_in(file: Option<File>) -> BTreeSet<BString> {
    let Some(file) = file else { return BTreeSet::new() };
    let mut content = Vec::new();
    let _ = (&file).take(HEAD_BYTES).read_to_end(&mut content);
    // The data of every key begins with `AAAA`.
    if content.starts_with(KRL_MAGIC) || content.contains_str("AAAA") {
        let _ = file.take(MAX_BYTES).read_to_end(&mut content);
    }
    if content.starts_with(KRL_MAGIC) {
        return [content.into()].into();
    }

    let lines = Vec::from_iter(content.lines().filter(|line| !is_comment(line)));
    let keys = Vec::from_iter(
        lines
            .iter()
            .filter_map(|line| Key::parse(line).ok())
            .map(|key| key.line),
    );
    if keys.len() * 2 >= lines.len() {
        keys.into_iter().collect()
    } else {
        BTreeSet::new()
    }
}

/// Follows links, and opens only a regular file.
fn open_file(path: &Path) -> Option<File> {
    let path = path.canonicalize().ok().filter(|path| path.is_file())?;
    at::open_plain(&path).ok()
}

fn present_keys(change: &NetChange) -> BTreeSet<BString> {
    keys_in(open_file(&change.location()))
}

/// Whether a change concerns the public half of a key pair, which must go back together with its private half.
fn is_of_key_pair(change: &NetChange, all: &[NetChange]) -> bool {
    let path = change.path().to_string_lossy().into_owned();
    let private = path
        .strip_suffix("-cert.pub")
        .or(path.strip_suffix(".pub"))
        .map(Path::new);
    private.is_some_and(|private| private.is_file() || all.iter().any(|other| other.path() == private))
}

/// The files, and links to files, that exist before and after these changes, with other keys.
pub(super) fn edited(changes: &[NetChange]) -> Vec<PathBuf> {
    let has_other_keys = |change: &&NetChange| {
        let path = change.location();
        let old = match change.was() {
            ObjectState::File(_) if !change.is_of_permissions() => change.old_content(),
            ObjectState::Link { target, .. } => {
                open_file(&path.with_file_name(&*Vec::unescape_bytes(target).to_path_lossy()))
            }
            _ => None,
        };
        old.is_some() && path.is_file() && keys_in(old) != present_keys(change)
    };
    changes
        .iter()
        .filter(has_other_keys)
        .filter(|change| !is_of_key_pair(change, changes))
        .map(NetChange::location)
        .collect()
}

/// A removed list must come back, because the previous configuration may need it, and its keys may only have moved to a file that the
/// revert removes. But it gets only the keys that another of the changed files has now. `revocations` come back whole.
pub(super) fn filter_removed(changes: &mut [NetChange], revocations: &Scope) {
    let mut present: Option<Vec<Key>> = None;
    for index in 0..changes.len() {
        let change = &changes[index];
        if change.location().is_file() || revocations.contains(&change.location()) {
            continue;
        }
        let old = Vec::from_iter(
            keys_in(change.old_content())
                .iter()
                .filter_map(|line| Key::parse(line).ok()),
        );
        if old.is_empty() || is_of_key_pair(change, changes) {
            continue;
        }

        let present = present.get_or_insert_with(|| {
            changes
                .iter()
                .flat_map(present_keys)
                .filter_map(|line| Key::parse(&line).ok())
                .collect()
        });
        let kept = Vec::from_iter(old.iter().filter(|key| present.iter().any(|other| other.is_same(key))));
        if kept.len() < old.len() {
            changes[index].new_content = Some(
                kept.iter()
                    .flat_map(|key| [key.line.as_slice(), b"\n"].concat())
                    .collect(),
            );
        }
    }
}
