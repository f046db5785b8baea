//! The order of turns in a round of services. A service that fails with its new files waits for the others that have work, and is
//! tried again after each of them. When all are stuck, the one that is most likely at fault gives up.

use std::collections::VecDeque;

use super::failure::Failure;
use super::machine::Turn;

/// `Job::id`
pub type PromiseId = (usize, usize);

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
    fn is_stuck(&self, settled: usize) -> bool {
        self.postponed.as_ref().is_some_and(|(at, _)| *at == settled)
    }

    /// The lowest gives up first. A service that does not even start is more likely at fault than one whose check fails.
    fn rank(&self) -> (bool, PromiseId) {
        (
            matches!(self.postponed, Some((_, Failure::Health(_)))),
            self.member.place,
        )
    }

    /// `None` if it has to wait for one of the others.
    fn turn(&self, others: &VecDeque<Entry>, settled: usize) -> Option<Turn> {
        let mut working = others.iter().filter(|other| other.member.has_work);
        if !self.member.has_work {
            // It is judged when no other service is down with files that may yet be reverted.
            working.all(|other| other.postponed.is_none()).then_some(Turn::Alone)
        } else if self.is_stuck(settled) {
            working
                .all(|other| other.is_stuck(settled) && other.rank() >= self.rank())
                .then_some(Turn::GiveUp)
        } else {
            Some(working.next().map_or(Turn::Alone, |_| Turn::Early))
        }
    }
}

/// `take_turn` gets the index of a member, and returns its failure if it is postponed.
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
                settled += usize::from(entry.member.has_work);
                given_up.extend((turn == Turn::GiveUp).then_some((settled, entry.index)));
                continue;
            }
        }
        queue.push_back(entry);
    }

    for (_, index) in given_up.into_iter().rev().filter(|(at, _)| *at < settled) {
        take_turn(index, Turn::Revive);
    }
}
