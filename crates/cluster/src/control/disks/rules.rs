//! Which claims on disks conflict with each other, or with what the nodes do. No I/O.
//!
//! A claim says that the configuration gives a volume to a package or to the lock LUN. A use is what a node really does with a volume,
//! such as a mount.

use std::collections::BTreeSet;
use std::fmt;

use crate::package::disks::{Name, Purpose, Use, Volume};

/// Who has a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// `moves`: it is a failover package, which must find the same data on every node.
    Package {
        name: String,
        moves: bool,
    },
    Lock,
}

impl Owner {
    pub fn package(&self) -> Option<&str> {
        match self {
            Owner::Package { name, .. } => Some(name),
            Owner::Lock => None,
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Owner::Package { name, .. } => write!(f, "package {name}"),
            Owner::Lock => f.write_str("CLUSTER_LOCK_LUN"),
        }
    }
}

/// The volume that one of an owner's disk names stands for on a node.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub owner: Owner,
    pub node: String,
    pub name: Name,
    pub volume: Volume,
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.name, self.owner)
    }
}

/// Something that can destroy the data on a disk.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct DiskConflict {
    message: String,
    /// What an administrator can do about it.
    pub hint: String,
    /// The proposed change causes the conflict; the configuration in force does not have it.
    pub(super) is_new: bool,
}

/// What the nodes have said.
#[derive(Default)]
pub(super) struct Survey {
    /// The claims of the proposed configuration.
    pub claims: Vec<Claim>,
    /// The claims of the configuration in force.
    pub applied: Vec<Claim>,
    /// The uses of all disks, each with its node.
    pub uses: Vec<(String, Use)>,
    /// Nodes and the packages that are up on them.
    pub running: Vec<(String, String)>,
    /// The packages with control scripts.
    pub legacy: Vec<String>,
    /// The nodes that join the cluster.
    pub added: Vec<String>,
}

impl Survey {
    /// The claims in force that this one continues, under the same name or another.
    fn predecessors<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = &'a Claim> {
        self.applied.iter().filter(move |old| {
            let is_same = old.name == claim.name || old.volume.overlaps(&claim.volume);
            old.owner.package() == claim.owner.package() && is_same
        })
    }

    /// All conflicts. One that several nodes have is listed once, and counts as new if it is new on any of them.
    pub fn conflicts(&self) -> Vec<DiskConflict> {
        // Each conflict has a key, by which duplicates are removed.
        let mut found = Vec::new();
        for (index, one) in self.claims.iter().enumerate() {
            // Compare the claim with each earlier one.
            for other in &self.claims[..index] {
                let mut names = [one.to_string(), other.to_string()];
                names.sort();
                if let Some(conflict) = self.between(one, other) {
                    found.push((names.join(" "), conflict));
                }
            }
            // Compare it with the uses. Such a conflict is new if the node joins, or if the owner did not have that disk before.
            for (node, used) in self.foreign_uses(one).filter(|(_, used)| !self.is_claimed(used)) {
                let is_known = |old: &Claim| old.volume.overlaps(&used.volume);
                let is_new = self.added.contains(node) || !self.predecessors(one).any(is_known);
                found.push((format!("{} {node} {used}", one.owner), in_use(one, node, used, is_new)));
            }
        }

        // New conflicts come first, so that they survive the removal of duplicates.
        found.sort_by_key(|(_, conflict)| !conflict.is_new);
        let mut seen = BTreeSet::new();
        found.retain(|(key, _)| seen.insert(key.clone()));
        found.into_iter().map(|(_, conflict)| conflict).collect()
    }

    /// Whether the package that has mounted a disk also claims it. The conflict between the claims is then reported in place of the use.
    fn is_claimed(&self, used: &Use) -> bool {
        let is_holder = |claim: &&Claim| used.package.is_some() && claim.owner.package() == used.package.as_deref();
        self.claims
            .iter()
            .filter(is_holder)
            .any(|claim| claim.volume.overlaps(&used.volume))
    }

    /// Whether the claim comes from the control script of a halted package.
    /// A control script is no part of the configuration, and may still be edited before the start, which checks the disks again.
    fn is_halted_legacy(&self, claim: &Claim) -> bool {
        let is_halted = |name: &String| self.running.iter().all(|(_, running)| running != name);
        self.legacy
            .iter()
            .any(|name| claim.owner.package() == Some(name) && is_halted(name))
    }

    /// The conflict with `rival`, a claim of another package that is starting, up or halting. Two claims on the same node are not
    /// compared if either is a volume group: packages on one node may share a group.
    pub fn rivalry(&self, rival: &Claim) -> Option<DiskConflict> {
        let is_group = |claim: &Claim| matches!(claim.name, Name::Group(_));
        self.claims
            .iter()
            .filter(|claim| claim.node != rival.node || !(is_group(claim) || is_group(rival)))
            .find_map(|claim| self.between(claim, rival))
    }

    /// Two claims conflict if different owners have the same storage, or if one owner's name means different disks on two nodes.
    fn between(&self, one: &Claim, other: &Claim) -> Option<DiskConflict> {
        // Whether this relation between the two volumes holds in the configuration in force already.
        let existed = |holds: fn(&Volume, &Volume) -> bool| {
            self.predecessors(one).any(|old| {
                self.predecessors(other)
                    .any(|theirs| holds(&old.volume, &theirs.volume))
            })
        };
        if one.owner != other.owner {
            return one.volume.overlaps(&other.volume).then(|| DiskConflict {
                message: if one.node == other.node {
                    format!("on node {}, {one} and {other} are the same storage", one.node)
                } else {
                    format!(
                        "{one} on node {} and {other} on node {} are the same storage",
                        one.node, other.node
                    )
                },
                hint: "give each package a disk, partition or volume group of its own".to_string(),
                // The conflict is not new if it existed before. Nor does it count as new between two halted legacy packages, whose
                // scripts can still be corrected before they start.
                is_new: !(existed(Volume::overlaps) || (self.is_halted_legacy(one) && self.is_halted_legacy(other))),
            });
        }

        // The owner is the same. The lock LUN must be one disk on all nodes, and so must each name of a failover package.
        let must_agree = match one.owner {
            Owner::Package { moves, .. } => moves && one.name == other.name,
            Owner::Lock => true,
        };
        let is_on_old_node = |claim: &Claim| self.predecessors(claim).any(|old| old.node == claim.node);
        (must_agree && one.volume.differs_from(&other.volume)).then(|| DiskConflict {
            message: format!(
                "{one} on node {} is not the same disk as {} on node {}",
                one.node, other.name, other.node
            ),
            hint: "use a name that is the same on all nodes, such as UUID=... or a path in /dev/disk/by-id".to_string(),
            is_new: !(existed(Volume::differs_from) && is_on_old_node(one) && is_on_old_node(other)),
        })
    }

    /// The uses of the claimed disk by anything but the claiming package. On a node where the package is up, an open raw device is taken
    /// to be its own.
    fn foreign_uses<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = &'a (String, Use)> {
        self.uses.iter().filter(move |(node, used)| {
            let Some(package) = claim.owner.package() else {
                return false;
            };
            let is_up = self.running.iter().any(|(on, name)| on == node && name == package);
            let is_own = match (&used.package, &used.purpose) {
                (Some(holder), _) => holder == package,
                (None, Purpose::Automatic(_)) => false,
                (None, Purpose::Open(_)) => is_up,
                // Any other use without a package is taken to come from the services or scripts of the claiming package, provided that
                // the package is up there and has this disk in the configuration in force.
                (None, _) => is_up && self.predecessors(claim).any(|old| old.volume.overlaps(&used.volume)),
            };
            !is_own && claim.volume.overlaps(&used.volume)
        })
    }

    /// The conflict of a package that runs on several nodes and would mount this device on all of them, if they share it.
    pub fn parallel_mount(&self, package: &str, name: &Name, is_applied: bool) -> Option<DiskConflict> {
        let claims = self
            .claims
            .iter()
            .filter(|claim| claim.owner.package() == Some(package) && claim.name == *name);
        // All pairs of nodes on which the name stands for the same storage.
        let shared = claims
            .clone()
            .flat_map(|one| claims.clone().map(move |other| (one, other)))
            .filter(|(one, other)| one.node < other.node && one.volume.overlaps(&other.volume));
        let is_on_old_node = |claim: &Claim| self.predecessors(claim).any(|old| old.node == claim.node);
        // The conflict exists already if the configuration in force has this device (`is_applied`), on both of these nodes.
        let is_new = |(one, other): &(&Claim, &Claim)| !(is_applied && is_on_old_node(one) && is_on_old_node(other));
        // A new conflict is preferred, because it makes the change fail.
        let (one, other) = shared.max_by_key(is_new)?;
        Some(mounted_twice(one, other, is_new(&(one, other))))
    }

    /// The conflict with an instance of the same package on another node.
    pub fn instance_conflict(&self, other: &Claim) -> Option<DiskConflict> {
        let is_shared =
            |own: &&Claim| own.node != other.node && own.name == other.name && own.volume.overlaps(&other.volume);
        Some(mounted_twice(self.claims.iter().find(is_shared)?, other, true))
    }

    /// The first present use that a start would collide with. On its own node, a package takes over what was mounted by hand.
    pub fn start_conflict(&self) -> Option<DiskConflict> {
        self.claims.iter().find_map(|claim| {
            let (node, used) = self.foreign_uses(claim).find(|(node, used)| {
                // On the node of the start, only a device that another package has mounted is in the way.
                let is_held_here = used.package.is_some() && matches!(claim.name, Name::Device(_));
                // A line in fstab(5) is no present use.
                let is_present = !matches!(used.purpose, Purpose::Automatic(_));
                is_present && (*node != claim.node || is_held_here)
            })?;
            Some(in_use(claim, node, used, true))
        })
    }
}

fn mounted_twice(one: &Claim, other: &Claim, is_new: bool) -> DiskConflict {
    DiskConflict {
        message: format!(
            "{one} would be mounted on nodes {} and {} at once",
            one.node, other.node
        ),
        hint: "use a failover package, mount it with '-o ro', or name a cluster file system as its type".to_string(),
        is_new,
    }
}

fn in_use(claim: &Claim, node: &str, used: &Use, is_new: bool) -> DiskConflict {
    let by = used.package.as_ref().map(|package| format!(" by package {package}"));
    DiskConflict {
        message: format!("{claim} is in use{} on node {node}: {used}", by.unwrap_or_default()),
        hint: match (&used.package, &used.purpose) {
            (Some(_), _) => "give each package a disk, partition or volume group of its own".to_string(),
            (None, Purpose::Mounted(_)) => format!("unmount it on {node}"),
            (None, Purpose::Swap) => format!("choose another disk, or run swapoff on {node}"),
            (None, Purpose::Open(_)) => format!("end that process on {node}"),
            (None, Purpose::Automatic(_)) => format!("remove that line on {node}: only the package may mount the disk"),
        },
        is_new,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(uuid: &str) -> Volume {
        let mut volume = Volume::default();
        volume.identity.content = Some(uuid.to_string());
        volume
    }

    /// Each is `PACKAGE NODE DEVICE UUID`.
    fn claims(lines: &[&str]) -> Vec<Claim> {
        let claim = |line: &&str| {
            let words: Vec<String> = line.split(' ').map(String::from).collect();
            Claim {
                owner: match words[0].clone() {
                    name if name == "lock" => Owner::Lock,
                    name => Owner::Package {
                        moves: name != "multi",
                        name,
                    },
                },
                node: words[1].clone(),
                name: Name::Device(words[2].clone()),
                volume: volume(&words[3]),
            }
        };
        lines.iter().map(claim).collect()
    }

    fn survey(applied: &[&str], proposed: &[&str]) -> Survey {
        Survey {
            applied: claims(applied),
            claims: claims(proposed),
            ..Survey::default()
        }
    }

    /// For each conflict, whether it is new.
    fn verdict(survey: &Survey) -> Vec<bool> {
        survey.conflicts().iter().map(|conflict| conflict.is_new).collect()
    }

    #[test]
    fn one_disk_has_one_owner() {
        let conflicts = survey(&["a n1 sdb x"], &["a n1 sdb x", "b n2 sdc x"]).conflicts();
        assert_eq!(
            conflicts[0].to_string(),
            "the device sdc of package b on node n2 and the device sdb of package a on node n1 are the same storage"
        );
        assert_eq!(
            verdict(&survey(&[], &["lock n1 sdb x", "lock n2 sdb x", "a n1 sdc x"])),
            [true]
        );
        assert!(verdict(&survey(&[], &["a n1 sdb x", "b n2 sdb y"])).is_empty());
    }

    #[test]
    fn another_node_makes_a_parallel_mount_new() {
        let nodes = ["multi n1 sdb x", "multi n2 sdb x", "multi n3 sdb x"];
        let is_new = |applied: usize, proposed: usize| {
            let survey = survey(&nodes[..applied], &nodes[..proposed]);
            let conflict = survey.parallel_mount("multi", &Name::Device("sdb".into()), true);
            conflict.map(|conflict| conflict.is_new)
        };
        assert_eq!([is_new(1, 1), is_new(2, 2)], [None, Some(false)]);
        assert_eq!([is_new(1, 2), is_new(2, 3)], [Some(true); 2]);
    }

    #[test]
    fn halted_legacy_packages_take_turns() {
        let mut both = survey(&["a n1 sdb x"], &["a n1 sdb x", "b n1 UUID x"]);
        both.legacy = vec!["a".into()];
        assert_eq!(verdict(&both), [true]);
        both.legacy.push("b".into());
        assert_eq!(verdict(&both), [false]);
        both.running.push(("n1".into(), "a".into()));
        assert_eq!(verdict(&both), [true]);
        let rivals = claims(&["a n2 sdb x", "c n2 sdc y"]);
        let starting = survey(&[], &["b n1 UUID x"]);
        assert!(starting.rivalry(&rivals[0]).is_some() && starting.rivalry(&rivals[1]).is_none());
    }

    #[test]
    fn applied_conflict_blocks_nothing() {
        let applied = ["a n1 sdb x", "b n1 LABEL x"];
        assert_eq!(
            verdict(&survey(&applied, &["a n1 sdb x", "b n1 LABEL x", "c n1 sdc y"])),
            [false]
        );
        assert_eq!(
            verdict(&survey(&applied, &["a n1 sdb x", "b n1 UUID x", "b n2 UUID x"])),
            [false]
        );
        assert!(verdict(&survey(&applied, &["a n1 sdb x", "b n1 sdc y"])).is_empty());
    }

    #[test]
    fn name_means_one_disk_on_all_nodes() {
        let both = ["a n1 sdb x", "a n2 sdb y"];
        assert_eq!(verdict(&survey(&both[..1], &both)), [true]);
        assert_eq!(verdict(&survey(&both, &both)), [false]);
        assert_eq!(verdict(&survey(&[], &["lock n1 sdb x", "lock n2 sdc y"])), [true]);
        assert!(verdict(&survey(&[], &["multi n1 sdb x", "multi n2 sdb y"])).is_empty());
    }

    #[test]
    fn only_the_package_may_use_its_disk() {
        let mounted = || Purpose::Mounted("/mnt".to_string());
        for (node, purpose, holder, conflicts, blocks_start) in [
            ("n3", mounted(), None, true, true),
            ("n1", mounted(), None, true, false),
            ("n1", mounted(), Some("b"), true, true),
            ("n2", mounted(), Some("a"), false, false),
            ("n2", Purpose::Automatic("/mnt".to_string()), None, true, false),
        ] {
            let mut survey = survey(&[], &["a n1 sdb x"]);
            let used = Use {
                device: "sdc".to_string(),
                volume: volume("x"),
                purpose,
                package: holder.map(String::from),
            };
            survey.uses.push((node.to_string(), used));
            assert_eq!(verdict(&survey), Vec::from_iter(conflicts.then_some(true)));
            assert_eq!(survey.start_conflict().is_some(), blocks_start);
            survey.applied = survey.claims.clone();
            assert_eq!(verdict(&survey), Vec::from_iter(conflicts.then_some(false)));
        }
    }
}
