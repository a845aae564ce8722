//! Decides which send leaves next, so that no sender and no target takes all places of a shard.
//!
//! A sender or a target gets a further place only while it has fewer than are free. So one alone gets half of them, two get a third
//! each, and so on.
//! Invariant: a party with waiting queues has a send in flight, or is among `woken`.

use std::collections::{BTreeMap, VecDeque};

use clinch_types::ActorId;

use super::outbox::QueueId;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Sender(ActorId),
    Target(u128),
}

fn parties((sender, target): QueueId) -> [Party; 2] {
    [Party::Sender(sender), Party::Target(target)]
}

/// The queues with a send that may leave.
#[derive(Default)]
pub(super) struct Ready {
    fresh: VecDeque<QueueId>,
    /// Queues that wait because this party has too many sends in flight.
    waiting: BTreeMap<Party, VecDeque<QueueId>>,
    /// Parties with waiting queues, of which a send has ended.
    woken: VecDeque<Party>,
    in_flight: BTreeMap<Party, usize>,
    all_in_flight: usize,
}

impl Ready {
    pub(super) fn push(&mut self, queue: QueueId) {
        self.fresh.push_back(queue);
    }

    /// The next queue, if so many sends may be in flight.
    pub(super) fn pop(&mut self, places: usize) -> Option<QueueId> {
        let free = places.checked_sub(self.all_in_flight).filter(|free| *free > 0)?;
        let has_enough = |party: &Party| self.in_flight.get(party).is_some_and(|count| *count >= free);
        loop {
            let (queue, is_fresh) = match self.fresh.pop_front() {
                Some(queue) => (queue, true),
                None => {
                    let party = self.woken.pop_front()?;
                    let Some(waiting) = self.waiting.get_mut(&party).filter(|_| !has_enough(&party)) else {
                        continue;
                    };
                    let queue = waiting.pop_front()?;
                    match waiting.is_empty() {
                        true => drop(self.waiting.remove(&party)),
                        false => self.woken.push_back(party),
                    }
                    (queue, false)
                }
            };
            match parties(queue)
                .into_iter()
                .find(|party| has_enough(party) || is_fresh && self.waiting.contains_key(party))
            {
                Some(party) => self.waiting.entry(party).or_default().push_back(queue),
                None => return Some(queue),
            }
        }
    }

    pub(super) fn launched(&mut self, queue: QueueId) {
        self.all_in_flight += 1;
        for party in parties(queue) {
            *self.in_flight.entry(party).or_default() += 1;
        }
    }

    pub(super) fn ended(&mut self, queue: QueueId) {
        self.all_in_flight -= 1;
        for party in parties(queue) {
            match self.in_flight.get_mut(&party) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.in_flight.remove(&party)),
            }
            if self.waiting.contains_key(&party) && !self.woken.contains(&party) {
                self.woken.push_back(party);
            }
        }
    }
}
