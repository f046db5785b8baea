//! Nodes that are missing when a cluster forms.
//!
//! Such a node may be running packages in a cluster of its own. It counts as down only on evidence of the present: its fence device
//! reports it off, it answers over ssh and runs nothing, it is fenced, or the administrator says so. The list of
//! [halted nodes](HaltedNodes) is no evidence; it only decides which nodes are worth waiting for.

use std::collections::BTreeSet;

use crate::configuration::Configuration;
use crate::control::survey::unrecorded;
use crate::engine::{EngineNode, EngineState, Votes};
use crate::model::Node;
use crate::node::HaltedNodes;
use crate::plan;

/// What a start does about nodes that are not there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Absent {
    /// Waits for them. After half of the time, a majority goes on if each of them is down or can be fenced.
    Awaited,
    /// An administrator starts the others without them, and has confirmed that these, which cannot be fenced, run nothing.
    Excluded(BTreeSet<String>),
}

impl Absent {
    pub(super) fn is_confirmed(&self, node: &str) -> bool {
        matches!(self, Absent::Excluded(confirmed) if confirmed.contains(node))
    }
}

/// Whether a device can cut a node off. A watchdog cannot: it does not reset a node that has quorum in a cluster of its own.
pub fn can_be_fenced(node: &Node) -> bool {
    node.lock_lun.is_some() || node.fencing.iter().any(plan::has_status)
}

/// Decides whether the nodes that are present may form the cluster. Returns `None` if they must go on waiting. Otherwise it returns the
/// missing nodes that are known to be down; the other missing nodes will be fenced.
///
/// `voting` has the ids of missing nodes that are members of Corosync, and therefore cannot be in another cluster. `waited` says that half
/// of the time limit has passed. `is_down` asks which of some nodes are down.
pub(super) fn decide(
    configuration: &Configuration,
    state: &EngineState,
    votes: &Votes,
    voting: &[u32],
    absent: &Absent,
    waited: bool,
    is_down: impl FnOnce(&[&Node]) -> BTreeSet<String>,
) -> Option<BTreeSet<String>> {
    let halted = HaltedNodes::known(state);
    let is_awaited = *absent == Absent::Awaited;
    let are_missing_halted = halted.as_ref().is_some_and(|halted| {
        state
            .nodes
            .iter()
            .all(|node| node.online || halted.contains(&node.name))
    });
    // An automatic start needs a quorum. It also waits half of the time, unless all missing nodes were halted on purpose.
    let may_stop_waiting = votes.total >= votes.quorum && (waited || are_missing_halted);
    if is_awaited && !may_stop_waiting {
        return None;
    }

    // The silent nodes are those that may be running packages elsewhere. Without fencing, Pacemaker calls no node unclean, so a node of
    // which it has recorded neither a halt nor a fencing is in doubt too.
    let is_in_doubt = |node: &EngineNode| node.unclean || unrecorded(state).any(|other| other.id == node.id);
    let silent: Vec<&Node> = state
        .nodes
        .iter()
        .filter(|node| !node.online && is_in_doubt(node) && !voting.contains(&node.id))
        .filter_map(|node| configuration.cluster.node(&node.name))
        .collect();

    // An automatic start fences only after the wait, and with a strict majority. One of two nodes has quorum alone: if it could fence the
    // other, each would do so after its boot for as long as they are split. An administrator's start may always fence.
    let may_fence = !is_awaited || (waited && votes.total * 2 > votes.expected);

    // The silent nodes are asked whether they are down, because a node that is down need not be fenced. There is one exception: an
    // automatic start fences a node without asking if the node was running before and may be fenced. After a power failure, that fencing
    // powers the node on again.
    let is_worth_asking = |node: &&Node| {
        let was_halted = halted.as_ref().is_some_and(|halted| halted.contains(&*node.name));
        let is_fenced_unasked = is_awaited && may_fence && can_be_fenced(node) && !was_halted;
        !is_fenced_unasked
    };
    let mut down = is_down(&silent.iter().copied().filter(is_worth_asking).collect::<Vec<_>>());

    let is_confirmed = |node: &Node| absent.is_confirmed(&node.name);
    // The administrator's word makes a node count as down only if it has no fence device. For a node with a watchdog, Pacemaker still
    // waits until it would have reset itself.
    down.extend(
        silent
            .iter()
            .filter(|node| is_confirmed(node) && node.fencing.is_empty())
            .map(|node| node.name.to_string()),
    );

    // The cluster may form if each silent node is down, is confirmed by the administrator, or is going to be fenced.
    let is_settled =
        |node: &&Node| down.contains(&*node.name) || is_confirmed(node) || (may_fence && can_be_fenced(node));
    silent.iter().all(is_settled).then_some(down)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// n3 is missing. `told`: the halted nodes that n1 remembers. `fencing`: the lines of each node. `off`: what the device says.
    fn decision(told: &str, fencing: &str, off: bool, absent: &Absent, waited: bool, total: u32) -> Option<String> {
        let unclean = !fencing.is_empty();
        let xml = format!(
            "<pacemaker-result><nodes><node name=\"n1\" id=\"1\" online=\"true\"/><node name=\"n2\" id=\"2\" online=\"true\"/>\
             <node name=\"n3\" id=\"3\" online=\"false\" unclean=\"{unclean}\"/></nodes><node_attributes>\
             <node name=\"n1\"><attribute name=\"sg-halted\" value=\"{told}\"/></node>\
             <node name=\"n2\"><attribute name=\"sg-halted\" value=\"5\"/></node></node_attributes></pacemaker-result>"
        );
        let node = |n| format!("NODE_NAME n{n}\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 192.0.2.{n}\n{fencing}\n");
        let file = format!("CLUSTER_NAME c\n{}{}{}", node(1), node(2), node(3));
        let configuration = Configuration {
            cluster: crate::files::read_cluster("c", file.as_bytes()).unwrap().config,
            packages: Vec::new(),
        };

        let votes = Votes {
            total,
            expected: if total == TWO_NODES { 2 * TWO_NODES } else { 3 },
            quorum: 2,
            ..Votes::default()
        };
        let state = crate::engine::parse(&xml).unwrap();
        let is_down = |nodes: &[&Node]| nodes.iter().filter(|_| off).map(|node| node.name.to_string()).collect();
        let down = decide(&configuration, &state, &votes, &[], absent, waited, is_down);
        down.map(|down| Vec::from_iter(down).join(" "))
    }

    /// A total that is half of the expected votes, and a quorum.
    const TWO_NODES: u32 = 4;
    const DEVICE: &str = "FENCE_AGENT fence_ipmilan";

    #[test]
    fn memory_of_a_halt_is_no_evidence() {
        for told in ["9 n3", "9", "0"] {
            for fencing in [DEVICE, "FENCE_AGENT fence_watchdog", ""] {
                for (absent, waited) in [
                    (Absent::Awaited, false),
                    (Absent::Awaited, true),
                    (Absent::Excluded(BTreeSet::new()), false),
                ] {
                    let fences = fencing == DEVICE && (waited || absent != Absent::Awaited);
                    let found = decision(told, fencing, false, &absent, waited, 2);
                    assert_eq!(
                        found,
                        fences.then(String::new),
                        "{told}, {fencing}, {absent:?}, {waited}"
                    );
                }
            }
        }
    }

    #[test]
    fn halted_node_that_is_off_is_not_awaited() {
        let found = |told, waited, total| decision(told, DEVICE, true, &Absent::Awaited, waited, total);
        assert_eq!(found("9 n3", false, 2).as_deref(), Some("n3"));
        assert_eq!(found("9", false, 2), None, "it was running, and may be booting");
        assert_eq!(found("9", true, 2).as_deref(), Some(""), "it is fenced");
        assert_eq!(found("9 n3", true, 1), None, "no majority");
    }

    #[test]
    fn half_of_the_cluster_fences_nobody() {
        let found = |off| decision("9", DEVICE, off, &Absent::Awaited, true, TWO_NODES);
        assert_eq!((found(false), found(true).as_deref()), (None, Some("n3")));
    }

    #[test]
    fn administrator_confirms_a_node_without_device() {
        let absent = Absent::Excluded(BTreeSet::from(["n3".to_string()]));
        assert_eq!(decision("9", "", false, &absent, false, 1).as_deref(), Some("n3"));
        let watchdog = "FENCE_AGENT fence_watchdog";
        assert_eq!(decision("9", watchdog, false, &absent, false, 1).as_deref(), Some(""));
    }
}
