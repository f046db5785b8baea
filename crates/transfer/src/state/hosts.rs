//! Contacts with other hosts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::history::keep_newest;
use super::{CurrentPolicy, RunningAverage, files};

/// The file keeps at most this many hosts.
const MAX_ENTRIES: usize = 10_000;
/// Seconds within which two contacts count as one.
const SAME_CONTACT: i64 = 60;

/// Who opened the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// This machine: `+`.
    Out,
    /// The other host: `-`.
    In,
}

impl Direction {
    /// `+` or `-`.
    pub fn sign(self) -> char {
        match self {
            Direction::Out => '+',
            Direction::In => '-',
        }
    }
}

/// The file `hosts`: when other hosts were last seen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hosts {
    /// By sign and address: `+10.0.0.1`.
    pub seen: BTreeMap<String, Contact>,
}

/// A host that was seen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Contact {
    /// Its name, or its address if no name is known.
    pub name: String,
    /// The last contact, in seconds since the epoch.
    pub at: i64,
    /// Seconds between contacts.
    pub interval: RunningAverage,
    /// The policy that it last reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<CurrentPolicy>,
    /// When this machine last refused it, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<(i64, String)>,
}

/// A contact to record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// Who opened the connection.
    pub direction: Direction,
    /// The address of the other host.
    pub address: IpAddr,
    /// Its name; empty if unknown.
    pub name: String,
    /// Seconds since the epoch; 0 if it was only refused.
    pub at: i64,
    /// The policy that it reports, if it does.
    pub policy: Option<CurrentPolicy>,
    /// See [`Contact::refused`].
    pub refused: Option<(i64, String)>,
}

impl Hosts {
    /// The name of the file in the store.
    pub const FILE: &'static str = files::HOSTS;

    /// Records a contact. [`Hosts::forget`] limits the table. A host that was always refused is not recorded.
    pub fn add(&mut self, seen: &Sighting) {
        let key = format!("{}{}", seen.direction.sign(), seen.address);
        let known = self.seen.contains_key(&key);
        // The time 0 means that the host was only refused.
        if !known && seen.at == 0 {
            return;
        }

        let contact = self.seen.entry(key).or_default();
        let interval = seen.at - contact.at;
        if known && interval >= SAME_CONTACT {
            contact.interval.add(interval as f64);
        }
        contact.at = contact.at.max(seen.at);
        if seen.policy.is_some() {
            contact.policy.clone_from(&seen.policy);
        }
        if seen.refused.is_some() {
            contact.refused.clone_from(&seen.refused);
        }

        if !seen.name.is_empty() {
            contact.name.clone_from(&seen.name);
        } else if contact.name.is_empty() {
            contact.name = seen.address.to_string();
        }
    }

    /// Removes hosts not seen since `oldest`, and the oldest if there are too many.
    pub fn forget(&mut self, oldest: i64) {
        self.seen.retain(|_, contact| contact.at >= oldest);
        keep_newest(&mut self.seen, MAX_ENTRIES, |contact| contact.at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(direction: Direction, name: &str, at: i64) -> Sighting {
        Sighting {
            direction,
            address: "10.0.0.1".parse().unwrap(),
            name: name.into(),
            at,
            policy: None,
            refused: None,
        }
    }

    #[test]
    fn refusal_is_recorded_for_known_hosts() {
        let mut refused = seen(Direction::In, "", 0);
        refused.refused = Some((9, "wrong key".into()));
        let mut hosts = Hosts::default();
        hosts.add(&refused);
        assert!(hosts.seen.is_empty());
        hosts.add(&seen(Direction::In, "c", 7));
        hosts.add(&refused);
        let contact = &hosts.seen["-10.0.0.1"];
        assert_eq!((contact.at, &contact.refused), (7, &refused.refused));
    }

    #[test]
    fn last_reported_policy_is_kept() {
        let mut hosts = Hosts::default();
        let told = CurrentPolicy {
            id: "abc".into(),
            ..CurrentPolicy::default()
        };
        let mut first = seen(Direction::In, "c", 1);
        first.policy = Some(told.clone());
        hosts.add(&first);
        hosts.add(&seen(Direction::In, "c", 2));
        assert_eq!(hosts.seen["-10.0.0.1"].policy, Some(told));

        // Files of version 0.1.0 have no policy.
        let old = r#"{"seen":{"-10.0.0.1":{"name":"c","at":1,"interval":{"count":0,"average":0.0,"variance":0.0}}}}"#;
        let old: Hosts = serde_json::from_str(old).unwrap();
        assert_eq!(old.seen["-10.0.0.1"].policy, None);
    }

    #[test]
    fn intervals_are_averaged_by_direction() {
        let mut hosts = Hosts::default();
        for at in [0, 10, 3600, 3610, 10_800] {
            hosts.add(&seen(Direction::Out, "srv", at));
        }
        hosts.add(&seen(Direction::In, "", 5));

        let out = &hosts.seen["+10.0.0.1"];
        assert_eq!((out.name.as_str(), out.at, out.interval.count), ("srv", 10_800, 2));
        assert!((out.interval.average - (3590.0 + 7190.0) / 2.0).abs() < 1e-6, "{out:?}");
        let inward = &hosts.seen["-10.0.0.1"];
        assert_eq!(
            (inward.name.as_str(), inward.at, inward.interval.count),
            ("10.0.0.1", 5, 0)
        );
        hosts.forget(6);
        assert_eq!(hosts.seen.len(), 1);
    }
}
