//! Brings the registry up to date before a push, or after the wizard has changed the hosts.

use std::net::IpAddr;

use super::{NewHosts, Staging, StagingError};
use crate::history::{TreeState, outline_in};
use crate::registry::{Listed, lines};
use dsau_base::text::normalized_host_name;

impl Staging<'_> {
    /// Makes `managed` the known hosts. Keys and addresses are looked up for new ones and for those in `called`.
    /// Returns the new hosts whose revision is in doubt.
    pub fn register(&mut self, managed: &[&str], called: &[&str], is_dry: bool) -> Result<Vec<NewHosts>, StagingError> {
        let lines = lines(self.master)?;
        let listed = managed
            .iter()
            .map(|name| normalized_host_name(name).into_owned())
            .map(|name| (name.clone(), lines.get(&name).cloned().unwrap_or_default()));
        self.register_as(&listed.collect(), called)?;
        self.place_new_hosts(is_dry)
    }

    /// What the name servers have answered for a host during [`Staging::register`]; empty if they were not asked.
    pub(crate) fn resolved_addresses(&self, host: &str) -> &[IpAddr] {
        self.findings
            .resolved
            .get(&*normalized_host_name(host))
            .map_or(&[], Vec::as_slice)
    }

    fn register_as(&mut self, listed: &Listed, called: &[&str]) -> Result<(), StagingError> {
        self.findings = self.targets.registry.register(self.master.paths(), listed, called);
        self.targets.follow_registry(&self.findings.handovers);

        // A strict site refuses a conflict of names that an edit of `cfrun.hosts` would end. All other conflicts are only warned of.
        let conflicts = &self.findings.conflicts;
        if let Some(conflict) = conflicts.iter().find(|conflict| conflict.is_avoidable())
            && outline_in(&self.master.tree().join("inputs"), "cfagent.conf")
                .site_rules()
                .refuses_likely_mistakes
        {
            return Err(StagingError::Conflict(conflict.clone()));
        }

        for conflict in conflicts {
            ::log::warn!("{conflict}; {}", conflict.consequence());
        }
        Ok(())
    }

    /// Notes which directories of a tree are private.
    pub(super) fn protect(&mut self, tree: &TreeState) {
        self.targets.registry.protect_directories(tree, &self.outline(tree));
    }

    /// Registers the hosts of `cfrun.hosts` and the master itself, and protects their directories. If `renewed` is empty, all hosts are
    /// looked up. Otherwise no host counts as called, and those in `renewed` become provisional, so their names are recorded anew.
    pub(super) fn register_listed(&mut self, renewed: &[String]) -> Result<(), StagingError> {
        for name in renewed {
            if let Some(record) = self.targets.registry.identities.get_mut(&*normalized_host_name(name)) {
                record.is_provisional = true;
            }
        }

        let listed = self.targets.registry.listed_hosts(self.master)?;
        let called = if renewed.is_empty() {
            listed.keys().map(String::as_str).collect()
        } else {
            Vec::new()
        };
        self.register_as(&listed, &called)?;
        let is_dry = false;
        self.place_new_hosts(is_dry)?;
        for revision in self.targets.current() {
            if let Some(tree) = self.master.push_log()?.tree(revision)? {
                self.protect(&tree);
            }
        }
        Ok(())
    }
}
