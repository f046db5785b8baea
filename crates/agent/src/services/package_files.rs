//! Compares the files that the services of a cluster package watch, between the node that runs it and a standby.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::{Group, User};
use serde::{Deserialize, Serialize};

use super::cluster::package_of;
use super::decisions::spec::Spec;
use super::managers::manager_of;
use super::state::all_states::state_dirs;
use super::state::checks::AcceptedChecks;
use super::state::provisions::{Provision, Provisions, common_trees, digest_of, files_in};
use super::state::rejection::key_of_path;
use super::state::watch::DIR;
use dsau_base::digest::hex;
use dsau_base::sys::Paths;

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
            if let Some(permit) = manager.status().ok().and_then(|_| manager.permit()) {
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

    /// `mount_points`: those of packages, whose files only their owners have.
    pub fn list(&self, paths: &Paths, mount_points: &BTreeSet<PathBuf>) -> Listing {
        let provisions = Vec::from_iter(
            self.services
                .iter()
                .map(|key| Provisions::read(&paths.state().join(DIR).join(key))),
        );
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
            })
        };
        let files = files_in(&self.trees, mount_points).into_iter();
        Listing(
            files
                .filter_map(|path| Some((key_of_path(&path), version(&path)?)))
                .collect(),
        )
    }
}

/// Without shared storage, the numbers may differ between the nodes.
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
}

/// The watched files of a node. It has digests of secrets, so only root may see it.
#[derive(Serialize, Deserialize)]
pub struct Listing(BTreeMap<String, Version>);

impl Listing {
    /// A clause for each file that is not as on `node`, unless the policy wants the difference.
    pub fn differences(&self, node: &str, theirs: &Listing) -> Vec<String> {
        let is_intended = |own: &Version, other: &Version| {
            own.provision
                .as_ref()
                .zip(other.provision.as_ref())
                .is_some_and(|(own, other)| own.matches(other))
        };
        let difference = |path: &String| match (self.0.get(path), theirs.0.get(path)) {
            (None, _) => Some(format!("it lacks {path}, which {node} has")),
            (_, None) => Some(format!("it has {path}, which {node} lacks")),
            (Some(own), Some(other)) if own.digest != other.digest && !is_intended(own, other) => {
                Some(format!("{path} differs from that on {node}"))
            }
            (Some(own), Some(other)) => {
                (own.access != other.access).then(|| format!("{path} has another owner or mode than on {node}"))
            }
        };
        BTreeSet::from_iter(self.0.keys().chain(theirs.0.keys()))
            .into_iter()
            .filter_map(difference)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::services::state::provisions::Origin::{self, All, Group, Other};

    /// The content of a file, and the run that has then provided it.
    type Step<'a> = (&'a str, Option<(Origin, u64)>);

    fn listing(top: &Path, steps: &[Step<'_>], is_staged: bool) -> Listing {
        let state = tempfile::tempdir().unwrap();
        let (paths, file) = (Paths::under(state.path()), top.join("conf"));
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
            ("file of the host", &[("n2", Some((Other, 3)))], 0),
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
                    listing(top.path(), steps, is_staged).differences("n1", &owner).len(),
                    count,
                    "{case}"
                );
            }
            let empty = Listing(BTreeMap::new());
            assert!(empty.differences("n1", &owner)[0].starts_with("it lacks"));
            assert!(owner.differences("n2", &empty)[0].starts_with("it has"));
        }
    }
}
