//! Fingerprints of the lines that copies have installed in files with a secret. No diff may show such a file, so they serve to tell how
//! many of its lines were edited on this host.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;

use bstr::{ByteSlice, ByteVec};

use dsau_transfer::state::files::SECRET_LINES;
use dsau_transfer::state::{Store, key_of};

/// Versions of a file that are remembered: the newest may have failed to arrive, or have been reverted.
const MAX_VERSIONS: usize = 4;

/// The versions of each file by its escaped path, the newest first.
type Versions = BTreeMap<String, Vec<Fingerprints>>;

/// Three bytes of the digest of each line. That tells lines apart, but is too little to confirm the guess of a secret.
pub type Fingerprints = Vec<u32>;

pub fn fingerprints(content: &[u8]) -> Fingerprints {
    let of_line = |line: &[u8]| {
        let [first, second, third, ..] = *blake3::hash(line).as_bytes();
        u32::from_be_bytes([0, first, second, third])
    };
    content.lines_with_terminator().map(of_line).collect()
}

/// The number of lines that were added, removed or changed between two versions. A new order alone counts as one.
pub fn differing_lines(old: &[u32], new: &[u32]) -> usize {
    let mut surplus = HashMap::<u32, isize>::new();
    for line in old {
        *surplus.entry(*line).or_default() -= 1;
    }
    for line in new {
        *surplus.entry(*line).or_default() += 1;
    }

    // A changed line is both a removed and an added one.
    let added: usize = surplus.values().map(|count| count.max(&0).unsigned_abs()).sum();
    let removed: usize = surplus.values().map(|count| count.min(&0).unsigned_abs()).sum();
    added.max(removed).max(usize::from(old != new))
}

fn key(path: &Path) -> String {
    key_of(path.as_os_str().as_encoded_bytes())
}

/// The versions that copies have installed at a path.
pub fn installed(state: &Path, path: &Path) -> Vec<Fingerprints> {
    let all = Store::load::<Option<Versions>>(&state.join(SECRET_LINES));
    all.and_then(|mut all| all.remove(&key(path))).unwrap_or_default()
}

/// Records a version before it is installed. Nothing depends on the record but a message, so it is not synced.
pub fn add(store: &Store, path: &Path, version: Fingerprints) -> io::Result<()> {
    let update = |all: &mut Versions| {
        // A file that is being installed has only a temporary name so far, so an entry goes only with the directory of its file.
        all.retain(|key, _| {
            Vec::unescape_bytes(key)
                .to_path_lossy()
                .parent()
                .is_some_and(Path::exists)
        });
        let versions = all.entry(key(path)).or_default();
        versions.retain(|known| *known != version);
        versions.insert(0, version);
        versions.truncate(MAX_VERSIONS);
    };
    store.update(SECRET_LINES, update)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_once() {
        for (new, expected) in [
            ("a\nb\nc\n", 0),
            ("a\nB\nc\n", 1),
            ("a\nb\nc\nd\nd\n", 2),
            ("c\n", 2),
            ("b\na\nc\n", 1),
        ] {
            let count = differing_lines(&fingerprints(b"a\nb\nc\n"), &fingerprints(new.as_bytes()));
            assert_eq!(count, expected, "{new:?}");
        }
    }
}
