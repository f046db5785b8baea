//! Clients that were served. A session only adds to a table in memory; the daemon writes it to disk.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use super::rules::{NO_ADDRESS, Peer};
use dsau_transfer::state::{CurrentPolicy, Direction, Sighting, key_of};
use dsau_transfer::wire::RunningPolicy;

/// Clients in the table. Further ones are left out until it is emptied, and recorded when they come again.
const MAX_CLIENTS: usize = 10_000;

/// The clients since the last [`Sightings::take`].
#[derive(Default)]
pub(super) struct Sightings(Mutex<HashMap<IpAddr, Sighting>>);

impl Sightings {
    /// Records a client at `at` (seconds since the epoch).
    pub fn add(&self, address: IpAddr, name: Option<&String>, at: i64) {
        self.change(address, name, at, |sighting| sighting.at = at);
    }

    pub fn add_policy(&self, peer: &Peer, policy: RunningPolicy, at: i64) {
        self.change(peer.address, peer.names.first(), at, |sighting| {
            sighting.policy = Some(CurrentPolicy {
                id: key_of(&policy.id),
                since: policy.since,
                version: key_of(&policy.version),
            });
        });
    }

    /// Records that a client was refused. Only for clients whose key is known: others could fill the table.
    pub fn add_refusal(&self, address: IpAddr, reason: String, at: i64) {
        // A refusal does not count as a visit, so a new entry gets the time 0.
        self.change(address, None, 0, |sighting| sighting.refused = Some((at, reason)));
    }

    /// Applies `change` to the entry of an address. A new entry starts with the time `at`.
    fn change(&self, address: IpAddr, name: Option<&String>, at: i64, change: impl FnOnce(&mut Sighting)) {
        let mut sightings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if address == NO_ADDRESS || (sightings.len() >= MAX_CLIENTS && !sightings.contains_key(&address)) {
            return;
        }

        let sighting = sightings.entry(address).or_insert_with(|| Sighting {
            direction: Direction::In,
            address,
            name: String::new(),
            at,
            policy: None,
            refused: None,
        });
        if let Some(name) = name {
            sighting.name.clone_from(name);
        }
        change(sighting);
    }

    pub fn take(&self) -> Vec<Sighting> {
        let mut sightings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *sightings).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_recorded_once_up_to_limit() {
        let sightings = Sightings::default();
        let address = |n: u32| IpAddr::from((n + 1).to_be_bytes());
        sightings.add(address(0), None, 1);
        sightings.add(address(0), Some(&"c1".to_string()), 2);
        let [one] = sightings.take().try_into().unwrap();
        assert_eq!((one.name.as_str(), one.at), ("c1", 2));
        (0..20_000).for_each(|n| sightings.add(address(n), None, 3));
        assert_eq!(sightings.take().len(), MAX_CLIENTS);
        assert!(sightings.take().is_empty());
    }

    #[test]
    fn policy_is_recorded_with_client() {
        let sightings = Sightings::default();
        let address = IpAddr::from([10, 0, 0, 1]);
        let peer = Peer::new(address, vec!["c1".into()]);
        let policy = RunningPolicy {
            id: b"a\xff"[..].into(),
            since: 7,
            version: "1.2".into(),
        };
        sightings.add_policy(&peer, policy, 3);
        sightings.add(address, None, 4);
        let [one] = sightings.take().try_into().unwrap();
        let policy = one.policy.unwrap();
        assert_eq!((one.name.as_str(), one.at, policy.id.as_str()), ("c1", 4, "a\\xFF"));
    }
}
