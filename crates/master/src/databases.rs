//! What the master remembers of the databases of built releases: which releases each has been given, and who may be migrating it.
//!
//! Only a push writes these records, under its lock. `cfservd` tells a host the standing of its release (`staging/unpacked`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::{Deserialize, Serialize};

use crate::Master;
use dsau_policy::release::OWN_DATABASE;
use dsau_transfer::fsx::Standing;
use dsau_transfer::state::Store;

/// The file of [`Databases`] in the records.
const DATABASES: &str = "databases";
/// The file of [`Migrating`] in the records.
const MIGRATING: &str = "migrating";
/// The most visits that are remembered of one database.
const MAX_VISITS: usize = 100;

/// The database of an application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DatabaseId {
    /// The path of the rule.
    pub link: String,
    /// The value of `database=`. If it is empty, the hosts may have one database or several.
    pub name: String,
}

impl DatabaseId {
    /// Whether each host has one of its own.
    pub fn is_own(&self) -> bool {
        self.name == OWN_DATABASE
    }

    fn is_declared_shared(&self) -> bool {
        !self.name.is_empty() && !self.is_own()
    }

    /// Whether a host keeps its database if its rule changes from one to the other. Adding or removing `database=` is no move.
    pub fn continues(&self, former: &DatabaseId) -> bool {
        self.link == former.link && (self.name == former.name || self.name.is_empty() || former.name.is_empty())
    }

    /// Whether two hosts with these may use the same database.
    pub fn may_be(&self, other: &DatabaseId) -> bool {
        let is_undeclared = self.name.is_empty() || other.name.is_empty();
        self.link == other.link && !self.is_own() && !other.is_own() && (self.name == other.name || is_undeclared)
    }
}

/// A push that has given a release to some hosts for the first time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Visit {
    /// The key of the download.
    key: String,
    /// In nanoseconds since the epoch; 0 if the hosts had the release before it was recorded.
    at: i64,
    hosts: BTreeSet<String>,
    /// A host has completed its migration, or had the release before it was recorded.
    is_migrated: bool,
}

/// The releases of one [`DatabaseId`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Database {
    /// The oldest first.
    visits: Vec<Visit>,
    /// The keys of the releases that have [`Standing::has_returned`].
    returned: BTreeSet<String>,
}

impl Database {
    fn first_visit(&self, key: &str) -> Option<usize> {
        self.visits.iter().position(|visit| visit.key == key)
    }

    fn visit_of(&self, key: &str, host: &str) -> Option<usize> {
        self.visits
            .iter()
            .position(|visit| visit.key == key && visit.hosts.contains(host))
    }

    /// Notes that a host has a release, which it may have got without a push, as a new host does.
    pub fn note_present(&mut self, key: &str, host: &str) {
        if self.visit_of(key, host).is_some() {
            return;
        }
        match self.visits.iter_mut().rfind(|visit| visit.key == key) {
            Some(visit) => _ = visit.hosts.insert(host.into()),
            None => {
                let visit = Visit {
                    key: key.into(),
                    at: 0,
                    hosts: [host.into()].into(),
                    is_migrated: true,
                };
                self.visits.insert(0, visit);
            }
        }
    }

    /// Whether a host has gone past a release: it has had a later one after this, or has joined at a later one. A host that has come from
    /// an earlier release and left this one out has not, as when production gets a hotfix while staging has the next release.
    fn has_passed(&self, key: &str, host: &str) -> bool {
        let has_other = |visit: &Visit| visit.key != key && visit.hosts.contains(host);
        match (self.visit_of(key, host), self.first_visit(key)) {
            (Some(own), _) => self.visits[own..].iter().any(has_other),
            (None, Some(first)) => {
                let (earlier, later) = self.visits.split_at(first);
                !earlier.iter().any(has_other) && later.iter().any(has_other)
            }
            (None, None) => false,
        }
    }

    /// Records that a push gives a release to these hosts.
    pub fn give(&mut self, id: &DatabaseId, key: &str, hosts: &BTreeSet<String>, now: i64) {
        // A declared database has one order, whichever of its hosts get a release.
        if id.is_declared_shared()
            && let Some(first) = self.first_visit(key)
        {
            self.visits[first].hosts.extend(hosts.iter().cloned());
            return;
        }
        if !id.is_declared_shared() && hosts.iter().any(|host| self.has_passed(key, host)) {
            self.returned.insert(key.into());
            return;
        }

        self.returned.remove(key);
        let mut hosts = hosts.clone();
        hosts.retain(|host| self.visit_of(key, host).is_none());
        if !hosts.is_empty() {
            self.visits.push(Visit {
                key: key.into(),
                at: now,
                hosts,
                is_migrated: false,
            });
        }
        self.visits.drain(..self.visits.len().saturating_sub(MAX_VISITS));
        self.returned
            .retain(|key| self.visits.iter().any(|visit| visit.key == *key));
    }

    pub fn note_migrated(&mut self, key: &str) {
        if let Some(first) = self.first_visit(key) {
            self.visits[first].is_migrated = true;
        }
    }

    /// The releases that these hosts have had, and those that came before they joined.
    fn part_of(&self, hosts: &BTreeSet<String>) -> Database {
        let has_host = |visit: &Visit| !visit.hosts.is_disjoint(hosts);
        let joined = self.visits.iter().position(has_host).unwrap_or(self.visits.len());
        let mut part = Database::default();
        for (at, visit) in self.visits.iter().enumerate() {
            if (at < joined || has_host(visit)) && part.first_visit(&visit.key).is_none() {
                part.visits.push(visit.clone());
            }
        }
        part
    }

    fn standing(&self, key: &str) -> Option<Standing> {
        let from_first = &self.visits[self.first_visit(key)?..];
        Some(Standing {
            since: from_first[0].at,
            is_migrated: from_first.iter().any(|visit| visit.is_migrated),
            has_successor: self.visits.last()?.key != key,
            has_returned: self.returned.contains(key),
        })
    }
}

/// By the path of the rule, and then by the name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Databases(BTreeMap<String, BTreeMap<String, Database>>);

impl Databases {
    /// Damaged records are an error, because without them every release would count as the newest.
    pub fn read(master: &Master) -> io::Result<Databases> {
        read(master, DATABASES)
    }

    pub fn save(&self, master: &Master) -> io::Result<()> {
        Store::open(master.records())?.put(DATABASES, self)
    }

    pub fn get_mut(&mut self, id: &DatabaseId) -> &mut Database {
        let of_link = self.0.entry(id.link.clone()).or_default();
        of_link.entry(id.name.clone()).or_default()
    }

    pub fn standing(&self, id: &DatabaseId, key: &str) -> Option<Standing> {
        self.0.get(&id.link)?.get(&id.name)?.standing(key)
    }

    /// These hosts have named their database for the first time. Unless it is known already, it takes over their part of the order.
    pub fn declare(&mut self, id: &DatabaseId, hosts: &BTreeSet<String>) {
        let of_link = self.0.entry(id.link.clone()).or_default();
        let part = of_link.get("").map(|undeclared| undeclared.part_of(hosts));
        of_link.entry(id.name.clone()).or_insert(part.unwrap_or_default());
    }
}

/// The hosts that were called for a migration and have not reported its end, each with its database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Migrating(pub BTreeSet<(String, DatabaseId)>);

impl Migrating {
    pub fn read(master: &Master) -> io::Result<Migrating> {
        read(master, MIGRATING)
    }

    pub fn save(&self, master: &Master) -> io::Result<()> {
        Store::open(master.records())?.put(MIGRATING, self)
    }
}

fn read<T: Default + serde::de::DeserializeOwned>(master: &Master, name: &str) -> io::Result<T> {
    let path = master.records().join(name);
    let explain = |error: io::Error| {
        let advice = "restore it, or remove it if no older release will be pushed and no migration is running";
        io::Error::new(
            error.kind(),
            format!("cannot read {}: {error}; {advice}", path.display()),
        )
    };
    Ok(Store::peek(&path).map_err(explain)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The standing of the last release after steps such as `2:ab`, a push of release 2 to the hosts a and b, and `2=c` for a new host.
    fn standing(name: &str, steps: &str) -> (bool, bool) {
        let id = DatabaseId {
            link: "/opt/shop".into(),
            name: name.into(),
        };
        let mut database = Database::default();
        let mut last = "";
        for step in steps.split(' ') {
            last = &step[..1];
            match &step[1..2] {
                "=" => database.note_present(last, &step[2..]),
                _ => database.give(&id, last, &step[2..].chars().map(String::from).collect(), 1),
            }
        }
        let standing = database.standing(last).unwrap();
        (standing.has_successor, standing.has_returned)
    }

    #[test]
    fn release_returns_only_to_hosts_that_have_passed_it() {
        for (steps, has_returned) in [
            ("1:ab 2:ab 1:ab", true),
            ("1:a 2:a 2=b 1:b", true),
            ("1:ab 2:ab 1:ab 2:ab", false),
            ("1:ab 2:ab 3:ab 1:ab 2:ab", true),
            // Production follows staging, also after a hotfix.
            ("1:ab 2:a 3:a 2:b", false),
            ("1:ab 2:a 9:b 2:ab", false),
            ("1:ab 2:a 3:a 2:a 2:b", false),
            // The hosts had release 1 before the master kept records.
            ("1=a 2:a 1=b 9:b 2:b", false),
        ] {
            assert_eq!(standing("", steps).1, has_returned, "{steps}");
        }
    }

    #[test]
    fn declared_database_has_one_order() {
        assert_eq!(standing("main", "1:a 2:a 1:b"), (true, false));
        assert_eq!(standing("main", "1:a 2:a 1:b 2:b"), (false, false));
    }
}
