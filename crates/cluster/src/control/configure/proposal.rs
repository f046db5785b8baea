//! A change of the configuration, from the request until it is in force. [`Proposal::make`] reads the files and checks them against
//! the nodes. [`Proposal::apply`] then locks the nodes and applies the change to the configuration that they have at that time.

mod error;
mod modular;

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::check::{check_fencing, check_needs, check_nodes, check_reach, check_scripts};
use super::{apply, quorum_server};
use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::configuration::{Configuration, FileNames};
use crate::control::change::Reconfiguration;
use crate::control::error::ControlError;
use crate::control::permit::{Operation, permit, permit_while_mixed};
use crate::control::survey::Survey;
use crate::control::{Progress, disks, distribution, probe};
use crate::files::{self, Checked, Problem};
use crate::local_node::this_node;
use crate::model::{ClusterConfig, PackageConfig};
use crate::node::protocol::NodeInfo;
use crate::node::{ClusterNodes, MemberError, connect, root_ssh};
use crate::upgrade::Versions;
use dsau_base::sys::Paths;
use dsau_base::text::format_error;

pub use error::{ProposalError, Unfenced};

/// The size of Corosync's key, in bytes.
const AUTH_KEY: usize = 256;
/// How often a change is worked out anew because another command was faster.
const TRIES: usize = 10;

/// What the user wants changed. An empty request only checks the applied configuration.
#[derive(Clone, Debug, Default)]
pub struct ChangeRequest {
    /// A cluster file.
    pub cluster: Option<PathBuf>,
    /// Package files.
    pub packages: Vec<PathBuf>,
    /// Packages to delete.
    pub deleted: Vec<String>,
    /// Silent nodes that the administrator knows to be off.
    pub down: Vec<String>,
}

/// The files of a request as they were when the command began: what is applied is what was checked.
#[derive(Default)]
struct Texts {
    /// The name and the text of the cluster file.
    cluster: Option<(String, String)>,
    /// The name and the text of each package file, by package.
    packages: BTreeMap<String, (String, String)>,
    deleted: Vec<String>,
    down: Vec<String>,
    /// These texts undo a failed change. They were in force before it, so the nodes need not validate them.
    is_undo: bool,
}

/// The text of a file that was read without errors. It is applied in UTF-8, whatever it was saved in.
fn text(bytes: &[u8]) -> String {
    let text = dsau_base::text::read(bytes).unwrap_or(bytes.into());
    String::from_utf8_lossy(&text).into_owned()
}

impl Texts {
    fn read(request: &ChangeRequest, warn: Progress<'_>) -> Result<Texts, ProposalError> {
        let show_warnings = |warnings: &[Problem]| {
            for warning in warnings {
                warn(&format_error(warning, true));
            }
        };
        let mut texts = Texts {
            deleted: request.deleted.clone(),
            down: request.down.clone(),
            ..Texts::default()
        };

        if let Some(path) = &request.cluster {
            let name = path.to_string_lossy().into_owned();
            let bytes = dsau_base::text::read_file(path)?;
            let checked = files::read_cluster(&name, &bytes)
                .and_then(Checked::without_mistakes)
                .map_err(ProposalError::Files)?;
            show_warnings(&checked.warnings);
            texts.cluster = Some((name, text(&bytes)));
        }

        for path in &request.packages {
            let file = path.to_string_lossy().into_owned();
            let bytes = dsau_base::text::read_file(path)?;
            let checked = files::read_package(&file, &bytes)
                .and_then(Checked::without_mistakes)
                .map_err(ProposalError::Files)?;
            show_warnings(&checked.warnings);
            texts
                .packages
                .insert(checked.config.name.to_string(), (file, text(&bytes)));
        }
        Ok(texts)
    }

    /// The configuration with these files in the place of what was applied.
    fn merge(&self, before: Option<&Applied>) -> Result<(Applied, Configuration), ProposalError> {
        let mut applied = before.cloned().unwrap_or_default();
        applied.generation += 1;
        let mut names = FileNames::default();
        match &self.cluster {
            Some((file, text)) => {
                names.cluster = Some(file.clone());
                applied.cluster.clone_from(text);
            }
            None if before.is_none() => return Err(ProposalError::NotConfigured),
            None => {}
        }

        for name in &self.deleted {
            if applied.packages.remove(name).is_none() {
                return Err(ProposalError::UnknownPackage(name.clone()));
            }
        }
        for (name, (file, text)) in &self.packages {
            names.packages.insert(name.clone(), file.clone());
            applied.packages.insert(name.clone(), text.clone());
        }

        let configuration = Configuration::read_named(&applied, &names).map_err(ProposalError::Files)?;
        quorum_server::drop_foreign_certificate(&mut applied, &configuration);
        applied.number_nodes(configuration.cluster.nodes.iter().map(|node| node.name.as_str()));
        let packages: Vec<_> = configuration.packages.iter().collect();
        let problems = files::check_packages(&configuration.cluster, &packages);
        if problems.is_empty() {
            Ok((applied, configuration))
        } else {
            Err(ProposalError::Files(problems))
        }
    }

    /// Whether nothing is to be changed, so that only the applied configuration is checked.
    fn is_empty(&self) -> bool {
        self.cluster.is_none() && self.packages.is_empty() && self.deleted.is_empty()
    }

    /// Describes a file that this request changes, and that another command has also changed between `before` and `now`.
    fn conflict(&self, before: Option<&Applied>, now: Option<&Applied>) -> Option<String> {
        let cluster = |applied: Option<&Applied>| applied.map(|applied| applied.cluster.clone());
        if self.cluster.is_some() && cluster(before) != cluster(now) {
            return Some("the cluster file".to_string());
        }
        let package = |applied: Option<&Applied>, name: &str| applied?.packages.get(name).cloned();
        let changed = |name: &&String| package(before, name) != package(now, name);
        let name = self.packages.keys().chain(&self.deleted).find(changed)?;
        Some(format!("the package {name}"))
    }
}

/// A change that can be applied, and connections with the nodes that it concerns. The nodes are not locked yet, because the user may take
/// long to answer a question about the change.
pub struct Proposal {
    /// The nodes that can be reached.
    pub nodes: ClusterNodes,
    /// Their state when the change was checked.
    pub survey: Survey,
    /// The change.
    pub change: Reconfiguration,
    /// Members that are down. They get the configuration when they start.
    pub absent: Vec<String>,
    /// Devices and programs of packages that nodes lack, a sentence for each.
    pub lacking: Vec<String>,
    /// Nodes to be removed that are in another cluster by now. They are left alone.
    moved: Vec<String>,
    texts: Texts,
    paths: Paths,
}

impl Proposal {
    /// Reads the files, connects with the nodes and checks everything. Nothing is changed yet.
    pub fn make(request: &ChangeRequest, paths: &Paths, warn: Progress<'_>) -> Result<Proposal, ProposalError> {
        Proposal::of(Texts::read(request, warn)?, paths, warn)
    }

    /// As [`Proposal::make`], for a package file that does not exist yet.
    pub(crate) fn of_package(
        name: &str,
        text: &str,
        paths: &Paths,
        warn: Progress<'_>,
    ) -> Result<Proposal, ProposalError> {
        let texts = Texts {
            packages: BTreeMap::from([(name.to_string(), (name.to_string(), text.to_string()))]),
            ..Texts::default()
        };
        Proposal::of(texts, paths, warn)
    }

    fn of(texts: Texts, paths: &Paths, warn: Progress<'_>) -> Result<Proposal, ProposalError> {
        let here = Applied::read(&ConfigKind::Applied.path(paths))?;
        // The configuration of this node serves only to find the other nodes. The change itself is made to the newest configuration that
        // any node has.
        let (_, preliminary) = texts.merge(here.as_ref())?;
        let known = here.as_ref().and_then(|applied| Configuration::read(applied).ok());
        let mut to_ask = preliminary.cluster.nodes.clone();
        add_nodes(&mut to_ask, known.as_ref());

        // The newest configuration may list further nodes, which must then be asked too.
        let (mut nodes, mut infos, failed, before, auth_key) = loop {
            let (nodes, infos, failed) = reach(&preliminary.cluster, &to_ask, paths);
            let (before, auth_key) = match newest(&infos, &preliminary.cluster.name) {
                Some((applied, key)) => (Some(read_applied(applied)?), key),
                None => (None, None),
            };
            if !add_nodes(&mut to_ask, before.as_ref().map(|(_, before)| before)) {
                break (nodes, infos, failed, before, auth_key);
            }
        };
        let mut after = texts.merge(before.as_ref().map(|(applied, _)| applied))?;
        let absent = absent_members(failed, before.as_ref(), &after.1, warn)?;

        // A node that is being removed may have joined another cluster. It is left alone.
        let has_moved = |name: &str, info: &NodeInfo| {
            after.1.cluster.node(name).is_none() && info.applied.is_some() && info.auth_key != auth_key
        };
        let mut moved = Vec::new();
        for index in (0..infos.len()).rev() {
            if has_moved(&nodes.members[index].name, &infos[index]) {
                infos.remove(index);
                moved.push(nodes.members.remove(index).name.clone());
            }
        }

        let mut concerned = after.1.cluster.nodes.clone();
        add_nodes(&mut concerned, before.as_ref().map(|(_, before)| before));
        let mut versions = Versions::load(paths, &after.0, &concerned);
        update_versions(&mut versions, &nodes, &infos);
        after.0.versions.clone_from(versions.sightings());
        check_networks(&nodes, &infos, &after.1)?;

        let wrong = check_nodes(&nodes, &infos, &after.1.cluster, auth_key.as_ref(), warn);
        if !wrong.is_empty() {
            return Err(ProposalError::Nodes(wrong));
        }

        let change = Reconfiguration {
            before,
            after,
            auth_key: match auth_key {
                Some(key) => key,
                None => new_auth_key()?,
            },
        };
        // A mere check changes nothing.
        let mixed = if texts.is_empty() { None } else { versions.mixed() };
        let is_mixed = mixed.is_some();
        if let Some(mixed) = mixed {
            permit_while_mixed(mixed, &change)?;
        }

        // The nodes of a new cluster do not count as added.
        let added = match change.before {
            Some(_) => change.added(),
            None => Vec::new(),
        };

        if let Some(error) = check_reach(&nodes, &change.after.1.cluster).into_iter().next() {
            return Err(error.into());
        }
        modular::warn_of_unguarded(&change, &absent, warn);

        check_installations(&nodes, &change, &texts, &added)?;

        let survey = Survey::accounted(&nodes, paths)?;
        permit(Operation::Propose(&change), &survey)?;
        for node in change.outdated(&survey, &moved) {
            warn(&format!(
                "{node} keeps the old list of nodes, and could start a second cluster or fence a removed node: boot it only beside a running node that it knows"
            ));
        }

        // A mere check covers everything. A change covers its own packages, and all packages on the nodes that it adds.
        let is_concerned = |package: &PackageConfig, node: &str| {
            texts.is_empty() || texts.packages.contains_key(&*package.name) || added.contains(&node)
        };
        // In a mixed cluster the packages only lose nodes, and another release need not understand the checks.
        let lacking = if texts.is_undo || is_mixed {
            Vec::new()
        } else {
            check_packages(&nodes, &change, &survey, &texts, is_concerned, warn)?
        };

        nodes.name = change.after.1.cluster.name.to_string();
        Ok(Proposal {
            nodes,
            survey,
            change,
            absent,
            lacking,
            moved,
            texts,
            paths: paths.clone(),
        })
    }

    /// The risk of running packages on nodes that cannot be fenced. None if there is no such node or no package, or
    /// if the applied configuration has the same risk.
    pub fn risk(&self) -> Option<Unfenced> {
        let at_risk = |configuration: &Configuration| {
            let unfenced = files::unfenced_nodes(&configuration.cluster);
            (!unfenced.is_empty() && !configuration.packages.is_empty()).then(|| unfenced.join(", "))
        };
        let nodes = at_risk(&self.change.after.1)?;
        let before = self.change.before.as_ref().and_then(|(_, before)| at_risk(before));
        (before.as_ref() != Some(&nodes)).then_some(Unfenced(nodes))
    }

    /// Applies the change to all nodes, or to none. If another command was faster, the change is prepared again on top of the other
    /// one. Returns the members that are down.
    pub fn apply(mut self, say: Progress<'_>) -> Result<Vec<String>, ProposalError> {
        for _ in 0..TRIES {
            distribution::lock(&self.nodes)?;
            let mut survey = Survey::of(&self.nodes)?;
            let before = self.change.before.as_ref().map(|(applied, _)| applied);
            let now = newest(&survey.nodes, &self.nodes.name).map(|(applied, _)| applied);
            // No other command has changed the configuration since the checks.
            if now.as_ref() == before {
                let change = &self.change;
                let down = &self.texts.down[..];
                let moved = &self.moved[..];
                let in_doubt = change.in_doubt(&survey, &[down, moved].concat(), &self.paths);
                survey.ask_about(&in_doubt, &self.paths);
                permit(Operation::Apply { change, down, moved }, &survey)?;
                if self.texts.cluster.is_some() {
                    quorum_server::prepare(&self.nodes, &survey, &mut self.change)?;
                }
                apply::apply(&self.nodes, &survey, &self.change, say)?;
                return self.finish(say);
            }

            if let Some(what) = self.texts.conflict(before, now.as_ref()) {
                return Err(ProposalError::ChangedMeanwhile(what));
            }
            say("Another command has changed the configuration; checking again.");
            let Proposal {
                nodes, texts, paths, ..
            } = self;
            // Closing the connections releases the locks of the nodes.
            drop(nodes);
            self = Proposal::of(texts, &paths, &|_| {})?;
        }
        Err(ProposalError::ChangedMeanwhile("the configuration".to_string()))
    }

    /// Waits until the running packages have taken their changes. A package whose change fails gets its previous file back, because it
    /// could not start elsewhere with the new one either. Returns the members that are down.
    fn finish(self, say: Progress<'_>) -> Result<Vec<String>, ProposalError> {
        // After an undo, or for a new cluster, there are no previous files to go back to.
        let failed = modular::await_online(&self.nodes, &self.change, say);
        if self.texts.is_undo {
            return Ok(self.absent);
        }
        let Some((applied, before)) = self.change.before else {
            return Ok(self.absent);
        };

        let previous_file = |(name, _): &(String, _)| {
            let text = applied.packages.get(name)?.clone();
            Some((name.clone(), (name.clone(), text)))
        };
        let texts = Texts {
            packages: failed.iter().filter_map(previous_file).collect(),
            is_undo: true,
            ..Texts::default()
        };
        let Some((package, error)) = failed.into_iter().next() else {
            return Ok(self.absent);
        };

        // Closing the connections releases the locks of the nodes.
        drop(self.nodes);
        Proposal::of(texts, &self.paths, &|_| {})
            .and_then(|undo| undo.apply(say))
            .inspect_err(|_| log::warn!("cannot change package {package}: {error}; its new file remains in effect"))?;

        let log = before
            .packages
            .iter()
            .find(|config| *config.name == package)
            .map_or_default(PackageConfig::log_file);
        Err(ProposalError::Online { package, log, error })
    }
}

/// Adds what the nodes that answer say. Any other node keeps the version that it was last seen with.
fn update_versions(versions: &mut Versions, nodes: &ClusterNodes, infos: &[NodeInfo]) {
    // If this node is halted, it may have missed an upgrade.
    if versions.others().any(|node| nodes.member(node).is_none())
        && let Some((_, state)) = nodes.running()
    {
        versions.observe(&state);
    }
    for info in infos {
        versions.note(&info.hostname, &info.version);
    }
}

/// Checks the networks in the files, with the lengths of the prefixes that the nodes report for their addresses.
fn check_networks(
    nodes: &ClusterNodes,
    infos: &[NodeInfo],
    configuration: &Configuration,
) -> Result<(), ProposalError> {
    let prefix = |name: &str, ip: std::net::IpAddr| {
        let index = nodes.members.iter().position(|member| member.name == name)?;
        infos[index]
            .interfaces
            .iter()
            .flat_map(|interface| &interface.addresses)
            .find(|(address, _)| *address == ip)
            .map(|(_, prefix)| *prefix)
    };
    let packages: Vec<_> = configuration.packages.iter().collect();
    let problems = files::check_networks(&configuration.cluster, &packages, prefix);
    if !problems.is_empty() {
        return Err(ProposalError::Files(problems));
    }
    Ok(())
}

/// Checks that the nodes have what the files name: fence devices, the quorum server, and the scripts of the packages.
fn check_installations(
    nodes: &ClusterNodes,
    change: &Reconfiguration,
    texts: &Texts,
    added: &[&str],
) -> Result<(), ProposalError> {
    let after = &change.after.1;
    let mut wrong = Vec::new();
    // The fence devices and the quorum server are checked only for a cluster file, or for a mere check. So a quorum server that is down
    // for a while keeps nobody from changing a package.
    if texts.cluster.is_some() || texts.is_empty() {
        wrong.extend(check_needs(nodes, &after.cluster));
        if wrong.is_empty() {
            // A change queries only the fence devices that differ from before. A mere check queries all of them.
            let before = match &change.before {
                Some((_, before)) if !texts.is_empty() => Some(&before.cluster),
                _ => None,
            };
            wrong.extend(check_fencing(nodes, &after.cluster, before));
        }
    }

    wrong.extend(check_scripts(nodes, after, added));
    match wrong.into_iter().next() {
        Some((pos, error)) => Err(ProposalError::Node { pos: Some(pos), error }),
        None => Ok(()),
    }
}

/// Checks the disks and modules of the packages on the nodes that the change concerns. Returns what the nodes lack, as sentences.
fn check_packages(
    nodes: &ClusterNodes,
    change: &Reconfiguration,
    survey: &Survey,
    texts: &Texts,
    is_concerned: impl Fn(&PackageConfig, &str) -> bool + Sync,
    warn: Progress<'_>,
) -> Result<Vec<String>, ProposalError> {
    let mut lacking = match disks::check_change(nodes, change, &is_concerned, warn)? {
        disks::ChangeCheck::Refused(conflicts) => return Err(ProposalError::Disks(conflicts)),
        disks::ChangeCheck::Passed { lacking } => lacking,
    };
    lacking.extend(modular::validate(nodes, change, &is_concerned)?);
    for sentence in modular::check_readiness(nodes, change, survey.state(), texts.is_empty(), is_concerned)? {
        if !lacking.contains(&sentence) {
            lacking.push(sentence);
        }
    }

    for sentence in &lacking {
        warn(sentence);
    }
    if let Some(state) = survey.state() {
        modular::check_online(change, state, warn)?;
    }
    Ok(lacking)
}

/// Adds the nodes of a configuration that `to_ask` lacks. Returns whether there were any.
fn add_nodes(to_ask: &mut Vec<crate::model::Node>, configuration: Option<&Configuration>) -> bool {
    let count = to_ask.len();
    for node in configuration.iter().flat_map(|known| &known.cluster.nodes) {
        if !to_ask.iter().any(|other| other.name == node.name) {
            to_ask.push(node.clone());
        }
    }
    to_ask.len() > count
}

fn read_applied(applied: Applied) -> Result<(Applied, Configuration), ProposalError> {
    let configuration = Configuration::read(&applied).map_err(ControlError::Configuration)?;
    Ok((applied, configuration))
}

/// The members among the `failed` nodes that are out of reach and stay in the cluster. Members that are down do not keep the others
/// from being changed, but any other failure is an error.
fn absent_members(
    failed: Vec<MemberError>,
    before: Option<&(Applied, Configuration)>,
    after: &Configuration,
    warn: Progress<'_>,
) -> Result<Vec<String>, ProposalError> {
    let member = |name: &str| before.is_some_and(|(_, before)| before.cluster.node(name).is_some());
    let mut absent = Vec::new();
    for error in failed {
        if error.is_out_of_reach() && member(error.node()) {
            if after.cluster.node(error.node()).is_none() {
                let node = error.node();
                warn(&format!(
                    "{error}; {node} keeps the cluster's keys and passwords until it is up and 'cmrunnode' is run there"
                ));
                continue;
            }
            warn(&format!("{error}; it will receive the configuration when it starts"));
            absent.push(error.node().to_string());
            continue;
        }

        let pos = after
            .cluster
            .node(error.node())
            .map(|node| node.name.pos.clone())
            .filter(|pos| pos.line > 0);
        return Err(ProposalError::Node { pos, error });
    }
    Ok(absent)
}

/// Connects to all nodes. Returns those that answer, their reports in the same order, and the errors of the others.
fn reach(
    cluster: &ClusterConfig,
    to_ask: &[crate::model::Node],
    paths: &Paths,
) -> (ClusterNodes, Vec<NodeInfo>, Vec<MemberError>) {
    let targets = to_ask.iter().map(|node| (node.name.as_str(), node.ips()));
    let (members, mut failed) = connect(targets, &this_node(), &root_ssh(), paths);
    let mut nodes = ClusterNodes {
        name: cluster.name.to_string(),
        members,
    };
    let mut infos = Vec::new();
    let mut reached = Vec::new();
    let probed = probe::probe(&nodes);

    for (member, info) in nodes.members.drain(..).zip(probed) {
        match info {
            Ok(info) => {
                reached.push(member);
                infos.push(info);
            }
            Err(error) => failed.push(error),
        }
    }
    nodes.members = reached;
    (nodes, infos, failed)
}

/// The newest configuration of this cluster that any of the nodes has, and the key of the cluster. A node that is to be added may belong
/// to another cluster, so only nodes with this node's key count. If this node has no configuration, those of the cluster `name` count.
fn newest(infos: &[NodeInfo], name: &str) -> Option<(Applied, Option<Vec<u8>>)> {
    let here = this_node();
    let local = infos
        .iter()
        .find(|info| info.hostname == here && info.applied.is_some());
    let same = |info: &&NodeInfo| match local {
        Some(local) => info.auth_key == local.auth_key,
        None => distribution::cluster_name(info).is_some_and(|other| other == name),
    };
    let (applied, info) = distribution::newest(infos.iter().filter(same))?;
    Some((applied, info.auth_key.clone()))
}

/// As corosync-keygen(8) makes it.
fn new_auth_key() -> Result<Vec<u8>, ProposalError> {
    use ring::rand::SecureRandom;
    let mut key = vec![0; AUTH_KEY];
    let filled = ring::rand::SystemRandom::new().fill(&mut key);
    filled.map_err(|_| ProposalError::Random)?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(cluster: &str, packages: &[(&str, &str)]) -> Applied {
        Applied {
            cluster: cluster.to_string(),
            packages: packages.iter().map(|(n, t)| (n.to_string(), t.to_string())).collect(),
            ..Applied::default()
        }
    }

    #[test]
    fn only_the_same_thing_changed_twice_is_a_conflict() {
        let texts = |cluster: bool, packages: &[&str]| Texts {
            cluster: cluster.then(|| ("c".to_string(), "new".to_string())),
            packages: packages.iter().map(|p| (p.to_string(), Default::default())).collect(),
            deleted: vec!["old".to_string()],
            ..Texts::default()
        };
        let before = applied("c1", &[("old", "1"), ("web", "1")]);
        let now = applied("c1", &[("old", "1"), ("web", "2"), ("db", "1")]);
        let conflict = |texts: Texts, now: &Applied| texts.conflict(Some(&before), Some(now));
        assert_eq!(conflict(texts(true, &["new"]), &now), None);
        assert_eq!(conflict(texts(false, &["web"]), &now).unwrap(), "the package web");
        assert_eq!(conflict(texts(false, &["db"]), &now).unwrap(), "the package db");
        assert_eq!(
            conflict(texts(false, &[]), &applied("c1", &[])).unwrap(),
            "the package old"
        );
        let other = applied("c2", &[("old", "1")]);
        assert_eq!(conflict(texts(true, &[]), &other).unwrap(), "the cluster file");
        assert_eq!(conflict(texts(false, &["new"]), &other), None);
    }
}
