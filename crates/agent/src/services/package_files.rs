//! Compares the files that the services of a cluster package watch, between the node that runs it and a standby.
//!
//! The node that runs the package is its *owner*. Each node makes a [`Listing`] of its files. A file has a *provision* if a run has left
//! it as it is now, and the *origin* of that is the class directory from which it came: that of all hosts, of a group or of one host.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::{Group, User};
use serde::{Deserialize, Serialize};

use super::cluster::{last_revision, package_of};
use super::decisions::spec::Spec;
use super::managers::manager_of;
use super::state::DIR;
use super::state::all_states::state_dirs;
use super::state::checks::AcceptedChecks;
use super::state::provisions::{MAX_FILES, Origin, Provision, Provisions, common_trees, digest_of, files_in};
use super::state::rejection::key_of_path;
use crate::changes::undo::expand;
use dsau_base::digest::hex;
use dsau_base::sys::{Paths, clock};
use dsau_transfer::state::Pause;

/// How much is read for one package.
const MAX_BYTES: u64 = 512 << 20;

/// What the services of one package watch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Watched {
    services: BTreeSet<String>,
    trees: BTreeSet<PathBuf>,
}

impl Watched {
    /// By package, as the last run of this node has recorded it.
    pub fn here(paths: &Paths) -> BTreeMap<String, Watched> {
        let mut packages = BTreeMap::<String, Watched>::new();
        for (key, dir) in state_dirs(&paths.state(), []).unwrap_or_default() {
            let spec = Spec {
                watch: AcceptedChecks::read(&dir).unwrap_or_default().watch,
                ..Spec::named(&key)
            };
            let mut manager = manager_of(&spec, paths);
            if manager.status().is_ok()
                && let Some(permit) = manager.permit()
            {
                let trees = common_trees(paths, &spec, &spec.scope(paths)).into_iter();
                let watched = packages
                    .entry(package_of(&permit).to_string_lossy().into())
                    .or_default();
                watched.trees.extend(trees.filter(|tree| tree.to_str().is_some()));
                watched.services.insert(key);
            }
        }
        packages
    }

    /// Adds what another node watches.
    pub fn merge(&mut self, other: Watched) {
        self.services.extend(other.services);
        self.trees.extend(other.trees);
    }

    /// Describes the watched files as they are on this node. The paths in `excluded`, which may have wildcards, are left out.
    pub fn list(&self, paths: &Paths, excluded: &BTreeSet<PathBuf>) -> Listing {
        let files = files_in(&self.trees, &excluded.iter().flat_map(|path| expand(path)).collect());
        let sizes = files
            .iter()
            .filter_map(|path| Some(path.symlink_metadata().ok()?.size()));
        if files.len() > MAX_FILES || sizes.sum::<u64>() > MAX_BYTES {
            return Listing {
                is_too_large: true,
                ..Listing::default()
            };
        }

        let provisions: Vec<_> = self
            .services
            .iter()
            .map(|key| Provisions::read(&paths.state().join(DIR).join(key)))
            .collect();
        let mut accounts = BTreeMap::new();
        let mut version = |path: &Path| {
            let meta = path.symlink_metadata().ok()?;
            let owner = accounts
                .entry((meta.uid(), meta.gid()))
                .or_insert_with_key(|(uid, gid)| names_of(*uid, *gid));
            Some(Version {
                digest: hex(&digest_of(path).ok()?),
                access: format!("{:o} {owner}", meta.mode()),
                provision: provisions.iter().find_map(|known| known.get(path)),
                is_managed: provisions.iter().any(|known| known.knows(path)),
            })
        };

        let with_parents: BTreeSet<_> = files
            .iter()
            .chain(&self.trees)
            .flat_map(|path| path.ancestors())
            .collect();
        let change = |path: &Path| Some((key_of_path(path), path.symlink_metadata().ok()?.ctime()));
        Listing {
            files: files
                .iter()
                .filter_map(|path| Some((key_of_path(path), version(path)?)))
                .collect(),
            changes: with_parents.into_iter().filter_map(change).collect(),
            revision: last_revision(paths),
            is_paused: Pause::current(&paths.state(), clock::seconds()).is_some(),
            is_too_large: false,
        }
    }
}

/// `user:group` by name, because without shared storage the numbers may differ between the nodes.
fn names_of(uid: u32, gid: u32) -> String {
    let user = User::from_uid(uid.into())
        .ok()
        .flatten()
        .map_or(uid.to_string(), |user| user.name);
    let group = Group::from_gid(gid.into())
        .ok()
        .flatten()
        .map_or(gid.to_string(), |group| group.name);
    format!("{user}:{group}")
}

#[derive(Serialize, Deserialize)]
struct Version {
    digest: String,
    access: String,
    provision: Option<Provision>,
    /// A run has provided this version or another.
    is_managed: bool,
}

/// The watched files of a node. It has digests of secrets, so only root may see it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    files: BTreeMap<String, Version>,
    /// The last change of each file and of the directories above it, in seconds since the epoch.
    changes: BTreeMap<String, i64>,
    revision: Option<u64>,
    is_paused: bool,
    is_too_large: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Standby,
    Owner,
}

/// Why a node has another version of a file, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Paused,
    Behind,
    /// The policy gives the file only to the other node.
    OutsideGroup,
    Edited,
    /// No rule provides the file.
    Unmanaged,
}

impl Listing {
    /// The files in which this standby differs from the owner, by the node that deviates; `None` if there is too much to compare.
    /// Left out is what the policy wants, and what has changed since `busy_since`, the start of a push or run that is under way.
    pub fn differences(
        &self,
        owner: &Listing,
        busy_since: Option<i64>,
    ) -> Option<BTreeMap<(Side, Cause), Vec<String>>> {
        if self.is_too_large || owner.is_too_large {
            return None;
        }

        let mut found = BTreeMap::<_, Vec<String>>::new();
        for path in BTreeSet::from_iter(self.files.keys().chain(owner.files.keys())) {
            if self.agrees(owner, path) {
                continue;
            }
            let is_arriving = busy_since.is_some_and(|since| self.changed(path).max(owner.changed(path)) >= since);
            // A difference that a push is just bringing is left out, unless a node is paused and so will not catch up.
            if !is_arriving || self.is_paused || owner.is_paused {
                found.entry(self.deviation(owner, path)).or_default().push(path.clone());
            }
        }
        Some(found)
    }

    pub fn has(&self, path: &str) -> bool {
        self.files.contains_key(path)
    }

    /// When a path has last changed. For a missing file this is the time of the nearest directory, which its removal has changed.
    fn changed(&self, path: &str) -> i64 {
        Path::new(path)
            .ancestors()
            .find_map(|path| self.changes.get(path.to_str()?))
            .copied()
            .unwrap_or_default()
    }

    fn origin(&self, path: &str) -> Option<Origin> {
        Some(self.files.get(path)?.provision.as_ref()?.origin)
    }

    fn is_behind(&self, other: &Listing) -> bool {
        self.revision.is_some() && self.revision < other.revision
    }

    /// Whether both nodes have this path as the policy wants it. At least one of them has a file there.
    fn agrees(&self, other: &Listing, path: &str) -> bool {
        match (self.files.get(path), other.files.get(path)) {
            // The contents may differ if one policy has provided both, as with a template.
            (Some(ours), Some(theirs)) => {
                let provisions = ours.provision.as_ref().zip(theirs.provision.as_ref());
                ours.access == theirs.access
                    && (ours.digest == theirs.digest || provisions.is_some_and(|(ours, theirs)| ours.matches(theirs)))
            }
            // Only one node has the file. That is right if the file is meant for that host alone, unless the other node is behind: then
            // it may have missed a file of its own.
            (Some(_), None) => self.origin(path) == Some(Origin::Host) && !other.is_behind(self),
            (None, _) => other.origin(path) == Some(Origin::Host) && !self.is_behind(other),
        }
    }

    /// Which node deviates in a path, and why: the first cause that fits one of the nodes. Each cause is tested for the standby first.
    fn deviation(&self, owner: &Listing, path: &str) -> (Side, Cause) {
        let find = |cause: Cause, fits: &dyn Fn(&Listing, &Listing) -> bool| {
            let standby = fits(self, owner).then_some((Side::Standby, cause));
            standby.or_else(|| fits(owner, self).then_some((Side::Owner, cause)))
        };
        let is_managed = |node: &Listing| node.files.get(path).is_some_and(|file| file.is_managed);
        // No run has provided the file on either node.
        find(Cause::Unmanaged, &|node, other| !is_managed(node) && !is_managed(other))
            .or_else(|| {
                // The agent of `node` is paused and its revision is not the later one. On the `other` node, a run has provided the file,
                // or the file does not exist.
                find(Cause::Paused, &|node, other| {
                    node.is_paused && !other.is_behind(node) && (other.origin(path).is_some() || !other.has(path))
                })
            })
            // A run has provided the file, but not the version that is there now.
            .or_else(|| {
                find(Cause::Edited, &|node, _| {
                    is_managed(node) && node.origin(path).is_none()
                })
            })
            .or_else(|| find(Cause::Behind, &Listing::is_behind))
            .or_else(|| {
                // The other node has the version of a group, and this one has none, or that of all hosts.
                find(Cause::OutsideGroup, &|node, other| {
                    other.origin(path) == Some(Origin::Group) && matches!(node.origin(path), None | Some(Origin::All))
                })
            })
            // The revisions do not show which node is behind. It is taken to be the node that has never got the file from a run, or else
            // the node whose file is older.
            .or_else(|| find(Cause::Behind, &|node, _| !is_managed(node)))
            .or_else(|| find(Cause::Behind, &|node, other| node.changed(path) < other.changed(path)))
            .unwrap_or((Side::Standby, Cause::Behind))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::services::state::provisions::Origin::{All, Group, Host};

    /// The content of a file, and the run that has then provided it.
    type Step<'a> = (&'a str, Option<(Origin, u64)>);

    fn listing(top: &Path, steps: &[Step<'_>], is_staged: bool) -> Listing {
        let state = tempfile::tempdir().unwrap();
        let paths = Paths::under(state.path());
        let file = top.join("conf");
        fs::create_dir_all(top.join("disk")).unwrap();
        for (text, run) in steps {
            ["conf", "conf.cfsaved", "disk/data"]
                .iter()
                .for_each(|name| fs::write(top.join(name), text).unwrap());
            let provision = run.map(|(origin, number)| Provision {
                origin,
                revisions: Vec::from_iter(is_staged.then(|| number.to_string())),
                period: (!is_staged).then_some((number, number)),
            });
            Provisions::record(&paths.state().join("services/a"), std::slice::from_ref(&file), |_| {
                provision.clone()
            })
            .unwrap();
        }

        let watched = Watched {
            services: ["a".into()].into(),
            trees: [top.into()].into(),
        };
        watched.list(&paths, &[top.join("disk")].into())
    }

    #[test]
    fn only_the_policy_excuses_a_difference() {
        let top = tempfile::tempdir().unwrap();
        let owner = [("old", Some((All, 1))), ("n1", Some((All, 2))), ("n1", Some((All, 3)))];
        let cases: [(&str, &[Step<'_>], usize); 10] = [
            ("equal", &[("n1", None)], 0),
            ("template", &[("n2", Some((All, 3)))], 0),
            ("file of the host", &[("n2", Some((Host, 3)))], 0),
            ("missed another change", &[("n2", Some((All, 2))), ("n2", None)], 0),
            (
                "reverted",
                &[("n2", Some((All, 3))), ("bad", Some((All, 4))), ("n2", None)],
                0,
            ),
            ("behind", &[("n2", Some((All, 1)))], 1),
            ("ahead", &[("n2", Some((All, 4)))], 1),
            ("edited", &[("n2", Some((All, 3))), ("x", None)], 1),
            ("not managed", &[("n2", None)], 1),
            ("only one is in the group", &[("n2", Some((Group, 3)))], 1),
        ];

        for is_staged in [true, false] {
            let owner = listing(top.path(), &owner, is_staged);
            for (case, steps, count) in cases {
                assert_eq!(
                    listing(top.path(), steps, is_staged)
                        .differences(&owner, None)
                        .unwrap()
                        .len(),
                    count,
                    "{case}"
                );
            }
        }
    }

    fn causes(standby: &Listing, owner: &Listing, busy_since: Option<i64>) -> Vec<(Side, Cause)> {
        standby.differences(owner, busy_since).unwrap().into_keys().collect()
    }

    #[test]
    fn deviating_node_is_named_once_the_push_has_ended() {
        let top = tempfile::tempdir().unwrap();
        let node = |steps: &[Step<'_>], revision, is_paused| Listing {
            revision: Some(revision),
            is_paused,
            ..listing(top.path(), steps, true)
        };
        let old = ("old", Some((Group, 1)));
        let new = ("new", Some((Group, 2)));
        let good = node(&[new], 2, false);
        let now = clock::seconds();

        for (bad, cause) in [
            (node(&[old], 1, true), Cause::Paused),
            (node(&[old], 1, false), Cause::Behind),
            (node(&[new, ("x", None)], 2, false), Cause::Edited),
            (Listing::default(), Cause::OutsideGroup),
        ] {
            assert_eq!(causes(&bad, &good, None), [(Side::Standby, cause)]);
            assert_eq!(causes(&good, &bad, Some(now + 600)), [(Side::Owner, cause)]);
            assert_eq!(causes(&bad, &good, Some(now - 600)).is_empty(), cause != Cause::Paused);
        }

        assert_eq!(
            causes(&Listing::default(), &node(&[("x", Some((Host, 2)))], 2, false), None),
            []
        );
    }

    #[test]
    fn links_are_followed_within_the_limits() {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        fs::create_dir(at("release")).unwrap();
        symlink("release", at("current")).unwrap();
        symlink("../key", at("release/link")).unwrap();

        let watched = Watched {
            trees: [at("current")].into(),
            ..Watched::default()
        };
        let list = |excluded: &str| watched.list(&Paths::under(top.path()), &[at(excluded)].into());
        let dangling = list("none");
        let key = fs::File::create(at("key")).unwrap();
        assert_eq!(
            causes(&dangling, &list("none"), None),
            [(Side::Standby, Cause::Unmanaged)]
        );
        key.set_len(MAX_BYTES + 1).unwrap();
        assert_eq!(dangling.differences(&list("none"), None), None);
        assert_eq!(causes(&dangling, &list("k*"), None), []);
    }

    #[test]
    fn change_between_runs_is_an_edit() {
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join("conf");
        let dir = top.path().join("state");
        let before = SystemTime::now();
        let later = before + Duration::from_secs(600);
        fs::write(&file, "a").unwrap();

        let provision = |_: &Path| {
            Some(Provision {
                origin: All,
                revisions: Vec::new(),
                period: None,
            })
        };
        Provisions::record(&dir, std::slice::from_ref(&file), provision).unwrap();

        let known = Provisions::read(&dir);
        assert!(!known.is_edited(&file, later));
        fs::write(&file, "b").unwrap();
        assert!(known.is_edited(&file, later) && !known.is_edited(&file, before));
    }
}
