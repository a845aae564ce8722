//! Finds the actors with the most calls of the last seconds, in constant time for each call and in fixed memory.
//!
//! The id of an actor chooses one of 256 places. The actors of a place hold a majority vote, so an actor with most calls of its
//! place keeps it. Its calls are counted from then on.
//! Invariant: the rate of an actor is never too high.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::ActorId;
use tokio::time::Instant;

/// A rate is taken over the present window and the one before it.
const WINDOW: Duration = Duration::from_secs(5);
/// Actors in a report.
const REPORTED: usize = 10;

/// The calls of the last five to ten seconds.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub struct Load {
    /// Calls a second, of all actors.
    pub rate: f64,
    /// The actors with the most calls, the first with most.
    pub hottest: Vec<HotActor>,
}

/// An actor with many calls.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct HotActor {
    /// Its id.
    pub id: ActorId,
    /// Its calls a second.
    pub rate: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Place {
    actor: ActorId,
    votes: u32,
    calls: u32,
}

#[derive(Debug)]
struct Window {
    began: Instant,
    calls: u64,
    places: Box<[Place; 256]>,
}

impl Window {
    fn new(began: Instant) -> Self {
        Self {
            began,
            calls: 0,
            places: Box::new([Place::default(); 256]),
        }
    }

    fn begin_again(&mut self, began: Instant) {
        (self.began, self.calls) = (began, 0);
        self.places.fill(Place::default());
    }
}

#[derive(Debug)]
pub(super) struct Hot {
    earlier: Window,
    present: Window,
    ends: Instant,
    /// Which of the last eight bytes of an id chooses its place. It changes, so that two hot actors do not share a place for long.
    byte: usize,
}

impl Hot {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            earlier: Window::new(now),
            present: Window::new(now),
            ends: now + WINDOW,
            byte: 0,
        }
    }

    pub(super) fn record(&mut self, actor: ActorId, now: Instant) {
        self.add(actor, 1, now);
    }

    /// Counts as so many calls.
    pub(super) fn add(&mut self, actor: ActorId, calls: u32, now: Instant) {
        self.roll(now);
        self.present.calls += u64::from(calls);
        let place = &mut self.present.places[usize::from(actor.as_bytes()[8 + self.byte])];
        if place.actor == actor {
            place.votes = place.votes.saturating_add(calls);
            place.calls = place.calls.saturating_add(calls);
        } else if place.votes >= calls {
            place.votes -= calls;
        } else {
            *place = Place {
                actor,
                votes: calls - place.votes,
                calls,
            };
        }
    }

    fn roll(&mut self, now: Instant) {
        if now < self.ends {
            return;
        }
        std::mem::swap(&mut self.earlier, &mut self.present);
        if now >= self.ends + WINDOW {
            self.earlier.begin_again(now - WINDOW);
        }
        self.present.begin_again(now);
        (self.ends, self.byte) = (now + WINDOW, (self.byte + 1) % 8);
    }

    pub(super) fn load(&mut self, now: Instant) -> Load {
        self.roll(now);
        let seconds = (now - self.earlier.began).as_secs_f64().max(1.0);
        let mut calls = BTreeMap::<ActorId, u64>::new();
        let places = self.earlier.places.iter().chain(self.present.places.iter());
        for place in places.filter(|place| place.actor != ActorId::default()) {
            *calls.entry(place.actor).or_default() += u64::from(place.calls);
        }
        let mut calls = Vec::from_iter(calls);
        calls.sort_by_key(|(_, calls)| std::cmp::Reverse(*calls));
        let hottest = calls.into_iter().take(REPORTED).map(|(id, calls)| HotActor {
            id,
            rate: calls as f64 / seconds,
        });
        Load {
            rate: (self.earlier.calls + self.present.calls) as f64 / seconds,
            hottest: hottest.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::{RegionId, Slot, hash_128};

    use super::*;

    fn actor(number: u32) -> ActorId {
        ActorId::new(RegionId(0), Slot(0), hash_128(&[&number.to_be_bytes()]))
    }

    #[test]
    fn a_hot_actor_is_found_among_many_and_forgotten_when_its_calls_end() {
        let began = Instant::now();
        let mut hot = Hot::new(began);
        // For 12 s, 10,000 calls a second. One in 50 goes to the same actor.
        for call in 0..120_000 {
            let number = if call % 50 == 0 { 0 } else { call };
            hot.record(actor(number), began + Duration::from_micros(100) * call);
        }
        let load = hot.load(began + Duration::from_secs(12));
        assert!((9_990.0..10_010.0).contains(&load.rate), "{load:?}");
        assert_eq!(load.hottest[0].id, actor(0));
        assert!((190.0..=201.0).contains(&load.hottest[0].rate), "{load:?}");
        assert_eq!(hot.load(began + Duration::from_secs(30)), Load::default());
    }
}
