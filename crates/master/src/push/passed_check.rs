//! Lets a push skip the check of all hosts, if the last check found nothing and this one would have the same input.
//!
//! The check reads the policy, the values, the templates, secrets and downloads. Every other file is called *plain* here. Of a plain file
//! the check reads the name, type and mode, and searches the content only for stray text, keys and constructs that cannot work. So a new
//! content matters only if it may have such a finding.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::site::ClosedByRules;
use crate::Master;
use crate::history::{MEMBERS, ObjectKind, TreeState, path_of, stamp_of};
use dsau_base::sys::threads::{FILES_PER_PART, map_parts};
use dsau_policy::download::installed_name;
use dsau_policy::facts::HostFacts;
use dsau_policy::role_paths::RolePath;
use dsau_policy::{LINTED_BYTES, may_have_finding};
use dsau_transfer::state::{Store, key_of};

/// A cache in the records of the master.
const FILE: &str = "passed-check";

/// The record of the last check that found nothing.
#[derive(Serialize, Deserialize)]
struct Passed {
    /// The digest of its [`CheckInput`].
    input: String,
    /// The digest of the contents of all plain files.
    contents: String,
    /// [`ClosedByRules`], with escaped paths.
    closed_by_rules: Vec<String>,
}

/// All that the check of a push depends on.
pub(super) struct CheckInput<'a> {
    tree: &'a TreeState,
    /// The digest of the input, without the contents of plain files.
    digest: String,
}

/// `key` is an escaped path. A file that is installed under another name is a template, a secret or a download, and so is not plain.
fn is_plain(key: &str) -> bool {
    let is_read = key.starts_with("inputs/")
        || key.starts_with("values/")
        || RolePath::of(key.as_bytes()).is_some_and(|path| path.is_policy());
    !is_read && installed_name(key.as_bytes()) == key.as_bytes() && key != MEMBERS
}

/// Hashes a sequence of fields, each followed by a null byte.
#[derive(Default)]
struct FieldHasher {
    hasher: blake3::Hasher,
    pending: Vec<u8>,
}

impl FieldHasher {
    /// BLAKE3 is several times as fast on large pieces.
    const PIECE_BYTES: usize = 64 << 10;

    fn add(&mut self, field: impl AsRef<[u8]>) {
        self.pending.extend_from_slice(field.as_ref());
        self.pending.push(0);
        if self.pending.len() >= Self::PIECE_BYTES {
            self.hasher.update(&self.pending);
            self.pending.clear();
        }
    }

    fn finish(mut self) -> String {
        self.hasher.update(&self.pending).finalize().to_hex().to_string()
    }
}

/// The digest of the paths and contents of all plain files.
fn plain_contents(tree: &TreeState) -> String {
    let mut hasher = FieldHasher::default();
    for (key, object) in tree.objects.iter().filter(|(key, _)| is_plain(key)) {
        hasher.add(key);
        hasher.add(&object.digest);
    }
    hasher.finish()
}

impl<'a> CheckInput<'a> {
    /// `hosts` are all managed hosts. `replaced` are the trees that the hosts of the push have at present.
    pub fn new(tree: &'a TreeState, hosts: &[&str], replaced: impl Iterator<Item = TreeState>) -> Self {
        let program = format!(
            "{} {:?}",
            env!("CARGO_PKG_VERSION"),
            stamp_of(Path::new("/proc/self/exe")).ok()
        );

        // The check assumes that the hosts run the system of this machine, so that system is part of its input.
        let system = HostFacts::of_system();
        let former_values = BTreeSet::from_iter(replaced.map(|tree| tree.below("values").id()));

        let mut hasher = FieldHasher::default();
        hasher.add(format!("{program} {system:?} {former_values:?} {}", hosts.len()));
        for host in hosts {
            hasher.add(host);
        }
        for (key, object) in tree.objects.iter().filter(|(key, _)| *key != MEMBERS) {
            hasher.add(key);
            hasher.add(if is_plain(key) { "" } else { &object.digest });
            hasher.add(&object.target);
            hasher.add([object.kind as u8]);
            hasher.add(object.mode.to_be_bytes());
        }
        CheckInput {
            tree,
            digest: hasher.finish(),
        }
    }

    /// The result of an earlier check, if it holds for this input. `newest` is the tree of the last push.
    pub fn passed(&self, master: &Master, newest: &TreeState) -> Option<ClosedByRules> {
        let (stored, _) = Store::reading(master.records()).cached(FILE)?;
        let passed: Passed = serde_json::from_slice(&stored).ok()?;
        if passed.input != self.digest || passed.contents != plain_contents(newest) {
            return None;
        }

        // Only the contents of plain files can differ from the checked tree. Search the new ones for possible findings.
        let contents = master.contents();
        let changes = newest.changes(self.tree);
        let new_content = |path: &[u8]| {
            let object = self
                .tree
                .get(path)
                .filter(|object| object.kind == ObjectKind::File && is_plain(&key_of(path)))?;
            let is_new = newest.get(path).is_none_or(|old| old.digest != object.digest);
            (is_new && !contents.harmless.contains(&object.digest)).then_some(&object.digest)
        };
        let has_suspects = map_parts(changes.chunks(FILES_PER_PART), |changes| {
            let mut text = Vec::with_capacity(LINTED_BYTES as usize);
            for digest in changes.iter().filter_map(|(path, _)| new_content(path)) {
                text.clear();
                File::open(contents.path(digest))?
                    .take(LINTED_BYTES)
                    .read_to_end(&mut text)?;
                if may_have_finding(&text) {
                    return Ok(true);
                }
            }
            Ok(false)
        });
        if has_suspects.ok()?.contains(&true) {
            return None;
        }

        Some(passed.closed_by_rules.iter().map(|key| path_of(key)).collect())
    }

    /// Records that this input has no finding.
    pub fn remember(self, master: &Master, closed: &ClosedByRules) -> io::Result<()> {
        let passed = Passed {
            input: self.digest,
            contents: plain_contents(self.tree),
            closed_by_rules: Vec::from_iter(closed.iter().map(|path| key_of(path))),
        };
        Store::open(master.records())?.cache(FILE, &serde_json::to_vec(&passed)?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;
    use crate::testing::Site;

    const MOTD: &str = "master_files/all/etc/motd";

    /// Whether the check is spared after an edit of a site that has passed it.
    fn is_spared(edit: impl FnOnce(&Site), hosts: &[&str]) -> bool {
        let site = Site::new();
        for path in [
            MOTD,
            "values/all.toml",
            "master_files/all/a.cftemplate",
            "master_files/all/b.age",
        ] {
            site.write(path, "old");
        }

        let pushed = || {
            let number = site.record();
            site.master.push_log().unwrap().tree_at(number).unwrap()
        };
        let old = pushed();
        let closed = ClosedByRules::from([b"a\xff"[..].into()]);
        let input = CheckInput::new(&old, &["web1"], [old.clone()].into_iter());
        input.remember(&site.master, &closed).unwrap();
        edit(&site);

        let newest = site.master.push_log().unwrap().newest().unwrap();
        let new = pushed();
        let passed = CheckInput::new(&new, hosts, [old].into_iter()).passed(&site.master, &newest);
        passed.inspect(|passed| assert_eq!(*passed, closed)).is_some()
    }

    #[test]
    fn only_harmless_content_spares_the_check() {
        assert!(is_spared(|_| (), &["web1"]) && !is_spared(|_| (), &["web1", "web2"]));
        for (path, text, expected) in [
            (MOTD, "new $(text)", true),
            (MOTD, "{{ port }}", false),
            (MOTD, "<%HOST%>", false),
            (MOTD, "#!/bin/sh\r\n", false),
            (MOTD, "-----BEGIN PRIVATE KEY-----\n", false),
            (MOTD, "<<<<<<< HEAD\na\n=======\nb\n>>>>>>> main\n", false),
            ("master_files/all/etc/issue", "new", false),
            ("master_files/all/a.cftemplate", "new", false),
            ("master_files/all/b.age", "new", false),
            ("values/all.toml", "new", false),
            ("inputs/cfagent.conf", "new", false),
        ] {
            assert_eq!(
                is_spared(|site| site.write(path, text), &["web1"]),
                expected,
                "{path}: {text}"
            );
        }
    }

    #[test]
    fn mode_type_and_removal_need_the_check() {
        let edits: [fn(&Path); 3] = [
            |path| fs::set_permissions(path, fs::Permissions::from_mode(0o666)).unwrap(),
            |path| fs::remove_file(path).and_then(|()| symlink("issue", path)).unwrap(),
            |path| fs::remove_file(path).unwrap(),
        ];
        for edit in edits {
            assert!(!is_spared(|site| edit(&site.master.tree().join(MOTD)), &["web1"]));
        }
    }

    #[test]
    fn content_that_was_pushed_unchecked_is_checked_later() {
        let push_unchecked = |site: &Site| {
            site.write(MOTD, "{{ port }}");
            site.record();
        };
        assert!(!is_spared(push_unchecked, &["web1"]));
    }
}
