//! The revert of a service, and the files of ssh keys that no account rule names, such as an `AuthorizedKeysFile` that several accounts
//! share. Such a *list* is known by its content, so that it does not matter which program reads it. There are two cases.
//!
//! * Usually the previous configuration reads the same lists as the rejected one. They then keep the keys that the revision gives them, and
//!   so admit exactly those whom the revision admits.
//! * In a *move*, the change also makes sshd read other lists. The previous configuration needs the previous lists, or it would lock
//!   everybody out. They are restored without the keys that are in none of the new places.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use bstr::{BString, ByteSlice, ByteVec};

use crate::BytesPath;
use crate::accounts::key::{Key, is_comment};
use crate::accounts::sshd::{self, path_pattern};
use crate::accounts::sshd_config;
use crate::changes::undo::{NetChange, ObjectState, Scope, expand};
use dsau_base::sys::at;

/// The settings of sshd_config(5) that name files which admit logins.
const SETTINGS: [&str; 3] = ["authorizedkeysfile", "authorizedprincipalsfile", "trustedusercakeys"];
/// Where a move may have put keys that sshd finds below home directories.
const HOMES: [&str; 2] = ["/root", "/home/*"];
/// A larger file is not taken for a list: this is room for 20,000 RSA keys.
const MAX_BYTES: u64 = 16 << 20;
/// A list has a key within this many bytes. Other files are not read further.
const HEAD_BYTES: u64 = 64 << 10;
/// The beginning of a key revocation list; see ssh-keygen(1).
const KRL_MAGIC: &[u8] = b"SSHKRL\n\0";

/// The content of a file, or only its beginning if that has no key. It is empty if the file cannot be read.
fn read(file: Option<File>) -> Vec<u8> {
    let mut content = Vec::new();
    if let Some(file) = file {
        let _ = (&file).take(HEAD_BYTES).read_to_end(&mut content);
        // The data of every key begins with `AAAA`.
        if content.starts_with(KRL_MAGIC) || content.contains_str("AAAA") {
            let _ = file.take(MAX_BYTES).read_to_end(&mut content);
        }
    }
    content
}

/// Follows links, and reads only a regular file.
fn read_path(path: &Path) -> Vec<u8> {
    let path = path.canonicalize().ok().filter(|path| path.is_file());
    read(path.and_then(|path| at::open_plain(&path).ok()))
}

fn old_content(change: &NetChange) -> Vec<u8> {
    match change.was() {
        ObjectState::Link { target, .. } => read_path(
            &change
                .location()
                .with_file_name(&*Vec::unescape_bytes(target).to_path_lossy()),
        ),
        _ => read(change.old_content()),
    }
}

/// The keys of a list. Any other file has none: there, less than half of the lines that are no comments are keys.
fn keys_in(content: &[u8]) -> Vec<Key> {
    let lines = Vec::from_iter(content.lines().filter(|line| !is_comment(line)));
    let keys = Vec::from_iter(lines.iter().filter_map(|line| Key::parse(line).ok()));
    if keys.len() * 2 >= lines.len() {
        keys
    } else {
        Vec::new()
    }
}

/// The words of each of the [`SETTINGS`] in a file, with its keyword.
fn settings_in(content: &[u8]) -> BTreeSet<(BString, Vec<BString>)> {
    content
        .lines()
        .filter_map(sshd_config::split)
        .filter(|(keyword, _)| SETTINGS.iter().any(|name| keyword == name))
        .collect()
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

/// What the changes in the journal of a service have done to lists.
#[derive(Default)]
pub(super) struct KeyLists {
    /// The lists that have lost or gained keys, each with its index among the changes and its old keys.
    changed: Vec<(usize, Vec<Key>)>,
    /// The key revocation lists of ssh-keygen(1) that have other content.
    binary: Vec<PathBuf>,
    /// In a move: the keys in all places that the change has written or makes sshd read.
    moved: Option<Vec<Key>>,
}

impl KeyLists {
    pub fn of(changes: &[NetChange]) -> KeyLists {
        let mut lists = KeyLists::default();
        let mut old_settings = BTreeSet::new();
        let mut new_settings = BTreeSet::new();
        let mut present = Vec::new();
        for (index, change) in changes
            .iter()
            .enumerate()
            .filter(|(_, change)| !change.is_of_permissions())
        {
            let old = old_content(change);
            let new = read_path(&change.location());
            old_settings.append(&mut settings_in(&old));
            new_settings.append(&mut settings_in(&new));

            let old_keys = keys_in(&old);
            let new_keys = keys_in(&new);
            let is_new = matches!(change.was(), ObjectState::Nothing | ObjectState::Dir(_));
            if new.starts_with(KRL_MAGIC) && old != new && !is_new {
                lists.binary.push(change.location());
            } else if old_keys != new_keys && !is_new && !is_of_key_pair(change, changes) {
                lists.changed.push((index, old_keys));
            }
            present.extend(new_keys);
        }

        if old_settings != new_settings {
            // A setting that is gone has its default.
            let words = new_settings
                .into_iter()
                .flat_map(|(_, words)| words)
                .chain(sshd::default_files());
            for word in words {
                let pattern = path_pattern(word.trim_prefix(b"%h/").as_bstr().as_path());
                // An absolute pattern replaces the home directory.
                let files: BTreeSet<_> = HOMES
                    .iter()
                    .flat_map(|home| expand(&Path::new(home).join(&pattern)))
                    .collect();
                present.extend(files.iter().flat_map(|file| keys_in(&read_path(file))));
            }
            lists.moved = Some(present);
        }
        lists
    }

    /// The paths that the revert must leave as they are. `principals` has the files that name the principals of certificates.
    pub fn kept(&self, changes: &[NetChange], principals: &Scope) -> Vec<PathBuf> {
        let mut kept = self.binary.clone();
        if self.moved.is_some() {
            return kept;
        }

        // A removed file comes back empty instead, because a program may refuse to start without it.
        let is_removed_file =
            |change: &&NetChange| matches!(change.was(), ObjectState::File(_)) && !change.location().is_file();
        kept.extend(
            self.changed
                .iter()
                .map(|(index, _)| &changes[*index])
                .filter(|change| !is_removed_file(change))
                .map(NetChange::location),
        );
        kept.extend(
            changes
                .iter()
                .filter(|change| matches!(change.was(), ObjectState::File(_)))
                .map(NetChange::location)
                .filter(|path| principals.contains(path)),
        );
        kept
    }

    /// Has the lists that are restored come back without their revoked keys. Lists of `revocations` come back whole.
    pub fn filter(&self, changes: &mut [NetChange], revocations: &Scope) {
        for (index, old) in &self.changed {
            let change = &mut changes[*index];
            let kept = Vec::from_iter(
                old.iter()
                    .filter(|key| self.moved.iter().flatten().any(|other| other.is_same(key))),
            );
            if kept.len() < old.len() && !revocations.contains(&change.location()) {
                change.new_content = Some(
                    kept.iter()
                        .flat_map(|key| [key.line.as_slice(), b"\n"].concat())
                        .collect(),
                );
            }
        }
    }
}
