//! Starting nodes and the whole cluster.
//!
//! With `wait_for_all`, Corosync gives no quorum until it has seen all nodes. Otherwise the first nodes to boot after a power failure
//! would fence those that are still booting. [`super::absent`] decides when a start may go on without the others.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::absent::{Absent, decide};
use super::{detach, formation};
use crate::configuration::Configuration;
use crate::control::Progress;
use crate::control::distribution::{current, node_list};
use crate::control::error::{ControlError, start_without_others};
use crate::control::permit::{Operation, permit};
use crate::control::probe::{presence, runs_another_cluster};
use crate::control::survey::{Presence, Survey};
use crate::engine::{Engine, EngineError, EngineState, NodeEvent, Simulation};
use crate::model::Node;
use crate::node::protocol::{Reply, Request};
use crate::node::{ClusterNodes, Member, MemberError};
use crate::plan::{Detached, attributes};
use dsau_base::sys::Paths;

/// How long a node may take to join a running cluster.
const JOIN: Duration = Duration::from_secs(120);
/// How long Pacemaker may take to answer after its start.
const RESTART: Duration = Duration::from_secs(10);
/// How often missing nodes and their fence devices are asked.
const ASK_AGAIN: Duration = Duration::from_secs(10);
/// How often the state is looked at.
const POLL: Duration = Duration::from_millis(300);

/// Lets the present nodes form the cluster without the others, if they may.
fn go_on_without_absent(
    nodes: &ClusterNodes,
    first: &Member,
    state: &EngineState,
    absent: &Absent,
    patience: &Patience,
) -> Result<(), ControlError> {
    let engine = Engine::new(first);
    let paths = Paths::from_env();
    let Some(configuration) = Configuration::load(&paths) else {
        return Ok(());
    };

    let is_down = |missing: &[&Node]| {
        // Fence devices are slow, and some lock out a client that logs in too often.
        if patience.asked.get().is_some_and(|asked| asked.elapsed() < ASK_AGAIN) {
            return BTreeSet::new();
        }
        let down: BTreeSet<String> = presence(missing, &paths)
            .into_iter()
            .filter(|(_, presence)| *presence == Presence::Down)
            .map(|(name, _)| name.to_string())
            .collect();
        let is_any_in_doubt = down.len() < missing.len();
        patience.asked.set(is_any_in_doubt.then(Instant::now));
        down
    };

    // Decide whether the wait is over, and which of the missing nodes are down.
    let waited = patience.begun.elapsed() >= patience.limit / 2;
    let votes = engine.votes()?;
    let voting = engine.reachable_nodes();
    let Some(down) = decide(&configuration, state, &votes, &voting, absent, waited, is_down) else {
        return Ok(());
    };

    // The present nodes must agree on the configuration. If `align` had to update any of them, the decision above may rest on old files,
    // so return and let the next call decide again.
    if !patience.is_aligned.get() {
        let voting = engine.reachable_nodes();
        let present: Vec<_> = state
            .nodes
            .iter()
            .filter(|node| node.online || voting.contains(&node.id))
            .filter_map(|node| configuration.cluster.node(&node.name))
            .collect();
        if node_list::align(&nodes.name, &present, &paths)? {
            patience.is_aligned.set(true);
            return Ok(());
        }
    }

    // The missing nodes that are not down will be fenced, which must not hit a member of another cluster.
    let foreign = state
        .nodes
        .iter()
        .filter(|node| !node.online && !down.contains(&node.name))
        .filter_map(|node| configuration.cluster.node(&node.name))
        .find(|node| runs_another_cluster(node, &paths));
    if let Some(node) = foreign {
        return Err(ControlError::Foreign(node.name.to_string()));
    }

    let alive = engine.reachable_nodes();
    // Confirm the nodes that are down, so that they are not fenced. One whose Corosync answers by now is just starting, and is left out:
    // its Pacemaker would take the confirmation for a fencing, and stop.
    for node in state.nodes.iter().filter(|node| !node.online) {
        if down.contains(&node.name) && !alive.contains(&node.id) {
            engine.confirm_off(&node.name)?;
        }
    }

    // End the wait for all nodes, unless an earlier call has done so. Pacemaker learns of a quorum later than Corosync, so this function
    // may be called again, and a second attempt would undo the first.
    if engine.votes()?.quorate {
        return Ok(());
    }
    for member in &nodes.members {
        // Where Corosync does not run there is nothing to do.
        let _ = Engine::new(member).stop_waiting_for_all();
    }
    // An administrator's start goes on even without a majority.
    if *absent != Absent::Awaited {
        engine.force_quorum()?;
    }
    Ok(())
}

/// Stops the Corosync of a halted node that has a quorum without seeing all nodes. The node may have been cut off from a running cluster,
/// whose nodes its new Pacemaker would fence. A Corosync that starts anew waits for them instead.
fn drop_old_quorum(member: &Member) -> Result<(), ControlError> {
    let engine = Engine::new(member);
    let size = Configuration::load(&Paths::from_env()).map_or(0, |configuration| configuration.cluster.nodes.len());
    let is_partial = engine
        .votes()
        .is_ok_and(|votes| votes.quorate && votes.members.len() < size);
    if is_partial && matches!(member.ask(&Request::Probe)?, Reply::Node(info) if !info.pacemaker) {
        member.ask(&Request::StopCorosync)?;
    }
    Ok(())
}

/// How long a start waits for nodes.
struct Patience {
    begun: Instant,
    limit: Duration,
    /// When the missing nodes were last checked, if any of them could not be shown to be down then.
    asked: Cell<Option<Instant>>,
    /// Whether the present nodes have been given the same configuration. That is tried only once, because a node may be unable to store
    /// it.
    is_aligned: Cell<bool>,
}

impl Patience {
    fn from_now(limit: Duration) -> Patience {
        Patience {
            begun: Instant::now(),
            limit,
            asked: Cell::default(),
            is_aligned: Cell::default(),
        }
    }
}

/// Starts the daemons again on nodes where Pacemaker or Corosync has terminated. Pacemaker does not restart after a fatal error, such as
/// being fenced without a reset, and no package starts on any node while a member of Corosync has no Pacemaker.
fn restart_ended(nodes: &ClusterNodes, late: &[&str], start: &Request) -> Result<(), MemberError> {
    for member in nodes
        .members
        .iter()
        .filter(|member| late.contains(&member.name.as_str()))
    {
        let ended = match Engine::new(member).state() {
            // Without Corosync, pacemakerd goes on and crm_mon succeeds.
            Ok(state) => state.nodes.is_empty(),
            Err(error) => matches!(error, EngineError::NotRunning),
        };
        if ended && let Err(error) = member.ask(start) {
            if error.is_halted_meanwhile() {
                return Err(error);
            }
            log::warn!("cannot restart {}: {error}", member.name);
        }
    }
    Ok(())
}

/// Any of the nodes that start together may provide the first CIB, so each must know all detached packages.
fn start_request(detached: &Detached) -> Request {
    let detached = detached.clone();
    Request::Start { detached }
}

fn present_nodes(state: &EngineState) -> Vec<String> {
    state
        .nodes
        .iter()
        .filter(|node| node.online)
        .map(|node| node.name.clone())
        .collect()
}

fn missing_nodes(state: &EngineState) -> Vec<String> {
    state
        .nodes
        .iter()
        .filter(|node| !node.online)
        .map(|node| node.name.clone())
        .collect()
}

/// Whether a node is in the same cluster according to its `own` Pacemaker, which may not have answered.
///
/// The others list a node that was reset as online until `MEMBER_TIMEOUT` has passed. A virtual machine can boot sooner. Its new Pacemaker
/// then hears of the fencing and terminates, so the start has to go on until the node itself has joined.
fn confirms_join(cluster: &EngineState, own: Option<&EngineState>) -> bool {
    !cluster.quorate || own.is_some_and(|own| own.quorate && own.dc == cluster.dc)
}

/// The nodes of `wanted` that have not joined yet, according to the answers of [`ClusterNodes::states`].
fn late_nodes<'a>(nodes: &ClusterNodes, wanted: &[&'a str], states: &[(&Member, EngineState)]) -> Vec<&'a str> {
    let Some((_, cluster)) = states.first() else {
        return wanted.to_vec();
    };

    let has_joined = |name: &str| {
        let own = states.iter().find(|(member, _)| member.name == name);
        let is_listed = cluster.node(name).is_some_and(|node| node.online);
        is_listed && (nodes.member(name).is_none() || confirms_join(cluster, own.map(|(_, state)| state)))
    };
    wanted.iter().copied().filter(|name| !has_joined(name)).collect()
}

/// Waits until a quorate cluster has these nodes, and decides when it need not wait for others.
fn form(
    nodes: &ClusterNodes,
    wanted: &[&str],
    absent: &Absent,
    mut detached: Detached,
    patience: &Patience,
    say: Progress<'_>,
) -> Result<(), ControlError> {
    let start = start_request(&detached);
    let mut last_reason = String::new();
    let mut started = Instant::now();
    loop {
        let states = nodes.states();
        let running = states.first();
        let late = late_nodes(nodes, wanted, &states);

        // Takes the next step, and finds the reason why the cluster has not formed yet.
        let why = match running {
            None => "Pacemaker is not responding".to_string(),
            Some((_, state)) if state.dc.is_none() => "no DC has been elected".to_string(),
            // The cluster must learn of the detached packages before it gets a quorum, or it would start them a second time.
            // There is time for that: a halted node that still votes keeps all packages from starting, and without its vote there is no
            // quorum yet.
            Some((member, state)) if !detached.is_empty() => {
                match detach::restore(&Engine::new(*member), state, &detached) {
                    Ok(()) => {
                        detached.clear();
                        continue;
                    }
                    Err(error) => error.to_string(),
                }
            }
            Some(_) if !late.is_empty() => format!("waiting for {}", late.join(", ")),
            Some((member, state)) if state.quorate => {
                if let Err(error) = current::forget_removed(&Paths::from_env(), state) {
                    log::warn!("cannot update the list of nodes: {error}");
                }
                match formation::require_accounted(&Engine::new(*member), state, absent, &Paths::from_env()) {
                    Ok(()) => return Ok(()),
                    Err(error @ ControlError::UnknownPackage { .. }) => return Err(error),
                    Err(error) => error.to_string(),
                }
            }
            Some((member, state)) => {
                let missing = missing_nodes(state);
                match go_on_without_absent(nodes, member, state, absent, patience) {
                    // A daemon that is busy with a new membership answers the next time, and one that has terminated is started again.
                    Err(ControlError::Engine(
                        error @ (EngineError::Failed { .. } | EngineError::Silent { .. } | EngineError::NotRunning),
                    )) => error.to_string(),
                    Err(error) => return Err(error),
                    Ok(()) if missing.is_empty() => "there is no quorum".to_string(),
                    Ok(()) => format!("waiting for {}", missing.join(", ")),
                }
            }
        };

        if patience.begun.elapsed() >= patience.limit {
            let seconds = patience.limit.as_secs();
            let present = running.map_or_default(|(_, state)| present_nodes(state));
            return Err(ControlError::NotFormed { seconds, why, present });
        }
        if !late.is_empty() && started.elapsed() >= RESTART {
            restart_ended(nodes, &late, &start)?;
            started = Instant::now();
        }
        if why != last_reason {
            say(&format!("The cluster has not formed yet: {why}."));
            last_reason = why;
        }
        std::thread::sleep(POLL);
    }
}

/// Starts Corosync and Pacemaker on the connected nodes and waits until they are a cluster.
pub fn run_cluster(
    nodes: &ClusterNodes,
    survey: &Survey,
    absent: &Absent,
    timeout: Duration,
    say: Progress<'_>,
) -> Result<(), ControlError> {
    let wanted: Vec<&str> = nodes.members.iter().map(|member| member.name.as_str()).collect();
    say(&format!("Starting the cluster on {}.", wanted.join(", ")));
    nodes.members.iter().try_for_each(drop_old_quorum)?;
    nodes.tell_all(&start_request(&survey.present_packages()))?;
    form(
        nodes,
        &wanted,
        absent,
        Detached::new(),
        &Patience::from_now(timeout),
        say,
    )?;

    // A node that has booted before may have found detached packages.
    let Some((member, _)) = nodes.running() else {
        return Ok(());
    };
    wanted
        .iter()
        .try_for_each(|node| detach::reattach(&Engine::new(member), node))
}

/// Waits until a quorate cluster has these nodes.
pub(crate) fn wait_for(nodes: &ClusterNodes, wanted: &[&str], timeout: Duration) -> Result<(), ControlError> {
    form(
        nodes,
        wanted,
        &Absent::Awaited,
        Detached::new(),
        &Patience::from_now(timeout),
        &|_| {},
    )
}

/// Starts a node and waits until it has joined the cluster. If no cluster is running, the node waits for the others until `timeout`
/// has passed since `begun`. The nodes in `next` are then started at once too, because it may need them for a quorum.
pub fn run_node(
    nodes: &ClusterNodes,
    survey: &Survey,
    member: &Member,
    next: &[&str],
    begun: Instant,
    timeout: Duration,
    say: Progress<'_>,
) -> Result<(), ControlError> {
    permit(Operation::StartNode(&member.name), survey)?;
    let is_running = survey.is_quorate();
    let detached = if is_running {
        Detached::new()
    } else {
        survey.present_packages()
    };
    say(&format!("Starting node {}.", member.name));

    // Without a running cluster, the `next` nodes start together with this one.
    let is_starting =
        |other: &Member| other.name == member.name || (!is_running && next.contains(&other.name.as_str()));
    let starting: Vec<&Member> = nodes.members.iter().filter(|other| is_starting(other)).collect();
    if !is_running {
        starting.iter().copied().try_for_each(drop_old_quorum)?;
    }
    for member in starting {
        member.ask(&start_request(&detached))?;
    }

    let patience = if is_running {
        Patience::from_now(JOIN)
    } else {
        Patience {
            begun,
            ..Patience::from_now(timeout)
        }
    };
    form(nodes, &[&member.name], &Absent::Awaited, detached, &patience, say)?;

    match complete_start(nodes, survey, member) {
        // A node that was reset can count as joined in the moment before its Pacemaker hears of the fencing and terminates. The wait
        // starts it again. The cluster knows the detached packages by now.
        Err(ControlError::Engine(error)) => {
            say(&format!("Waiting for node {} to join again: {error}.", member.name));
            wait_for(nodes, &[&member.name], JOIN)?;
            complete_start(nodes, survey, member)
        }
        result => result,
    }
}

/// Lets a node that has joined run packages. Every step may be repeated.
fn complete_start(nodes: &ClusterNodes, survey: &Survey, member: &Member) -> Result<(), ControlError> {
    let engine = Engine::new(member);
    let state = engine.state()?;
    // An interrupted halt can leave a node in standby.
    if state.node(&member.name).is_some_and(|node| node.standby) {
        engine.set_standby(&member.name, false)?;
    }
    if state.attribute(&member.name, attributes::LEFT).is_some() {
        engine.set_left(&member.name, false)?;
    }
    if survey.node(&member.name).is_some_and(|info| !info.pacemaker) {
        engine.lift_bans(&member.name)?;
    }
    detach::reattach(&engine, &member.name)?;
    detach::await_probes(member)?;

    // Otherwise cmviewcl would show the node as failed when it is halted the next time.
    let _ = engine.forget_fencing(&member.name);
    if state.nodes.iter().all(|node| node.online) {
        for member in &nodes.members {
            Engine::new(member).end_forced_quorum();
        }
    }

    if let Err(error) = engine.adjust_votes(&state, None) {
        log::warn!("cannot adjust the quorum votes: {error}");
    }

    // The CIB can show the node as joined before its controller has handled the news of a fencing. So the controller itself must answer.
    engine.sees_node(&member.name)?;
    Ok(())
}

/// Lets nodes join a simulated cluster; all others that are not online count as halted.
pub fn preview_start(simulation: &Simulation, nodes: &[&str]) -> Result<(), ControlError> {
    let engine = Engine::new(simulation);
    let state = engine.state()?;
    let mut events = Vec::new();
    for node in &state.nodes {
        let name = node.name.as_str();
        let joins = nodes.contains(&name);
        if joins && node.online {
            engine.set_standby(name, false)?;
        } else if joins {
            engine.set_left(name, false)?;
            engine.lift_bans(name)?;
            events.push((name, NodeEvent::Up));
        } else if !node.online && state.dc.is_none() {
            events.push((name, NodeEvent::Down));
        }
    }
    Ok(simulation.change_nodes(&events, true)?)
}

/// If nodes are up but wait for others, returns a message that says so, and a hint on starting the cluster without the others.
pub fn waiting(state: &EngineState) -> Option<(String, String)> {
    let present = present_nodes(state);
    let missing = missing_nodes(state);
    if state.quorate || state.dc.is_none() || missing.is_empty() {
        return None;
    }
    let what = format!(
        "no quorum on {}: no package will start until {} joins",
        present.join(", "),
        missing.join(" or ")
    );
    Some((what, start_without_others(&present)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_wait_are_told_with_the_command_that_helps() {
        let xml = "<pacemaker-result><nodes><node name='n1' online='true'/><node name='n2' online='true'/>\
                   <node name='n3' online='false' unclean='true'/></nodes></pacemaker-result>";
        let mut state = crate::engine::parse(xml).unwrap();
        state.dc = Some("n1".into());
        let (what, hint) = waiting(&state).unwrap();
        assert!(
            what.contains("until n3 joins") && hint.contains("'cmruncl -n n1 -n n2'"),
            "{what}; {hint}"
        );
        state.quorate = true;
        assert_eq!(waiting(&state), None);
    }

    #[test]
    fn node_has_joined_only_if_its_own_pacemaker_agrees() {
        let state = |dc: Option<&str>, quorate| EngineState {
            dc: dc.map(String::from),
            quorate,
            ..EngineState::default()
        };
        let cluster = state(Some("n1"), true);
        assert!(confirms_join(&cluster, Some(&cluster)));
        assert!(!confirms_join(&cluster, None));
        for own in [
            state(None, false),
            state(None, true),
            state(Some("n2"), false),
            state(Some("n2"), true),
        ] {
            assert!(!confirms_join(&cluster, Some(&own)), "{own:?}");
        }
        // The node that was reset may have been the DC.
        assert!(!confirms_join(
            &state(Some("n2"), true),
            Some(&state(Some("n2"), false))
        ));
    }
}
