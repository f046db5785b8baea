//! Decides whether two names, on the same node or on different ones, stand for the same storage.

use serde::{Deserialize, Serialize};

/// What is known of one device, volume group or DRBD resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node and its device number: `n1/8:16`.
    pub number: Option<String>,
    /// An identifier that does not depend on the content or on the node: a WWID, the UUID of a volume group, or a DRBD resource's name.
    pub fixed: Option<String>,
    /// The UUID of its file system, physical volume, partition or partition table; empty if it can be read and has none.
    pub content: Option<String>,
    /// Its name in a package, or in LVM. It decides only if nothing else does.
    pub name: Option<String>,
}

/// Whether two values are equal; `None` if either is unknown.
fn equal<T: PartialEq>(one: &Option<T>, other: &Option<T>) -> Option<bool> {
    Some(one.as_ref()? == other.as_ref()?)
}

impl Identity {
    /// Whether both have the same content. `None` if both are blank, or one is unknown.
    fn has_content_of(&self, other: &Identity) -> Option<bool> {
        let is_same = equal(&self.content, &other.content)?;
        let are_both_blank = is_same && self.content.as_deref() == Some("");
        if are_both_blank { None } else { Some(is_same) }
    }

    /// Equal device numbers always mean the same device. Otherwise the first property that both have decides. The fixed identifier
    /// comes before the content, because a snapshot has the content of its origin.
    fn is_same_device(&self, other: &Identity) -> bool {
        let by_properties = equal(&self.fixed, &other.fixed)
            .or(self.has_content_of(other))
            .or(equal(&self.name, &other.name));
        equal(&self.number, &other.number) == Some(true) || by_properties == Some(true)
    }
}

/// Storage with all that it consists of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The device, volume group or DRBD resource itself.
    pub identity: Identity,
    /// What it takes up entirely: the physical volumes of a group, the devices of a DRBD resource.
    pub parts: Vec<Identity>,
    /// What it is built on, and may share with others: the disk of a partition, the group of a logical volume.
    pub below: Vec<Identity>,
}

impl Volume {
    /// The devices that this volume takes up entirely, including itself.
    fn whole(&self) -> impl Iterator<Item = &Identity> {
        [&self.identity].into_iter().chain(&self.parts)
    }

    /// Records that it is built on another one.
    pub(super) fn rest_on(&mut self, lower: Volume) {
        self.below.push(lower.identity);
        self.below.extend(lower.parts);
        self.below.extend(lower.below);
    }

    /// Whether writing to one can damage the other. Two partitions of a disk do not overlap.
    pub fn overlaps(&self, other: &Volume) -> bool {
        // Whether `one` takes up entirely a device that `other` takes up or is built on, as a disk does for its partition.
        let covers = |one: &Volume, other: &Volume| {
            other
                .whole()
                .chain(&other.below)
                .any(|theirs| one.whole().any(|ours| ours.is_same_device(theirs)))
        };
        covers(self, other) || covers(other, self)
    }

    /// Whether the two are known to hold different data. The copies of a disk that a storage array replicates count as the same.
    pub fn differs_from(&self, other: &Volume) -> bool {
        let has_same_id = equal(&self.identity.fixed, &other.identity.fixed);
        let has_same_content = self.identity.has_content_of(&other.identity);
        // Equal identifiers mean the same disk. Otherwise the content decides, because the replicas of a disk have different identifiers
        // but equal content. If the content is unknown, different identifiers count as different data.
        has_same_id != Some(true) && has_same_content.or(has_same_id) == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `-` stands for an unknown value.
    fn disk(number: &str, fixed: &str, content: &str) -> Volume {
        let known = |value: &str| (value != "-").then(|| value.to_string());
        Volume {
            identity: Identity {
                number: known(number),
                fixed: known(fixed),
                content: known(content),
                name: None,
            },
            ..Volume::default()
        }
    }

    #[test]
    fn strongest_evidence_decides() {
        for (one, other, overlaps, differs) in [
            (disk("n1/8:0", "-", ""), disk("n1/8:0", "-", ""), true, false),
            (disk("n1/8:0", "-", ""), disk("n2/8:0", "-", ""), false, false),
            (disk("n1/8:0", "-", "a"), disk("n2/8:16", "x", "a"), true, false),
            (disk("n1/8:0", "-", "a"), disk("n2/8:0", "-", "b"), false, true),
            (disk("n1/8:0", "-", "a"), disk("n2/8:0", "-", ""), false, true),
            (disk("n1/8:0", "-", "a"), disk("-", "-", "-"), false, false),
            (disk("n1/8:0", "x", "a"), disk("n2/8:0", "x", "stale"), true, false),
            (disk("n1/8:0", "x", "a"), disk("n2/8:0", "copy", "a"), false, false),
            (disk("n1/8:0", "x", ""), disk("n2/8:0", "y", ""), false, true),
        ] {
            let found = (one.overlaps(&other), one.differs_from(&other));
            assert_eq!(found, (overlaps, differs), "{one:?} {other:?}");
        }
    }
}
