//! A host is *lost* if it was called for a migration, and has not reported the end. No other host may migrate its database meanwhile.

use super::RolloutError;
use crate::Master;
use crate::calls::{CallResult, Progress, Run};
use crate::databases::{DatabaseId, Migrating};
use crate::staging::StagingError;
use dsau_base::text::{normalized_host_name, same_host};
use dsau_transfer::state::key_of;

impl CallResult {
    /// An agent sends its report only when its commands have ended.
    pub(super) fn has_ended_commands(&self) -> bool {
        self.report.as_ref().is_some_and(|report| !report.partial)
    }
}

pub struct LostHosts<'a> {
    /// The hosts of the call.
    pub run: &'a Run<'a>,
    /// All clients.
    pub clients: &'a Run<'a>,
    /// A lost host that does not answer blocks no other.
    pub are_ignored: bool,
}

impl LostHosts<'_> {
    /// Fails unless the lost hosts of the needed databases are back, and have ended their migrations. Those that have are forgotten.
    pub(super) fn check(
        &self,
        master: &Master,
        migrating: &mut Migrating,
        is_needed: impl Fn(&DatabaseId) -> bool,
    ) -> Result<(), RolloutError> {
        for entry in migrating.0.clone().into_iter().filter(|(_, id)| is_needed(id)) {
            let host = entry.0.clone();
            let link = entry.1.link.clone();
            match self.is_migrating(&host, &link) {
                Some(true) => return Err(RolloutError::StillMigrating { host, link }),
                None if !self.are_ignored => return Err(RolloutError::LostInMigration { host, link }),
                _ => {
                    migrating.0.remove(&entry);
                    migrating.save(master).map_err(StagingError::from)?;
                }
            }
        }
        Ok(())
    }

    /// `None` if the host does not answer. One that was removed from the site blocks nothing.
    fn is_migrating(&self, host: &str, link: &str) -> Option<bool> {
        for run in [self.run, self.clients] {
            if let Some(number) = run.hosts.iter().position(|other| same_host(&other.name, host)) {
                return run.is_migrating(number, link);
            }
        }
        Some(false)
    }

    /// `cfrun --migrate`: calls one host after the other. No tree is evaluated for that, so each may have any database of this path.
    pub(crate) fn migrate(
        &self,
        master: &Master,
        link: &str,
        call: &dyn Fn(usize) -> CallResult,
        observe: &mut dyn FnMut(Progress<CallResult>),
    ) -> Result<(), RolloutError> {
        let database = DatabaseId {
            link: key_of(link.as_bytes()),
            name: String::new(),
        };
        let mut migrating = Migrating::read(master).map_err(StagingError::from)?;
        for (number, host) in self.run.hosts.iter().enumerate() {
            self.check(master, &mut migrating, |id| id.may_be(&database))?;
            // A host that does not answer now cannot begin the migration.
            let probe = self.run.probe(number);
            observe(Progress::Began(number));
            if probe.failure.is_some() {
                observe(Progress::Ended(number, probe));
                continue;
            }

            let entry = (normalized_host_name(&host.name).into_owned(), database.clone());
            migrating.0.insert(entry.clone());
            migrating.save(master).map_err(StagingError::from)?;
            let result = call(number);
            if result.has_ended_commands() {
                migrating.0.remove(&entry);
                // After an error, the next migration asks the host.
                let _ = migrating.save(master);
            }
            let has_failed = result.report.as_ref().is_none_or(|report| !report.failures.is_empty());
            observe(Progress::Ended(number, result));
            if has_failed && number + 1 < self.run.hosts.len() {
                return Err(RolloutError::FailedMigration(host.name.clone()));
            }
        }
        Ok(())
    }
}
