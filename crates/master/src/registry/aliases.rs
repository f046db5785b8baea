//! Records the other names of a host: those that its line declares, and the forward-confirmed ones of its addresses.
//!
//! Each name gives its host two directories of `master_files`: `www.example.com` gives `www_example_com` and `www`. So names decide who
//! gets private files, and two rules limit them. A host does not get the name of another listed host. Nor does a name server give a host a
//! private directory that the host has never had.
//!
//! The names of a host are *due* if they must be recorded anew ([`Record::needs_names`]). Of the other hosts, a random *sample* is looked
//! up, only to warn if their names have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::names::{LOOKUP_TIME, names, own_directories, while_answering};
use super::{Handover, Listed, Record, Registry};
use dsau_base::hosts::HostName;
use dsau_transfer::dns;

/// Hosts whose recorded names one registration compares with those of the name servers. A difference only leads to a warning.
const MAX_COMPARED: usize = 100;

pub(super) type Resolver<'a> = &'a (dyn Fn(IpAddr) -> dns::Names + Sync);

/// A name that two hosts would have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("{host} has the name {alias} in DNS or /etc/hosts, which is or was another host's")]
    Resolved { host: String, alias: String },
    #[error("cfrun.hosts declares the name {alias} for {host}, but lists another host by it")]
    Declared { host: String, alias: String },
    #[error("the short name of {host} is an alias of {owner}")]
    ShortName { host: String, owner: String },
}

impl Conflict {
    /// Whether a change of `cfrun.hosts` ends the conflict. A strict site refuses a push with such a conflict.
    pub(crate) fn is_avoidable(&self) -> bool {
        !matches!(self, Conflict::Resolved { .. })
    }

    pub(crate) fn consequence(&self) -> String {
        match self {
            Conflict::Resolved { alias, .. } => {
                format!(
                    "it gets no files or groups by that name unless its line in cfrun.hosts has '# aliases={alias}'"
                )
            }
            Conflict::Declared { .. } => "it gets no files or groups by that name".into(),
            Conflict::ShortName { .. } => {
                "it joins the groups that have that name, but a directory of that name stays with its owner".into()
            }
        }
    }

    /// The remedy.
    pub fn hint(&self) -> String {
        match self {
            Conflict::ShortName { owner, .. } => {
                format!("list the host by another name, or take the alias from {owner} and add {owner} again")
            }
            _ => "remove the name from 'aliases='".into(),
        }
    }
}

/// What a registration has noticed.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub conflicts: Vec<Conflict>,
    /// The hosts that would get other aliases if they were added again, with those aliases.
    pub changed_names: BTreeMap<String, Vec<String>>,
    /// The added hosts that were never listed before.
    pub new_hosts: Vec<String>,
    pub handovers: Vec<Handover>,
    /// The addresses of the names that were resolved.
    pub resolved: BTreeMap<String, Vec<IpAddr>>,
}

/// What the name servers have said about the addresses of one host.
struct Answer<'a> {
    name: &'a String,
    found: BTreeSet<String>,
    /// Every lookup was answered.
    is_complete: bool,
}

impl Record {
    pub(super) fn needs_names(&self, declared: &[String]) -> bool {
        self.aliases.is_none() || self.is_provisional || self.declared != declared
    }
}

impl Registry {
    /// Asks the name servers for the names of the addresses of those `hosts` that are due, and of a sample of the others.
    fn ask_for_names<'h>(&self, listed: &Listed, hosts: &'h [String], resolver: Resolver<'_>) -> Vec<Answer<'h>> {
        let unanswered = |name| Answer {
            name,
            found: BTreeSet::new(),
            is_complete: false,
        };
        let mut answers: Vec<_> = self
            .hosts_to_look_up(listed, hosts)
            .into_iter()
            .map(unanswered)
            .collect();
        while_answering(answers.iter_mut().collect(), LOOKUP_TIME, |answer| {
            let addresses = self.known_host(answer.name).addresses;
            let results: Vec<_> = addresses.iter().map(|address| resolver(*address)).collect();
            answer.is_complete = results.iter().all(|names| names.is_complete);
            answer
                .found
                .extend(results.into_iter().flat_map(|names| names.confirmed));
            !answer.found.is_empty()
        });
        answers
    }

    /// Looks up the names of `hosts`, and records the names that are due. The hosts in `added` were not listed before.
    pub(super) fn record_names(
        &mut self,
        listed: &Listed,
        (hosts, added): (&[String], &[String]),
        resolver: Resolver<'_>,
    ) -> Findings {
        let mut findings = Findings::default();
        self.check_short_names(added, &mut findings);
        let answers = self.ask_for_names(listed, hosts, resolver);

        // `taken` are the directories of the listed names, and `gained` those that some host gets by this registration.
        let taken = self.listed_classes();
        let mut gained: BTreeSet<_> = added
            .iter()
            .flat_map(|name| HostName::new(name).own_classes())
            .collect();
        for Answer {
            name,
            mut found,
            is_complete,
        } in answers
        {
            let (Some(record), Some(declared)) = (self.identities.get_mut(name), listed.get(name)) else {
                continue;
            };

            // Without a complete answer, the host keeps the names that the name servers have given it before.
            if !is_complete {
                found.extend(
                    record
                        .aliases
                        .iter()
                        .flatten()
                        .chain(&record.conflicts)
                        .filter(|alias| !record.declared.contains(alias))
                        .cloned(),
                );
            }

            found.extend(declared.iter().cloned());
            found.remove(name);

            // An alias is refused if it is another listed name, or if a name server would give the host a foreign private directory.
            // A directory is foreign if the host does not have it yet. An alias that `cfrun.hosts` declares may give it such a directory.
            let present_directories = own_directories(record.host(name));
            let is_refused = |alias: &String| {
                let is_foreign = |class: &String| self.private.contains(class) && !present_directories.contains(class);
                is_taken(alias, name, &taken)
                    || (!declared.contains(alias) && HostName::new(alias).own_classes().iter().any(is_foreign))
            };
            let (conflicts, aliases): (Vec<String>, Vec<String>) = found.into_iter().partition(is_refused);

            // A host of the sample keeps its record. A difference is only reported.
            if !record.needs_names(declared) {
                if record.aliases.as_ref() != Some(&aliases) {
                    findings.changed_names.insert(name.clone(), aliases);
                }
                continue;
            }

            // A declared name that is refused is reported each time, and one from a name server only the first time.
            for alias in conflicts
                .iter()
                .filter(|alias| declared.contains(alias) || !record.conflicts.contains(*alias))
            {
                let host = name.clone();
                let alias = alias.clone();
                findings.conflicts.push(if declared.contains(&alias) {
                    Conflict::Declared { host, alias }
                } else {
                    Conflict::Resolved { host, alias }
                });
            }

            gained.extend(
                aliases
                    .iter()
                    .flat_map(|alias| HostName::new(alias).own_classes())
                    .filter(|class| !present_directories.contains(class)),
            );
            record.aliases = Some(aliases);
            record.conflicts = conflicts.into_iter().collect();
            record.declared.clone_from(declared);
            record.is_provisional = !is_complete || record.keys.is_empty();
        }
        self.take_away(&taken, &gained);
        findings
    }

    /// Those of `hosts` whose names are due, and a sample of the others.
    fn hosts_to_look_up<'h>(&self, listed: &Listed, hosts: &'h [String]) -> Vec<&'h String> {
        let is_due = |name: &&String| {
            self.identities
                .get(*name)
                .zip(listed.get(*name))
                .is_some_and(|(record, declared)| record.needs_names(declared))
        };
        let (mut asked, mut others): (Vec<_>, Vec<_>) = hosts.iter().partition(is_due);
        others.sort_by_cached_key(|_| dsau_base::sys::random());
        asked.extend(others.into_iter().take(MAX_COMPARED));
        asked
    }

    /// The directories of the listed names.
    fn listed_classes(&self) -> BTreeSet<String> {
        let classes = |(name, record): (&String, &Record)| {
            let [full, short] = HostName::new(name).own_classes();
            if record.lacks_short_name {
                vec![full]
            } else {
                vec![full, short]
            }
        };
        self.identities.iter().flat_map(classes).collect()
    }

    /// A new host does not get a private directory by its short name if another host has it by an alias.
    fn check_short_names(&mut self, added: &[String], findings: &mut Findings) {
        if added.is_empty() {
            return;
        }

        // The private directories that a host has by the short form of an alias, each with that host.
        let mut owners = BTreeMap::new();
        for host in self.known_hosts() {
            let [_, listed_short] = HostName::new(host.name).own_classes();
            owners.extend(
                host.aliases
                    .iter()
                    .map(|alias| HostName::new(alias).own_classes())
                    .map(|[_, label]| label)
                    .filter(|label| *label != listed_short && self.private.contains(label))
                    .map(|label| (label, host.name.to_string())),
            );
        }

        for name in added {
            let [full, short] = HostName::new(name).own_classes();
            let has_full_name = |owner: &String| {
                names(self.known_host(owner)).any(|owner_name| HostName::new(owner_name).own_classes()[0] == full)
            };
            // There is no conflict if the host is listed by its short name, or if the owner has the full name too: the alias is then the
            // listed name of the new host, and `take_away` removes it from the owner.
            if let Some(owner) = owners.get(&short)
                && full != short
                && !has_full_name(owner)
                && let Some(record) = self.identities.get_mut(name)
            {
                record.lacks_short_name = true;
                let host = name.clone();
                let owner = owner.clone();
                findings.conflicts.push(Conflict::ShortName { host, owner });
            }
        }
    }

    /// Listed hosts lose the aliases whose directories are `taken` by another line of `cfrun.hosts`. Former hosts lose those whose
    /// directories a listed host has just `gained`.
    fn take_away(&mut self, taken: &BTreeSet<String>, gained: &BTreeSet<String>) {
        for (name, record) in self.identities.iter_mut() {
            let Some(aliases) = &mut record.aliases else { continue };
            record
                .conflicts
                .extend(aliases.extract_if(.., |alias| is_taken(alias, name, taken)));
            // The directory of a refused full name may now belong to no host, but must not become public.
            self.private.extend(
                record
                    .conflicts
                    .iter()
                    .map(|alias| HostName::new(alias).own_classes())
                    .map(|[full, _]| full)
                    .filter(|full| !taken.contains(full)),
            );
        }

        let is_lost = |name: &str| {
            HostName::new(name)
                .own_classes()
                .iter()
                .any(|class| gained.contains(class))
        };
        for host in &mut self.former {
            if let Some(aliases) = &mut host.last.aliases {
                aliases.retain(|alias| !is_lost(alias));
            }
        }
    }
}

/// Whether an alias would give a host the directory of another listed name.
fn is_taken(alias: &str, host: &str, taken: &BTreeSet<String>) -> bool {
    let own = HostName::new(host).own_classes();
    HostName::new(alias)
        .own_classes()
        .iter()
        .any(|class| taken.contains(class) && !own.contains(class))
}
