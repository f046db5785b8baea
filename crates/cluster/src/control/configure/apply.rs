//! Putting a new configuration in force: on every node that is up, and in the running cluster, or nowhere.

use std::time::Duration;

use super::check::{CSYNC, is_csync};
use super::quorum_server;
use crate::applied::Applied;
use crate::config_files::ConfigKind;
use crate::configuration::Configuration;
use crate::control::Progress;
use crate::control::change::Reconfiguration;
use crate::control::distribution::current::forget_node;
use crate::control::distribution::{distribute, keep, member_files};
use crate::control::error::ControlError;
use crate::control::membership::start::wait_for;
use crate::control::probe::probe;
use crate::control::survey::Survey;
use crate::engine::{Engine, EngineState, NodeEvent, Simulation, Step, running_on};
use crate::node::protocol::{ConfigFile, MemberEvent, NodeInfo, Request};
use crate::node::{ClusterNodes, Member};
use crate::plan;
use dsau_base::sys::{Paths, wait};

/// How often a patch for Pacemaker is made anew because its configuration has changed meanwhile.
const PATCH_TRIES: usize = 10;

/// How long a new node may take to join a running cluster.
const JOIN: Duration = Duration::from_secs(120);
/// How long a removed node may stay a member.
const LEAVE: Duration = Duration::from_secs(60);
/// How often a step is tried that another change or a passing fault can disturb.
const TRIES: usize = 5;

/// Puts a permitted change in force. The connected nodes must have been locked before the survey.
pub fn apply(
    nodes: &ClusterNodes,
    survey: &Survey,
    change: &Reconfiguration,
    say: Progress<'_>,
) -> Result<(), ControlError> {
    let (applied, configuration) = &change.after;
    let running = survey.member(nodes).zip(survey.state());
    let staying = |member: &&Member| configuration.cluster.node(&member.name).is_some();
    let mut added = change.added();
    let removed = change.removed();
    if let Some((_, state)) = &running {
        added.extend(never_joined(nodes, change, state));
    }

    let corosync = |voteless: &[&str]| ConfigFile {
        kind: ConfigKind::Corosync,
        content: plan::corosync_conf_adding(&configuration.cluster, applied, voteless).into_bytes(),
    };
    let mut files = member_files(applied, &change.auth_key)?;
    // New nodes of a running cluster get their votes only after they have joined; see `give_votes`.
    if running.is_some() && !added.is_empty() {
        files.retain(|file| file.kind != ConfigKind::Corosync);
        files.push(corosync(&added));
    }
    // A node that is removed gets the new files too, and is told to forget them at the end. Until then, all nodes can roll back.
    say("Distributing the configuration to all nodes.");
    distribute(nodes, files)?;

    // Some steps follow after the change has taken effect, so their failure does not undo it. This is the first error of such a step.
    let mut unfinished = None;
    if let Some((member, state)) = running {
        let engine = Engine::new(member);
        tell_csync(nodes, state, configuration, MemberEvent::Added, &added, say);

        // A reload of Corosync resets the votes, so it is done only if its file changes.
        let has_same_corosync_conf = |(applied, before): &(Applied, Configuration)| {
            let before = plan::corosync_conf(&before.cluster, applied);
            before == plan::corosync_conf(&configuration.cluster, &change.after.0)
        };
        let reloads = !added.is_empty() || !change.before.as_ref().is_some_and(has_same_corosync_conf);
        let has_new_server = quorum_server::is_changed(change);
        let reload = || if reloads { engine.reload_corosync() } else { Ok(()) };
        let change_running = || {
            reload()?;
            if reloads {
                await_timeouts(nodes)?;
            }
            if has_new_server {
                quorum_server::await_vote(nodes, state, &change.after, say)?;
            }
            // Pacemaker fences a configured node that it has never seen: new nodes join first.
            join(nodes, &added, say)?;
            // A new package must not inherit from a deleted one of its name. That is ensured here, and not by the deletion, which may
            // have been interrupted.
            let existing = state.package_names();
            for package in &configuration.packages {
                if !existing.contains(package.name.as_str()) {
                    engine.forget_package(&package.name, state)?;
                }
            }
            patch(&engine, change)
        };

        // If the running cluster does not take the change, every step so far is undone.
        if let Err(error) = change_running() {
            let _ = nodes.ask_all(&Request::RollBack);
            // The new nodes are not members any more.
            for member in nodes.members.iter().filter(|member| added.contains(&&*member.name)) {
                let _ = member.ask(&Request::StopPacemaker);
                let _ = member.ask(&Request::StopCorosync);
            }
            let _ = reload();
            if has_new_server {
                quorum_server::reconnect(nodes);
            }
            tell_csync(nodes, state, configuration, MemberEvent::Deleted, &added, say);
            return Err(error);
        }

        // From here on, the change is in force: if a step fails, the others are done all the same.
        keep(nodes);
        if !added.is_empty() {
            unfinished = give_votes(nodes, &engine, &corosync(&[])).err();
        }
        tell_csync(nodes, state, configuration, MemberEvent::Deleted, &removed, say);
        for node in &removed {
            forget_removed_node(&engine, node);
        }
    } else {
        keep(nodes);
    }

    for member in nodes.members.iter().filter(|member| !staying(member)) {
        let forgotten = member.ask(&Request::Forget);
        unfinished = unfinished.or(forgotten.err().map(ControlError::from));
    }
    match unfinished {
        Some(error) => Err(ControlError::Unfinished(Box::new(error))),
        None => Ok(()),
    }
}

/// Waits until a removed node has left, and has Pacemaker forget it. A failure is only a warning.
fn forget_removed_node(engine: &Engine<'_>, node: &str) {
    // A halted node still runs Corosync, and stays a member until the others have timed out.
    let is_member = || engine.sees_node(node).unwrap_or(false);
    wait::poll(LEAVE, Duration::from_millis(500), is_member, |is_member| !is_member);
    match forget_node(engine, node) {
        Ok(true) => {}
        Ok(false) => log::warn!("Pacemaker still lists node {node}"),
        Err(error) => log::warn!("Pacemaker still lists node {node}: {error}"),
    }
}

/// Fails if a Corosync has not loaded a shorter timeout: its node would keep its packages after the others have taken them over.
/// Corosync refuses a whole file in which a link has another address, and tells nobody.
fn await_timeouts(nodes: &ClusterNodes) -> Result<(), ControlError> {
    let is_outdated = |info: &NodeInfo| info.pacemaker && info.has_longer_timeout;
    let find_outdated = || {
        probe(nodes)
            .iter()
            .position(|info| info.as_ref().is_ok_and(is_outdated))
    };
    match wait::poll(
        Duration::from_secs(10),
        Duration::from_millis(200),
        find_outdated,
        Option::is_none,
    ) {
        None => Ok(()),
        Some(index) => Err(ControlError::OutdatedCorosync(nodes.members[index].name.clone())),
    }
}

/// Lets nodes that have joined vote.
fn give_votes(nodes: &ClusterNodes, engine: &Engine<'_>, corosync: &ConfigFile) -> Result<(), ControlError> {
    let mut tries = 0;
    loop {
        tries += 1;
        let result = distribute(nodes, vec![corosync.clone()])
            .map_err(ControlError::from)
            .and_then(|()| Ok(engine.reload_corosync()?));
        if result.is_ok() || tries >= TRIES {
            keep(nodes);
            return result;
        }
    }
}

/// Configured nodes that the running cluster has never seen: an earlier command was broken off while they joined.
fn never_joined<'a>(nodes: &ClusterNodes, change: &'a Reconfiguration, state: &EngineState) -> Vec<&'a str> {
    let added = change.added();
    let connected = |name: &&str| nodes.members.iter().any(|member| member.name == **name);
    Reconfiguration::names(&change.after.1)
        .into_iter()
        .filter(|name| !added.contains(name))
        .filter(connected)
        .filter(|name| state.node(name).is_none())
        .collect()
}

/// Starts new nodes of a running cluster.
fn join(nodes: &ClusterNodes, added: &[&str], say: Progress<'_>) -> Result<(), ControlError> {
    if added.is_empty() {
        return Ok(());
    }
    for member in nodes
        .members
        .iter()
        .filter(|member| added.contains(&member.name.as_str()))
    {
        say(&format!("Starting node {}.", member.name));
        let detached = Default::default();
        member.ask(&Request::Start { detached })?;
    }
    wait_for(nodes, added, JOIN)
}

/// Notifies the configuration master of added and removed members. A failure there is reported and does not undo the change:
/// csync_dispatcher(1) can be called again by hand.
fn tell_csync(
    nodes: &ClusterNodes,
    state: &EngineState,
    configuration: &Configuration,
    event: MemberEvent,
    hosts: &[&str],
    say: Progress<'_>,
) {
    if hosts.is_empty() || !configuration.packages.iter().any(is_csync) {
        return;
    }

    let command = |host: &str| format!("'csync_dispatcher {} {host}'", event.word());
    let owner = running_on(state, CSYNC);
    let master = owner
        .first()
        .and_then(|owner| nodes.members.iter().find(|member| member.name == *owner));
    let Some(master) = master else {
        for host in hosts {
            log::warn!(
                "package csync is not running; once it is, run {} on its node",
                command(host)
            );
        }
        return;
    };

    for host in hosts {
        let command = command(host);
        let host = host.to_string();
        say(&format!(
            "Notifying the configuration master on {} about {host}.",
            master.name
        ));
        if let Err(error) = master.ask(&Request::Dispatch { event, host }) {
            log::warn!(
                "cannot notify the configuration master: {error}; once fixed, run {command} on {}",
                master.name
            );
        }
    }
}

impl Reconfiguration {
    /// The packages that the change would halt and start. Empty if the cluster does not run.
    pub fn preview(&self, nodes: &ClusterNodes, survey: &Survey, paths: &Paths) -> Result<Vec<Step>, ControlError> {
        let has_packages = survey.state().is_some_and(|state| !state.package_names().is_empty());
        if !has_packages {
            return Ok(Vec::new());
        }

        let Some(member) = survey.member(nodes) else {
            return Ok(Vec::new());
        };

        let simulation = Simulation::new(&Engine::new(member).cib()?, paths)?;
        patch(&Engine::new(&simulation), self)?;
        let added: Vec<_> = self.added().into_iter().map(|node| (node, NodeEvent::Up)).collect();
        if !added.is_empty() {
            simulation.change_nodes(&added, true)?;
        }
        Ok(simulation.finish()?)
    }
}

/// Changes the running configuration of Pacemaker.
pub(super) fn patch(engine: &Engine<'_>, change: &Reconfiguration) -> Result<(), ControlError> {
    let (applied, configuration) = &change.after;
    let mut tries = 0;
    loop {
        let running = engine.cib_to_patch()?;
        let patch = plan::difference(&running, &configuration.cluster, &configuration.packages, applied)
            .map_err(ControlError::Cib)?;
        tries += 1;
        match engine.patch(&patch) {
            // A cluster that has just formed changes its configuration several times a second.
            Err(error) if error.is_outdated_patch() && tries < PATCH_TRIES => {
                std::thread::sleep(Duration::from_millis(100) * tries as u32);
            }
            done => return Ok(done?),
        }
    }
}
