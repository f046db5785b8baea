//! The order of turns in a round of services. A service that fails with its new files waits for the others that have work, and is
//! tried again after each of them. When all are stuck, the one that is most likely at fault gives up.
//!
//! A service has *settled* its work when a turn has ended without a postponement. The number of such services serves as a clock: a
//! postponed service is *stuck* if that number has not risen since its last try.

use std::collections::VecDeque;

use super::failure::Failure;
use super::machine::Turn;

/// The `id` of a `Job`: the number of its rule, and its index among the promises of that rule.
pub type PromiseId = (usize, usize);

/// A service that takes part in a round.
#[derive(Clone, Copy)]
pub struct Member {
    /// The place of its first rule in the policy.
    pub place: PromiseId,
    /// Before the first step of the round it had files to load, or had to be started or stopped.
    pub has_work: bool,
}

struct Entry {
    index: usize,
    member: Member,
    /// How many services had settled their work when it was postponed, and its failure.
    postponed: Option<(usize, Failure)>,
}

impl Entry {
    /// Whether it is postponed, and no other service has settled its work since.
    fn is_stuck(&self, settled: usize) -> bool {
        self.postponed
            .as_ref()
            .is_some_and(|(settled_then, _)| *settled_then == settled)
    }

    /// The lowest gives up first. A service that does not even start is more likely at fault than one whose check fails.
    fn rank(&self) -> (bool, PromiseId) {
        let has_started = matches!(self.postponed, Some((_, Failure::Health(_))));
        (has_started, self.member.place)
    }

    /// The kind of turn that this service gets now, or `None` if it has to wait for one of the `others` in the queue.
    fn turn(&self, others: &VecDeque<Entry>, settled: usize) -> Option<Turn> {
        let mut working = others.iter().filter(|other| other.member.has_work);
        if !self.member.has_work {
            // A service without work only has its health checked. That waits while another service is postponed, because this one may
            // fail merely because the other is down.
            working.all(|other| other.postponed.is_none()).then_some(Turn::Alone)
        } else if self.is_stuck(settled) {
            // Another try would fail again. It gives up if all others are stuck too, and none of them is more likely at fault.
            working
                .all(|other| other.is_stuck(settled) && other.rank() >= self.rank())
                .then_some(Turn::GiveUp)
        } else if working.next().is_some() {
            Some(Turn::Early)
        } else {
            Some(Turn::Alone)
        }
    }
}

/// Gives the members turns until none is postponed. `take_turn` gets the index of a member, and returns its failure if it is postponed.
pub fn run_round(members: &[Member], mut take_turn: impl FnMut(usize, Turn) -> Option<Failure>) {
    let entry = |(index, &member)| Entry {
        index,
        member,
        postponed: None,
    };
    let mut queue: VecDeque<Entry> = members.iter().enumerate().map(entry).collect();
    let mut settled = 0;
    let mut given_up = Vec::new();
    while let Some(mut entry) = queue.pop_front() {
        if let Some(turn) = entry.turn(&queue, settled) {
            entry.postponed = take_turn(entry.index, turn).map(|failure| (settled, failure));
            if entry.postponed.is_none() {
                if entry.member.has_work {
                    settled += 1;
                }
                if turn == Turn::GiveUp {
                    given_up.push((settled, entry.index));
                }
                continue;
            }
        }
        queue.push_back(entry);
    }

    // A service that gave up before others settled their work may have failed because of them.
    for (settled_then, index) in given_up.into_iter().rev() {
        if settled_then < settled {
            take_turn(index, Turn::Revive);
        }
    }
}
