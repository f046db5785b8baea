//! The migrations of a push (`migrate=` of `releases:`). For each database, one host runs a new migration first and alone, after the hosts
//! that are listed before it, since one of those may have the database. A *follower* gets the same release without `migrate=`, and waits.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::Path;

use super::RolloutError;
use super::applications::{Application, Applications};
use super::lost::LostHosts;
use crate::Master;
use crate::calls::CallResult;
use crate::databases::{DatabaseId, Databases, Migrating};
use crate::fleet::PromiseNote;
use crate::history::TreeState;
use crate::staging::Staging;
use dsau_base::sys::clock;
use dsau_base::text::normalized_host_name;
use dsau_policy::Membership;

/// The built releases of one host of a push.
#[derive(Default)]
struct Host {
    /// As the records have it.
    name: String,
    before: Vec<Application>,
    after: Vec<Application>,
    /// Its new migrations that no host of their database has completed yet.
    pending: Vec<Application>,
}

impl Host {
    /// What it has had for the path and the database of a release.
    fn predecessors<'a>(&'a self, new: &'a Application) -> impl Iterator<Item = &'a Application> {
        self.before.iter().filter(|old| new.database.continues(&old.database))
    }

    fn has_had(&self, new: &Application) -> bool {
        self.predecessors(new).any(|old| old.key == new.key)
    }

    /// The releases or commands that it has not had before with their databases.
    fn changed(&self) -> impl Iterator<Item = &Application> {
        self.after
            .iter()
            .filter(|new| !self.predecessors(new).any(|old| old.is_like(new)))
    }

    /// Those of them whose databases it may share.
    fn arriving(&self) -> impl Iterator<Item = &Application> {
        self.changed().filter(|new| !new.database.is_own())
    }

    fn new_migrations(&self) -> impl Iterator<Item = &Application> {
        self.arriving().filter(|new| new.migrates())
    }

    /// The new releases that it does not migrate itself.
    fn followed(&self) -> impl Iterator<Item = &Application> {
        self.arriving().filter(|new| !new.migrates() && !self.has_had(new))
    }
}

/// Whether a follower must wait for a migration.
fn precedes(migration: &Application, followed: &Application) -> bool {
    migration.migrates() && migration.key == followed.key && migration.database.may_be(&followed.database)
}

/// Hosts are indices into those of the push.
#[derive(Default)]
pub(crate) struct Migrations {
    hosts: Vec<Host>,
    /// A follower whose migration only a host outside of the push has: the path of the rule, and that host.
    missing: Option<(String, String)>,
    /// The records before this push.
    earlier: Databases,
    /// The hosts that an earlier push has lost, and then those of this one.
    migrating: Migrating,
    /// The databases for which a migration may have begun in this push.
    begun: BTreeSet<DatabaseId>,
}

impl Migrations {
    /// For a push of the tree `frozen`, whose files are in `dir`, to the hosts `names`.
    pub fn new(
        staging: &Staging<'_>,
        (frozen, dir): (&TreeState, &Path),
        names: &[&str],
        managed: &[&str],
    ) -> io::Result<Migrations> {
        let mut migrations = Migrations::default();
        let Some(pushed) = Applications::of(staging, frozen, Some(dir), managed) else {
            return Ok(migrations);
        };

        let mut revisions = HashMap::new();
        let mut host_of = |name: &str| {
            let revision = staging.targets().revision_of(name).number;
            let read = || Applications::of(staging, &staging.master().tree_or_empty(revision), None, managed);
            let present = revisions.entry(revision).or_insert_with(read).as_ref();
            let mut host = Host {
                name: normalized_host_name(name).into_owned(),
                before: present.map_or_default(|present| present.of_host(name)),
                after: pushed.of_host(name),
                pending: Vec::new(),
            };
            host.pending = host.new_migrations().cloned().collect();
            host
        };
        migrations.hosts = names.iter().map(|name| host_of(name)).collect();

        let is_led = |followed: &&Application| {
            migrations
                .hosts
                .iter()
                .flat_map(|host| &host.after)
                .any(|migration| precedes(migration, followed))
        };
        let unled = Vec::from_iter(
            migrations
                .hosts
                .iter()
                .flat_map(Host::followed)
                .filter(|one| !is_led(one)),
        );
        if !unled.is_empty() && pushed.has_migrations() {
            let others = Vec::from_iter(
                managed
                    .iter()
                    .filter(|name| !names.contains(name))
                    .map(|name| host_of(name)),
            );
            migrations.missing = unled.iter().find_map(|followed| missing_host(followed, &others));
        }

        migrations.earlier = Databases::read(staging.master())?;
        migrations.migrating = Migrating::read(staging.master())?;
        // A host that was removed from the site blocks nothing.
        let is_managed = |host: &str| managed.iter().any(|name| normalized_host_name(name) == host);
        migrations.migrating.0.retain(|(host, _)| is_managed(host));
        Ok(migrations)
    }

    /// Whether the push has a new migration, which makes it a rollout.
    pub fn needs_rollout(&self) -> bool {
        self.hosts.iter().any(|host| host.changed().any(Application::migrates))
    }

    /// Whether some host of the push has a rule for this path.
    pub fn has_link(&self, link: &str) -> bool {
        self.hosts
            .iter()
            .flat_map(|host| &host.after)
            .any(|application| application.database.link == link)
    }

    /// The path of a release that would be served before its migration, and a host that the push would need for that.
    pub fn missing(&self) -> Option<&(String, String)> {
        self.missing.as_ref()
    }

    /// Records the releases that the databases get. To be called before any host can get them.
    pub fn record(&self, master: &Master) -> io::Result<()> {
        let mut databases = self.earlier.clone();
        let migrating = || {
            self.hosts.iter().flat_map(|host| {
                host.after
                    .iter()
                    .filter(|new| new.migrates())
                    .map(move |new| (host, new))
            })
        };

        let mut declared = BTreeMap::<_, BTreeSet<String>>::new();
        for (host, new) in migrating() {
            if host.predecessors(new).any(|old| old.database != new.database) && !new.database.name.is_empty() {
                declared.entry(&new.database).or_default().insert(host.name.clone());
            }
        }
        for (id, hosts) in declared {
            databases.declare(id, &hosts);
        }

        let mut given = BTreeMap::<_, BTreeSet<String>>::new();
        for (host, new) in migrating() {
            for old in host.predecessors(new) {
                databases.get_mut(&new.database).note_present(&old.key, &host.name);
            }
            if !host.has_had(new) {
                given
                    .entry((&new.database, &new.key))
                    .or_default()
                    .insert(host.name.clone());
            }
        }

        let now = i64::try_from(clock::now()).unwrap_or_default();
        for ((id, key), hosts) in given {
            databases.get_mut(id).give(id, key, &hosts, now);
        }
        if databases == self.earlier {
            Ok(())
        } else {
            databases.save(master)
        }
    }

    /// After a rollout: takes back what [`Migrations::record`] has said of the databases that have kept their releases. Those are the ones
    /// for which no migration has begun, and whose hosts are all among `unmoved`.
    pub fn forget_unused(&self, master: &Master, unmoved: impl Fn(usize) -> bool) -> io::Result<()> {
        let mut is_unused = BTreeMap::new();
        for (number, host) in self.hosts.iter().enumerate() {
            for id in host.new_migrations().map(|new| &new.database) {
                *is_unused.entry(id).or_insert(!self.begun.contains(id)) &= unmoved(number);
            }
        }
        is_unused.retain(|_, is_unused| *is_unused);
        if is_unused.is_empty() {
            return Ok(());
        }

        let mut databases = Databases::read(master)?;
        let mut earlier = self.earlier.clone();
        for id in is_unused.into_keys() {
            std::mem::swap(databases.get_mut(id), earlier.get_mut(id));
        }
        databases.save(master)
    }

    /// Whether a migration may have begun in this push.
    pub fn has_begun(&self) -> bool {
        !self.begun.is_empty()
    }

    /// Fails while a host of an earlier push may be migrating a database of this one.
    pub(super) fn check_lost(&mut self, master: &Master, lost: &LostHosts<'_>) -> Result<(), RolloutError> {
        let is_needed = |id: &DatabaseId| {
            self.hosts
                .iter()
                .flat_map(Host::arriving)
                .any(|new| new.database.may_be(id))
        };
        lost.check(master, &mut self.migrating, is_needed)
    }

    /// The release for whose migration a follower still waits.
    fn awaited_by(&self, host: usize) -> Option<&Application> {
        self.hosts.get(host)?.followed().find(|followed| {
            self.hosts
                .iter()
                .flat_map(|other| &other.pending)
                .any(|migration| precedes(migration, followed))
        })
    }

    pub(super) fn waits(&self, host: usize) -> bool {
        self.awaited_by(host).is_some()
    }

    /// Fails if one of the hosts that are `left` waits for a migration that none of them has, or with `keeps_order` none before it.
    pub(super) fn check_order(&self, left: &[usize], keeps_order: bool) -> Result<(), RolloutError> {
        for (position, &host) in left.iter().enumerate() {
            let Some(followed) = self.hosts.get(host).map(Host::followed) else {
                continue;
            };
            let candidates = if keeps_order { &left[..position] } else { left };
            for followed in followed {
                let has_it = |other: &usize| {
                    let pending = &self.hosts[*other].pending;
                    pending.iter().any(|migration| precedes(migration, followed))
                };
                if let Some(leader) = (0..self.hosts.len()).find(has_it)
                    && !candidates.iter().any(has_it)
                {
                    return Err(RolloutError::NoMigration {
                        link: followed.database.link.clone(),
                        follower: self.hosts[host].name.clone(),
                        leader: self.hosts[leader].name.clone(),
                    });
                }
            }
        }
        Ok(())
    }

    /// How many hosts at the start of `rest` may be considered for the next batch.
    pub(super) fn admitted(&self, rest: &[usize]) -> usize {
        let is_first = |host: &usize| self.hosts.get(*host).is_some_and(|host| !host.pending.is_empty());
        rest.iter().position(is_first).map_or(rest.len(), |first| first.max(1))
    }

    /// To be called before a batch gets the revision. If the master loses one of its hosts, a later push knows of that.
    pub(super) fn begin_batch(&mut self, master: &Master, batch: &[usize]) -> io::Result<()> {
        let before = self.migrating.clone();
        for host in batch.iter().filter_map(|host| self.hosts.get(*host)) {
            let databases = host
                .new_migrations()
                .map(|new| (host.name.clone(), new.database.clone()));
            self.migrating.0.extend(databases);
        }
        if self.migrating == before {
            Ok(())
        } else {
            self.migrating.save(master)
        }
    }

    /// Takes a call of a host. If that host turns out not to be good, the rollout ends.
    pub(super) fn note(&mut self, master: &Master, number: usize, result: &CallResult) {
        let Some(host) = self.hosts.get(number) else { return };
        let report = result.report.as_ref();
        let is_migrated = |note: &PromiseNote| note.kind == "migrated";
        if report.is_none_or(|report| report.left_out > 0 || report.changes.iter().any(is_migrated)) {
            self.begun.extend(host.after.iter().map(|new| new.database.clone()));
        }
        let has_failed = |note: &PromiseNote| note.promise.starts_with("releases ");
        if report
            .is_some_and(|report| report.changes.iter().any(is_migrated) && !report.failures.iter().any(has_failed))
        {
            // After an error, a host that skips this migration is merely listed as not migrated.
            let _ = note_migrated(master, host);
        }
        self.note_end(master, number, result);

        let Some(report) = report.filter(|report| report.pause.is_none()) else {
            return;
        };
        // If only the host knows whether it has the rule, its report must show that.
        let has_release = report.changes.iter().any(|note| note.promise.starts_with("releases "));
        for migration in std::mem::take(&mut self.hosts[number].pending) {
            if migration.applies == Membership::Yes || has_release {
                for others in &mut self.hosts {
                    others
                        .pending
                        .retain(|other| !other.is_like(&migration) || other.database != migration.database);
                }
            }
        }
    }

    /// Takes a call after which a host may no longer be migrating.
    pub(super) fn note_end(&mut self, master: &Master, number: usize, result: &CallResult) {
        let before = self.migrating.0.len();
        if let Some(host) = self.hosts.get(number)
            && result.has_ended_commands()
        {
            self.migrating.0.retain(|(name, _)| *name != host.name);
        }
        if self.migrating.0.len() != before {
            // After an error, the next push with a migration asks the host.
            let _ = self.migrating.save(master);
        }
    }

    /// Those of the `skipped` hosts that must keep their revisions, by the path of the rule. No host has migrated their database, so they
    /// would do that side by side, or serve before it.
    pub(super) fn unmigrated(&self, skipped: &[usize]) -> BTreeMap<String, Vec<usize>> {
        let mut by_link = BTreeMap::<String, Vec<usize>>::new();
        for &number in skipped {
            let Some(host) = self.hosts.get(number) else { continue };
            let is_shared = |migration: &&Application| {
                skipped
                    .iter()
                    .filter(|other| **other != number)
                    .any(|other| self.hosts[*other].arriving().any(|new| precedes(migration, new)))
            };
            if let Some(application) = host.pending.iter().find(is_shared).or(self.awaited_by(number)) {
                by_link
                    .entry(application.database.link.clone())
                    .or_default()
                    .push(number);
            }
        }
        by_link
    }
}

fn note_migrated(master: &Master, host: &Host) -> io::Result<()> {
    let before = Databases::read(master)?;
    let mut databases = before.clone();
    for new in host.new_migrations() {
        databases.get_mut(&new.database).note_migrated(&new.key);
    }
    if databases == before {
        Ok(())
    } else {
        databases.save(master)
    }
}

/// The path of a followed release and one of the `others` that would migrate it, unless one of them has done so in an earlier push.
fn missing_host(followed: &Application, others: &[Host]) -> Option<(String, String)> {
    let leads = |host: &&Host| host.after.iter().any(|migration| precedes(migration, followed));
    let first = others.iter().find(leads)?;
    let is_done = others.iter().filter(leads).any(|host| host.has_had(followed));
    (!is_done).then(|| (followed.database.link.clone(), first.name.clone()))
}
