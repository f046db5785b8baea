//! The registry as administrators see it.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use bstr::{BString, ByteSlice};
use serde::Serialize;

use crate::Master;
use crate::history::{SECRET_SUFFIX, class_of, path_of};
use crate::registry::access::{Site, groups_of};
use crate::staging::{StagingError, Targets};
use dsau_base::hosts::HostName;
use dsau_base::text::{normalized_host_name, same_host};
use dsau_policy::{KnownHost, Outline};

/// One host of the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RegisteredHost {
    pub name: String,
    pub aliases: Vec<String>,
    /// The names that the host was refused.
    pub conflicts: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub keys: Vec<String>,
    pub revision: u64,
    /// The groups of its revision to which the host certainly belongs.
    pub groups: Vec<String>,
}

/// Reads the policy of each revision once.
#[derive(Default)]
struct Outlines(HashMap<u64, Arc<Outline>>);

impl Outlines {
    fn of(&mut self, master: &Master, revision: u64) -> &Outline {
        self.0.entry(revision).or_insert_with(|| {
            master
                .tree_or_empty(revision)
                .outline("cfagent.conf", &master.contents())
        })
    }
}

impl Master {
    /// `None` without staging.
    pub fn registered_hosts(&self) -> Result<Option<Vec<RegisteredHost>>, StagingError> {
        let Some(targets) = Targets::read(self)? else {
            return Ok(None);
        };

        let mut outlines = Outlines::default();
        let hosts = targets.registry.identities.iter().map(|(name, record)| {
            let revision = targets.target_of(name).revision;
            RegisteredHost {
                name: name.clone(),
                aliases: record.aliases.clone().unwrap_or_default(),
                conflicts: record.conflicts.iter().cloned().collect(),
                addresses: record.addresses.clone(),
                keys: record.keys.iter().cloned().collect(),
                revision,
                groups: groups_of(outlines.of(self, revision), &targets.registry, record.host(name)),
            }
        });
        Ok(Some(hosts.collect()))
    }

    /// The files of the secrets that a listed host has got with its revision, or with an earlier one that is still known.
    pub fn secrets_of(&self, name: &str) -> Result<Vec<BString>, StagingError> {
        let Some(targets) = Targets::read(self)? else {
            return Ok(Vec::new());
        };
        let name = normalized_host_name(name);

        let log = self.push_log()?;
        let target = targets.target_of(&name);
        let record = targets.registry.last_record(&name).cloned().unwrap_or_default();
        let host = record.host(&name);
        let earlier = target.earlier.iter().map(|(revision, _)| *revision);
        let stacked = target.stack.iter().map(|entry| entry.revision);
        let mut secrets = BTreeSet::new();
        for revision in BTreeSet::from_iter(earlier.chain(stacked).chain([target.revision])) {
            let tree = log.tree(revision)?.unwrap_or_default();
            let outline = tree.outline("cfagent.conf", &log.contents);
            let access = Site::new(&outline, &outline.groups(), &targets.registry).access(host);
            let is_entrusted =
                |path: &BString| class_of(path.as_bstr()).is_some_and(|class| access.is_entrusted(class, host));
            secrets.extend(
                tree.objects
                    .keys()
                    .filter(|key| key.ends_with(SECRET_SUFFIX))
                    .map(|key| path_of(key))
                    .filter(is_entrusted),
            );
        }
        Ok(Vec::from_iter(secrets))
    }

    /// Finds the hosts that are listed under one name, but call themselves by another. Unless the policy takes names from the master, the
    /// agent evaluates groups with the host's own name. Returns a sentence for each host whose groups differ because of that.
    ///
    /// Each pair in `reported` is the listed name of a host, and the name that the host has reported as its own.
    pub fn misnamed_hosts<'a>(&self, reported: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<String> {
        let differs = |(listed, own): &(&str, &str)| {
            !own.is_empty() && !same_host(HostName::new(listed).short(), HostName::new(own).short())
        };
        let reported: Vec<_> = reported.into_iter().filter(differs).collect();
        if reported.is_empty() {
            return Vec::new();
        }
        let Ok(Some(targets)) = Targets::read(self) else {
            return Vec::new();
        };
        let mut outlines = Outlines::default();

        let sentence = |(listed, own): (&str, &str)| {
            let listed = normalized_host_name(listed);
            let own = dsau_base::log::clean(own);
            let outline = outlines.of(self, targets.target_of(&listed).revision);
            if outline.site_rules().names_from_master {
                return None;
            }

            let host = targets.registry.known_host(&listed);
            let as_reported = KnownHost {
                name: &own,
                aliases: &[],
                ..host
            };
            let wanted = groups_of(outline, &targets.registry, host);
            let actual = groups_of(outline, &targets.registry, as_reported);
            let group = wanted
                .iter()
                .chain(&actual)
                .find(|group| wanted.contains(group) != actual.contains(group))?;
            Some(format!(
                "{listed} calls itself {own}, so its agent and this master disagree about the group {group}; \
                 on a strict site the listed name counts"
            ))
        };
        reported.into_iter().filter_map(sentence).collect()
    }
}
