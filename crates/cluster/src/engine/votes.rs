//! The votes that Corosync counts, see votequorum(5).
//!
//! corosync.conf gives each node its votes. While the cluster runs, the votes of halted and fenced nodes are removed from the count, so
//! that the others keep quorum as long as they are a majority of the nodes that may be running.
//!
//! A halted node keeps voting until it is switched off. So the last running node gets "extra votes": if n2 and n3 are halted with one
//! vote each, n1 gets three, and keeps its majority when both are switched off.

use super::{Engine, EngineError, EngineState, EngineTool};

/// More changes than the largest cluster needs.
const MAX_CHANGES: usize = 64;
const EXPECTED_VOTES: &str = "quorum.expected_votes";
const CANCEL_WAIT: [&str; 4] = ["-s", "quorum.cancel_wait_for_all", "u8", "1"];

/// The output of `corosync-quorumtool -s`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Votes {
    /// This part of the cluster may act.
    pub quorate: bool,
    /// The votes that the whole cluster is expected to have.
    pub expected: u32,
    /// The votes that are here.
    pub total: u32,
    /// The votes that a quorum needs.
    pub quorum: u32,
    /// A quorum server is configured.
    pub has_server: bool,
    /// The votes that the quorum server adds to the total. A node that loses the server keeps its last vote until the membership changes.
    pub of_server: u32,
    /// One of two nodes is enough; fencing decides (`two_node`).
    pub two_node: bool,
    /// Members of Corosync by id, with their votes. A halted node is one until Corosync ends there.
    pub members: Vec<(u32, u32)>,
}

/// A run-time change of the votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VoteChange {
    Expected(u32),
    Node { id: u32, votes: u32 },
}

impl Votes {
    fn parse(text: &str) -> Option<Votes> {
        let value = |key: &str| {
            let line = text.lines().find_map(|line| line.trim().strip_prefix(key))?;
            Some(line.split_whitespace().next().unwrap_or_default().to_string())
        };
        let number = |key: &str| value(key)?.parse().ok();

        // A row has a node's id and its votes; 0 is the quorum server.
        let (server, members): (Vec<(u32, u32)>, _) = text
            .lines()
            .skip_while(|line| !line.contains("Nodeid"))
            .filter_map(|line| {
                let mut words = line.split_whitespace();
                let id: u32 = words.next()?.parse().ok()?;
                Some((id, words.next()?.parse().ok()?))
            })
            .partition(|(id, _)| *id == 0);
        Some(Votes {
            quorate: value("Quorate:")? == "Yes",
            expected: number("Expected votes:")?,
            total: number("Total votes:")?,
            quorum: number("Quorum:")?,
            two_node: text
                .lines()
                .any(|line| line.starts_with("Flags:") && line.contains("2Node")),
            has_server: text.lines().any(|line| line.contains(" Qdevice")),
            of_server: server.first().map_or(0, |(_, votes)| *votes),
            members,
        })
    }

    /// The votes that remain after the next change of the membership if the quorum server cannot be reached.
    pub fn without_server(self) -> Votes {
        Votes {
            total: self.total.saturating_sub(self.of_server),
            of_server: 0,
            ..self
        }
    }

    /// The votes of a member that has no extra ones: the fewest that any voting member has.
    fn base_votes(&self) -> Option<u32> {
        self.members
            .iter()
            .map(|(_, votes)| *votes)
            .filter(|votes| *votes > 0)
            .min()
    }

    /// Whether a member has the extra votes of the last running node.
    pub fn is_raised(&self, id: u32) -> bool {
        let base = self.base_votes();
        self.members
            .iter()
            .any(|(member, votes)| *member == id && Some(*votes) > base)
    }

    /// Whether the rest has quorum when these members fail at once.
    pub fn is_quorate_without(&self, ids: &[u32]) -> bool {
        let lost = self.members.iter().filter(|(id, _)| ids.contains(id));
        self.quorate && self.total.saturating_sub(lost.map(|(_, votes)| votes).sum()) >= self.quorum
    }

    /// How many running nodes may fail at once, in the worst case, while another one keeps running packages.
    pub fn tolerated_failures(&self, state: &EngineState) -> usize {
        let online = |id: u32| state.nodes.iter().any(|node| node.id == id && node.online);
        let mut running: Vec<_> = self.members.iter().filter(|(id, _)| online(*id)).collect();
        // In the worst case, the nodes with the most votes fail.
        running.sort_by_key(|(_, votes)| std::cmp::Reverse(*votes));
        let ids: Vec<u32> = running.iter().map(|(id, _)| *id).collect();
        (1..ids.len())
            .take_while(|count| self.is_quorate_without(&ids[..*count]))
            .count()
    }

    /// The next change that makes the count right, if any. `leaving`: a node that is being halted.
    fn next_change(&self, state: &EngineState, leaving: Option<&str>) -> Option<VoteChange> {
        // While Corosync waits for the quorum server after a split, the total is already that of this side, but the list of members and
        // the quorum are the old ones. So nothing is changed then: a node that is cut off would make itself a majority.
        let member_votes = self.members.iter().map(|(_, votes)| votes).sum::<u32>();
        let is_mid_split = member_votes > self.total;
        // Nothing is changed without a quorum either, and with `two_node` each node has a quorum alone anyway.
        if !self.quorate || self.two_node || is_mid_split {
            return None;
        }

        // `possible` is the total if the quorum server votes too. Corosync expects that vote whether or not it is cast.
        let possible = self.total.max(member_votes + u32::from(self.has_server));
        let base = self.base_votes()?;

        let present = |id: u32| self.members.iter().any(|(member, _)| *member == id);
        // Whether a member runs, as opposed to being halted. A running member is not always online: it may be joining after its boot, or
        // have lost its connection for a moment. Pacemaker shows both a joining and a halted member as pending, but only the halted one
        // is in standby.
        let runs = |id: u32| {
            state.nodes.iter().find(|node| node.id == id).is_some_and(|node| {
                let is_joining = node.pending && !node.standby;
                (node.online || node.unclean || node.expected_up || is_joining) && leaving != Some(node.name.as_str())
            })
        };

        // A lost node may still run somewhere. It counts until it is fenced, also before Pacemaker has noticed the loss.
        let lost = state
            .nodes
            .iter()
            .filter(|node| !present(node.id) && leaving != Some(node.name.as_str()))
            .filter(|node| node.unclean || node.online)
            .count() as u32;
        let expected = possible + lost * base;
        // First lower the expected votes to those of the members and the lost nodes. Then adjust the votes of single nodes.
        if self.expected > expected {
            return Some(VoteChange::Expected(expected));
        }

        let running: Vec<u32> = self.members.iter().map(|(id, _)| *id).filter(|id| runs(*id)).collect();
        self.node_change(&running, possible, base)
    }

    /// Gives extra votes to the last running node, or takes them from a node that is not the last one any more.
    ///
    /// `running` has the ids of the members that are not halted. `possible` is the total if the quorum server votes too, and `base` is
    /// what a node has without extra votes.
    fn node_change(&self, running: &[u32], possible: u32, base: u32) -> Option<VoteChange> {
        for (id, votes) in &self.members {
            let others = possible - votes;
            if running == [*id] && self.members.len() > 1 {
                // The others are halted and may be switched off at any time: the last one has a majority without them.
                if *votes <= others {
                    return Some(VoteChange::Node {
                        id: *id,
                        votes: others + 1,
                    });
                }
            } else if *votes > base && self.members.len() > 1 {
                // Corosync refuses a change that would leave less than a quorum, so extra votes are taken back in several steps.
                let majority = self.expected.max(self.total) / 2 + 1;
                let spare = self.total.saturating_sub(majority);
                let less = (votes - base).min(spare);
                if less > 0 {
                    return Some(VoteChange::Node {
                        id: *id,
                        votes: votes - less,
                    });
                }
            }
        }
        None
    }
}

/// The nodes in the output of `corosync-cfgtool -n`: lines `nodeid: 2 reachable`.
fn reachable(text: &str) -> Vec<u32> {
    let node = |line: &str| {
        let mut words = line.strip_prefix("nodeid:")?.split_whitespace();
        let id = words.next()?.parse().ok()?;
        (words.next() == Some("reachable")).then_some(id)
    };
    text.lines().filter_map(node).collect()
}

impl Engine<'_> {
    /// The votes as a member of Corosync sees them.
    pub fn votes(&self) -> Result<Votes, EngineError> {
        let tool = EngineTool::CorosyncQuorumtool;
        // Its status says whether there is quorum.
        let output = self.runner.run(tool, &["-s"], "")?;
        Votes::parse(&output.stdout).ok_or_else(|| super::failed(tool, output.status, &output))
    }

    /// The ids of other nodes whose Corosync answers, also before they are members. Corosync 2.4 tells only of members.
    pub fn reachable_nodes(&self) -> Vec<u32> {
        let output = self.runner.run(EngineTool::CorosyncCfgtool, &["-n"], "").ok();
        match output.filter(|output| output.status == 0) {
            Some(output) => reachable(&output.stdout),
            None => self.votes().map_or_else(
                |_| Vec::new(),
                |votes| votes.members.iter().map(|(id, _)| *id).collect(),
            ),
        }
    }

    /// Takes nodes out of the count that are halted or fenced. A node that returns counts again by itself. `leaving` is a node that has
    /// just been halted, although `state` still shows it as running.
    pub fn adjust_votes(&self, state: &EngineState, leaving: Option<&str>) -> Result<(), EngineError> {
        let mut last = None;
        for _ in 0..MAX_CHANGES {
            let Some(change) = self.votes()?.next_change(state, leaving) else {
                break;
            };
            // A change that has had no effect is left to the next call.
            if last == Some(change) {
                break;
            }
            last = Some(change);

            match change {
                VoteChange::Expected(votes) => self.expect_votes(votes)?,
                VoteChange::Node { id, votes } => {
                    let id = id.to_string();
                    let votes = votes.to_string();
                    let args = ["-v", &votes, "-n", &id];
                    self.tool(EngineTool::CorosyncQuorumtool, &args, "")?;
                }
            }
        }
        Ok(())
    }

    /// Lets this node have a quorum before it has seen all members. Corosync reads its settings again for that, which restores the
    /// votes of its file.
    pub fn stop_waiting_for_all(&self) -> Result<(), EngineError> {
        self.end_forced_quorum();
        self.tool(EngineTool::CorosyncCmapctl, &CANCEL_WAIT, "").map(drop)
    }

    /// Undoes [`Engine::force_quorum`]. Without that, the key does not exist, and the tool fails.
    pub fn end_forced_quorum(&self) {
        let _ = self.tool(EngineTool::CorosyncCmapctl, &["-d", EXPECTED_VOTES], "");
    }

    /// Gives the present members a quorum, however few they are. Corosync waits for all nodes again whenever it has no quorum, and
    /// the end of that wait discards what corosync-quorumtool(8) has set. So the setting itself is changed, until the next reload.
    pub fn force_quorum(&self) -> Result<(), EngineError> {
        let votes = self.votes()?;
        if !votes.quorate {
            // With a quorum server, expect at least three votes: with fewer, Corosync refuses the server until it is restarted. A single
            // node still has a quorum, because it has two votes then.
            let expected = votes.total.max(if votes.has_server { 3 } else { 1 }).to_string();
            self.tool(
                EngineTool::CorosyncCmapctl,
                &["-s", EXPECTED_VOTES, "u32", &expected],
                "",
            )?;
            self.tool(EngineTool::CorosyncCmapctl, &CANCEL_WAIT, "")?;
        }
        Ok(())
    }

    /// Sets how many votes the whole cluster has.
    fn expect_votes(&self, votes: u32) -> Result<(), EngineError> {
        let args = ["-e", &votes.to_string()];
        self.tool(EngineTool::CorosyncQuorumtool, &args, "").map(drop)
    }

    /// Makes Corosync reload its configuration on all members. This restores the votes of the file; a cluster that runs with fewer nodes
    /// must not halt its packages because of that.
    pub fn reload_corosync(&self) -> Result<(), EngineError> {
        let before = self.votes().ok().filter(|votes| votes.quorate);
        let configured = self.state().map_or(0, |state| state.nodes.len());
        // With at most half of the nodes, the reload ends the quorum. So Pacemaker is told to leave the packages alone (`freeze`) until
        // the quorum has been forced again.
        let lacks_majority = before.is_some_and(|votes| !votes.two_node && votes.members.len() * 2 <= configured);
        if lacks_majority {
            self.set_quorum_policy("freeze")?;
        }
        let reloaded = self.tool(EngineTool::CorosyncCfgtool, &["-R"], "").map(drop);
        if lacks_majority {
            self.force_quorum()?;
            self.set_quorum_policy("stop")?;
        }
        reloaded
    }

    /// What Pacemaker does with packages when the quorum is lost.
    fn set_quorum_policy(&self, policy: &str) -> Result<(), EngineError> {
        let args = ["--name", "no-quorum-policy", "--update", policy];
        self.tool(EngineTool::CrmAttribute, &args, "").map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::EngineNode;

    #[test]
    fn nodes_that_answer_are_known_before_they_are_members() {
        let said = "Local node ID 1, transport knet\nnodeid: 2 reachable\n   LINK: 0 udp (a->b) enabled connected mtu: 1397\n\n\
                    nodeid: 3 unreachable\n   LINK: 0 udp (a->c) enabled disconnected\n";
        assert_eq!(reachable(said), [2]);
    }

    const SAID: &str = "Quorum information\n------------------\nDate:             Mon Dec 21 18:20:21 2026\nNodes:            2\n\
        Node ID:          1\nQuorate:          Yes\n\nVotequorum information\n----------------------\nExpected votes:   7\n\
        Highest expected: 7\nTotal votes:      5\nQuorum:           4  \nFlags:            Quorate WaitForAll Qdevice \n\n\
        Membership information\n----------------------\n    Nodeid      Votes    Qdevice Name\n\
        \x20        1          2    A,V,NMW n1 (local)\n         2          2    A,V,NMW n2\n         0          1            Qdevice\n";

    #[test]
    fn answer_of_quorumtool_is_read() {
        let votes = Votes::parse(SAID).unwrap();
        assert_eq!((votes.expected, votes.total, votes.quorum), (7, 5, 4));
        assert_eq!(votes.members, [(1, 2), (2, 2)]);
        assert!(votes.quorate && Votes::parse("Cannot initialize CMAP service").is_none());
    }

    /// What votequorum makes of its members: a quorum never falls by itself.
    struct Cluster {
        votes: Votes,
        device: u32,
        state: EngineState,
    }

    impl Cluster {
        fn new(nodes: u32, unit: u32, device: u32) -> Cluster {
            let node = |id| EngineNode {
                id,
                name: format!("n{id}"),
                online: true,
                ..EngineNode::default()
            };
            let mut cluster = Cluster {
                votes: Votes {
                    quorate: true,
                    has_server: device > 0,
                    expected: nodes * unit + device,
                    members: (1..=nodes).map(|id| (id, unit)).collect(),
                    ..Votes::default()
                },
                device,
                state: EngineState {
                    nodes: (1..=nodes).map(node).collect(),
                    ..EngineState::default()
                },
            };
            cluster.count(false);
            cluster
        }

        fn count(&mut self, may_fall: bool) {
            let votes = &mut self.votes;
            votes.total = votes.members.iter().map(|(_, votes)| votes).sum::<u32>() + self.device;
            votes.expected = votes
                .expected
                .max(votes.total - self.device + u32::from(votes.has_server));
            let quorum = votes.expected / 2 + 1;
            votes.quorum = if may_fall { quorum } else { quorum.max(votes.quorum) };
            votes.quorate = votes.total >= votes.quorum;
        }

        fn adjust(&mut self, leaving: Option<&str>) {
            for round in 0.. {
                assert!(round < MAX_CHANGES, "it does not end: {:?}", self.votes);
                match self.votes.next_change(&self.state, leaving) {
                    None => break,
                    Some(VoteChange::Expected(votes)) => self.votes.expected = votes,
                    Some(VoteChange::Node { id, votes }) => {
                        self.votes.members.iter_mut().find(|member| member.0 == id).unwrap().1 = votes;
                    }
                }
                self.count(true);
                assert!(self.votes.quorate, "Corosync refuses it: {:?}", self.votes);
            }
        }

        /// The node's Pacemaker ends; Corosync goes on.
        fn halt(&mut self, id: u32) {
            self.adjust(Some(&format!("n{id}")));
            self.state.nodes[id as usize - 1].online = false;
        }

        /// The node has no power any more; `fenced`: the cluster knows.
        fn power_off(&mut self, id: u32) {
            self.votes.members.retain(|(member, _)| *member != id);
            self.state.nodes[id as usize - 1].online = false;
            self.count(false);
        }

        fn boot(&mut self, id: u32, unit: u32) {
            self.votes.members.push((id, unit));
            self.state.nodes[id as usize - 1].online = true;
            self.count(false);
            self.adjust(None);
        }
    }

    #[test]
    fn last_node_goes_on_when_the_halted_ones_are_switched_off() {
        for nodes in 3..=16 {
            let mut cluster = Cluster::new(nodes, 1, 0);
            (2..=nodes).for_each(|id| cluster.halt(id));
            for id in 2..=nodes {
                cluster.power_off(id);
                assert!(cluster.votes.quorate, "{nodes} nodes, {id} is off: {:?}", cluster.votes);
            }
            (2..=nodes).for_each(|id| cluster.boot(id, 1));
            assert!(
                cluster.votes.members.iter().all(|(_, votes)| *votes == 1),
                "{:?}",
                cluster.votes
            );
            assert_eq!(cluster.votes.quorum, nodes / 2 + 1);
        }
    }

    #[test]
    fn node_that_lost_the_others_for_a_moment_takes_no_more_votes() {
        let mut cluster = Cluster::new(3, 1, 0);
        for node in &mut cluster.state.nodes[..2] {
            node.online = false;
            node.expected_up = true;
        }
        cluster.adjust(None);
        assert!(cluster.votes.members.iter().all(|(_, votes)| *votes == 1));
        cluster.power_off(3);
        assert!(cluster.votes.quorate, "{:?}", cluster.votes);
    }

    #[test]
    fn quorum_server_decides_only_when_half_of_the_running_nodes_are_left() {
        let mut cluster = Cluster::new(3, 2, 1);
        cluster.power_off(3);
        cluster.device = 0;
        cluster.count(false);
        assert!(cluster.votes.quorate, "two of three do not need it");
        cluster.device = 1;
        cluster.count(false);
        cluster.adjust(None);
        cluster.power_off(2);
        assert!(cluster.votes.quorate, "one of two has its vote");
        cluster.adjust(None);
        cluster.device = 0;
        cluster.count(false);
        assert!(cluster.votes.quorate, "the last one does not need it");
    }

    #[test]
    fn node_that_is_cut_off_does_not_make_itself_a_majority() {
        let mut cluster = Cluster::new(2, 2, 1);
        // The quorum server has not answered yet, and Pacemaker has not heard of the change.
        cluster.votes.total = 3;
        assert_eq!(cluster.votes.next_change(&cluster.state, None), None);
        cluster.votes.members.truncate(1);
        cluster.count(false);
        cluster.adjust(None);
        cluster.device = 0;
        cluster.count(false);
        assert!(!cluster.votes.quorate, "{:?}", cluster.votes);
    }

    #[test]
    fn vote_of_a_lost_server_does_not_count() {
        let cluster = Cluster::new(2, 2, 1);
        let votes = Votes {
            of_server: 1,
            ..cluster.votes
        };
        assert_eq!(votes.tolerated_failures(&cluster.state), 1);
        assert_eq!(votes.without_server().tolerated_failures(&cluster.state), 0);
    }

    #[test]
    fn last_node_outvotes_a_server_that_does_not_vote() {
        let mut cluster = Cluster::new(2, 2, 1);
        cluster.device = 0;
        cluster.count(false);
        cluster.halt(2);
        cluster.power_off(2);
        assert!(cluster.votes.quorate, "{:?}", cluster.votes);
    }

    #[test]
    fn rolling_reboot_gives_no_node_extra_votes() {
        let mut cluster = Cluster::new(3, 2, 1);
        // n1 is back in Corosync, and its Pacemaker is still starting.
        (cluster.state.nodes[0].online, cluster.state.nodes[0].pending) = (false, true);
        cluster.halt(2);
        assert!(!cluster.votes.is_raised(3), "{:?}", cluster.votes);
        cluster.power_off(2);
        cluster.boot(2, 2);
        cluster.power_off(3);
        assert!(cluster.votes.quorate, "{:?}", cluster.votes);
    }

    #[test]
    fn node_that_may_still_run_counts() {
        let mut cluster = Cluster::new(4, 1, 0);
        cluster.power_off(4);
        cluster.state.nodes[3].unclean = true;
        cluster.adjust(None);
        assert_eq!(cluster.votes.expected, 4);
        cluster.state.nodes[3].unclean = false;
        cluster.adjust(None);
        assert_eq!((cluster.votes.expected, cluster.votes.quorum), (3, 2));
    }
}
