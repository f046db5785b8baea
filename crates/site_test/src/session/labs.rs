//! The labs of a test, and those that were kept.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::ExitStatus;

use super::options::Session;
use crate::containers::{AddressBook, Blueprint, Claim, Engine, Images, KeptLab, Lab, Machine};
use crate::error::TestError;
use crate::proxy::{Destination, Rules};
use crate::subject::{Plan, SiteTree, Subject};
use dsau_base::hosts::{CfrunHost, HostName};
use dsau_base::text::{did_you_mean, error_text};
use dsau_master::names::find_listed;

const IN_USE: &str = "another call of cftest is using the kept hosts";

impl<'a> Session<'a> {
    /// Gives a shell on a kept host, and returns its exit status.
    #[expect(clippy::disallowed_methods, reason = "a person decides when a shell ends")]
    pub fn shell(&self, host: &str) -> Result<ExitStatus, TestError> {
        let is_case = |lab: &KeptLab| {
            let case = lab.blueprint.case.split_once('/').map(|(_, case)| case);
            self.options.case.is_none() || self.options.case.as_deref() == case
        };
        let labs: Vec<_> = KeptLab::all(self.engine)
            .into_iter()
            .filter_map(|(_, lab)| lab)
            .filter(|lab| {
                lab.subject == self.subject.dir() && lab.is_upgrade == self.options.since.is_some() && is_case(lab)
            })
            .collect();
        let lab = match &labs[..] {
            [lab] if lab.is_running(self.engine) => lab,
            [] | [_] => {
                return Err(TestError::usage("no kept hosts are running").hinting("run the test with --keep first"));
            }
            _ => {
                let cases: Vec<_> = labs.iter().map(|lab| lab.blueprint.case.as_str()).collect();
                return Err(
                    TestError::usage(format_args!("several cases have kept hosts: {}", cases.join(", ")))
                        .hinting("choose one with --case"),
                );
            }
        };

        let names: Vec<_> = lab
            .blueprint
            .machines
            .iter()
            .map(|machine| machine.name().to_string())
            .collect();
        let Some(position) = find_listed(host, &names).and_then(|name| names.iter().position(|other| other == name))
        else {
            let short_names: Vec<_> = names.iter().map(|name| HostName::new(name).short()).collect();
            let hint = did_you_mean(host.as_bytes(), short_names.iter().copied())
                .unwrap_or_else(|| format!("these are: {}", short_names.join(", ")));
            return Err(TestError::usage(format_args!("{host} is not one of the kept hosts")).hinting(hint));
        };
        let (mut command, _proxy) = lab.shell(self.engine, position)?;
        command
            .status()
            .map_err(|error| TestError::machine(format_args!("cannot run podman: {}", error_text(&error))))
    }

    /// Removes the kept hosts of a subject, or all. Returns whether there were any.
    pub fn remove_kept(engine: &Engine, subject: Option<&Subject>) -> Result<bool, TestError> {
        let mut has_removed = false;
        for (name, lab) in KeptLab::all(engine) {
            if subject
                .zip(lab)
                .is_some_and(|(subject, lab)| lab.subject != subject.dir())
            {
                continue;
            }
            let claim = engine.claim(&name)?;
            claim.ok_or_else(|| TestError::machine(IN_USE))?.clear();
            has_removed = true;
        }
        Ok(has_removed)
    }

    /// The directory for the containers. A call without `--keep` ends those that an earlier one has kept for the same test.
    fn claim(&self, case: Option<&str>, is_upgrade: bool) -> Result<Claim<'a>, TestError> {
        let Session {
            engine,
            subject,
            options,
            observer,
        } = *self;
        let identity = format!("{}\0{case:?}\0{is_upgrade}", subject.dir().display());
        let name = format!("kept-{}", &blake3::hash(identity.as_bytes()).to_hex()[..16]);
        if options.keep {
            return engine.claim(&name)?.ok_or_else(|| TestError::machine(IN_USE));
        }

        if KeptLab::all(engine).iter().any(|(kept, _)| *kept == name)
            && let Some(claim) = engine.claim(&name)?
        {
            observer.note("removing the kept hosts, because this call lacks --keep");
            claim.clear();
        }
        engine.claim_new()
    }

    /// Starts the hosts of some states of the site, of which the present one comes first.
    pub(super) fn open_lab(
        &self,
        states: &[(&SiteTree, &Plan)],
        case: Option<&str>,
        is_upgrade: bool,
        images: &mut Images<'_>,
    ) -> Result<Lab<'a>, TestError> {
        let (tree, present_plan) = states[0];
        let mut listed: Vec<&CfrunHost> = Vec::new();
        let mut seen = BTreeSet::new();
        listed.extend(
            states
                .iter()
                .flat_map(|(tree, _)| &tree.listed)
                .filter(|host| seen.insert(&host.name)),
        );

        let mut book = AddressBook::default();
        let master_aliases = listed
            .iter()
            .find(|host| host.name == tree.master)
            .map(|host| &host.aliases[..]);
        book.add_host(
            &tree.master,
            master_aliases.unwrap_or_default(),
            tree.address_of(&tree.master),
        );
        for host in listed.iter().filter(|host| host.name != tree.master) {
            book.add_host(&host.name, &host.aliases, tree.address_of(&host.name));
        }
        let rules = rules(&book, &self.options.allowed);
        book.add_forwards(&rules.allowed);

        let mut machines = Vec::new();
        for entry in &book.hosts {
            let is_master = entry.name == tree.master;
            let base = match states.iter().find_map(|(_, plan)| plan.host(&entry.name)) {
                Some(host) => &host.image,
                None if is_master => &present_plan.master_image,
                None => continue,
            };
            if entry.name.contains(':') {
                return Err(TestError::site(format_args!(
                    "{} is listed by an IPv6 address, which no test host can have",
                    entry.name
                )));
            }
            machines.push(Machine {
                entry: entry.clone(),
                is_linked: tree.is_linked(&entry.name),
                image: images.prepared(base, is_master, &rules)?,
            });
        }

        let blueprint = Blueprint {
            machines,
            book,
            host_list: host_list(&listed),
            ids: states.iter().flat_map(|(_, plan)| &plan.ids).copied().collect(),
            case: case.unwrap_or_default().into(),
            preparation: present_plan.preparation.clone(),
        };
        self.observer.progress("starting the hosts");
        Lab::open(self.claim(case, is_upgrade)?, blueprint, rules, self.observer)
    }
}

/// What the proxy permits. It keeps package managers away from the real machines whose names the lab has.
fn rules(book: &AddressBook, allowed: &[Destination]) -> Rules {
    let mut site_names = BTreeSet::new();
    for host in &book.hosts {
        let names = [&host.name, &host.host_name(), &host.address.to_string()].map(String::clone);
        site_names.extend(names.iter().chain(&host.aliases).map(|name| name.to_ascii_lowercase()));
    }
    // The domain of a role's site is reserved, so no name service knows it.
    let real_hosts = book.hosts.iter().filter(|host| !host.name.ends_with(".test"));
    Rules {
        allowed: allowed.iter().cloned().collect(),
        site_names,
        real_hosts: real_hosts.map(|host| host.name.clone()).collect(),
    }
}

/// The `cfrun.hosts` of a lab. It lacks the settings and logins of the real one, which concern other machines.
fn host_list(listed: &[&CfrunHost]) -> String {
    let mut text = String::from("hostnamekeys = true\n");
    for host in listed.iter().filter(|host| !host.name.contains(':')) {
        let _ = write!(text, "{} {}", host.name, host.options);
        if !host.aliases.is_empty() {
            let _ = write!(text, " # aliases={}", host.aliases.join(","));
        }
        text.push('\n');
    }
    text
}
