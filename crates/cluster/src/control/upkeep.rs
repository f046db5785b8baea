//! What each running node does every few seconds, as Pacemaker's resource `sg-quorum`.

use std::io;

use super::distribution::current;
use super::error::ControlError;
use super::membership::absent::Absent;
use super::membership::{detach, formation};
use super::{halted_versions, logins};
use crate::configuration::Configuration;
use crate::engine::{Engine, EngineError, EngineState, LocalRunner};
use crate::history::Recorder;
use crate::local_node::this_node;
use crate::node::{HaltedNodes, Member, fetch_history, follow_quorum_server, once_per_membership, readiness, root_ssh};
use crate::package::{guard_units, resources};
use crate::plan::attributes;
use crate::readiness::{ATTRIBUTE, Readiness};
use crate::upgrade::Versions;
use dsau_base::sys::Paths;

/// Counts the votes of the nodes that may be running, remembers which are halted, and keeps the connection to the quorum server,
/// the applied files, root's logins, the guards of units, the report on readiness and the history up to date.
pub fn keep_votes(paths: &Paths) -> Result<(), ControlError> {
    let watched = watch_daemons(paths);
    let engine = Engine::new(&LocalRunner);
    let state = engine.state()?;
    if !state.quorate {
        return Ok(());
    }
    let is_halting = engine.stops_everything()?;
    let maintained = maintain(paths, &engine, &state, is_halting);
    // The report is renewed even if the other work has failed. Otherwise the old report would go on saying that all is well.
    let reported = if is_halting {
        Ok(())
    } else {
        report_readiness(paths, &state)
    };
    maintained.and(reported).and(watched.map_err(ControlError::Readiness))
}

/// If the daemon that would publish a fault is affected itself, another node does that. The last report must not go on saying that all
/// is well.
fn watch_daemons(paths: &Paths) -> io::Result<()> {
    let Some(Configuration { cluster, .. }) = Configuration::load(paths) else {
        return Ok(());
    };
    let here = this_node();
    let Some(report) = readiness::watch_daemons(paths, &cluster, &here)? else {
        return Ok(());
    };

    let value = report.encode()?;
    for node in cluster.nodes.iter().filter(|node| *node.name != here) {
        if let Ok(member) = Member::remote(&node.name, node.ips(), &root_ssh())
            && Engine::new(&member)
                .set_private_attribute_of(&here, ATTRIBUTE, &value)
                .is_ok()
        {
            break;
        }
    }
    Ok(())
}

fn report_readiness(paths: &Paths, state: &EngineState) -> Result<(), ControlError> {
    let configuration = Configuration::load(paths);
    let here = this_node();
    let Some(configuration) = configuration else {
        return Ok(());
    };

    let generation = current::own_generation(paths).unwrap_or_default();
    let Configuration { cluster, packages } = &configuration;
    let reports = readiness::keep(paths, cluster, generation, state, &here).map_err(ControlError::Readiness)?;
    Recorder::new(paths, &configuration, &here).note_readiness(&Readiness {
        cluster,
        packages,
        generation,
        state,
        reports: &reports,
    });
    Ok(())
}

/// Does all periodic work except the report on readiness. `is_halting` says that the whole cluster is being halted.
fn maintain(paths: &Paths, engine: &Engine<'_>, state: &EngineState, is_halting: bool) -> Result<(), ControlError> {
    let mut halted = HaltedNodes::now(state, is_halting);
    if state.resources.iter().any(|resource| !resource.managed) {
        // A node with detached packages must be fenced before the cluster starts without it. So it is not remembered as halted.
        for node in engine.flags()?.detached_nodes() {
            halted.remove(node);
        }
    }

    let remembered = halted.write(paths).map_err(ControlError::Memory);
    if is_halting {
        return remembered;
    }
    engine.adjust_votes(state, None)?;

    let connected = follow_quorum_server(paths);
    let here = this_node();
    let mut saved = Ok(());
    if let Some(mut versions) = Versions::of_applied(paths).ok().flatten() {
        versions.observe(state);
        publish_versions(engine, state, &here, &versions)?;
        saved = versions.save(paths).map_err(ControlError::Memory);
        halted_versions::start_if_due(paths, &versions, state);
    }

    // This node sets the attribute `JOINED` below, and Pacemaker erases it when the node leaves. So its absence means that this node
    // has just joined, or that a crash of pacemaker-attrd has erased all its attributes.
    if state.attribute(&here, attributes::JOINED).is_none() {
        let unknown = formation::account(engine, state, &Absent::Awaited, paths);
        // The applied files list a node that Pacemaker does not know, so one of the two is out of date.
        if let Err(ControlError::Unaccounted(_)) = unknown {
            current::keep_current(paths, state)?;
        }
        // Some nodes are not accounted for yet. The attribute stays unset, so the next round tries again.
        if !unknown?.is_empty() {
            return connected.map_err(ControlError::QuorumDevice);
        }
        detach::note_join(engine, &here)?;
        restore_attributes(paths, engine, state, &here)?;
    }
    // cmrunnode(8) has usually done this. A ban that was set since the join remains as a transient attribute.
    let lifted = once_per_membership(paths, || engine.lift_bans(&here)).map_err(ControlError::from);
    if lifted.is_ok() && state.attribute(&here, attributes::JOINED).is_none() {
        engine.node_attribute(attributes::JOINED, &here, Some(attributes::JOINED_VALUE))?;
    }

    let reattached = detach::finish_join(engine, state, &here);
    let current = current::keep_current(paths, state);
    if let Some(configuration) = Configuration::load(paths) {
        let force = false;
        let guarded = guard_units(paths, Some(&configuration), &here, force);
        let failure = guarded.err().map(|error| error.to_string());
        if state.attribute(&here, attributes::UNGUARDED) != failure.as_deref() {
            engine.node_attribute(attributes::UNGUARDED, &here, failure.as_deref())?;
        }
        Recorder::new(paths, &configuration, &here).maintain(state, fetch_history);
        logins::start_if_due(paths, &configuration.cluster, state, &here);
    }

    // A failure of one of these steps has not prevented the others, and is reported only here.
    connected
        .map_err(ControlError::QuorumDevice)
        .and(lifted)
        .and(current)
        .and(reattached)
        .and(remembered)
        .and(saved)
}

/// Publishes the versions of the nodes, with what the other nodes have published.
fn publish_versions(
    engine: &Engine<'_>,
    state: &EngineState,
    here: &str,
    versions: &Versions,
) -> Result<(), EngineError> {
    let table = versions.encode();
    if state.attribute(here, attributes::VERSIONS) != Some(&table) {
        engine.node_attribute(attributes::VERSIONS, here, Some(&table))?;
    }
    Ok(())
}

/// Sets the attributes again that only this node knows. After a join, Pacemaker's probes do that too, but none follows a crash.
fn restore_attributes(paths: &Paths, engine: &Engine<'_>, state: &EngineState, here: &str) -> Result<(), EngineError> {
    resources::publish_all(paths);
    for package in state.packages_on(Some(here)) {
        // An instance of a multi-node package is halted by a ban and the removal of this attribute.
        let is_released = state.resource(&package).is_none() && state.is_banned(&package, here);
        let is_up = state
            .instances(&package)
            .any(|one| one.role == "Started" && one.pending.is_none() && one.nodes == [here]);
        if is_up && !is_released && state.attribute(here, &attributes::owner(&package)).is_none() {
            engine.node_attribute(&attributes::owner(&package), here, Some("1"))?;
        }
    }
    Ok(())
}
