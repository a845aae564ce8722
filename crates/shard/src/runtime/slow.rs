//! Finds the actions that hold their thread for milliseconds. Their turns leave the threads of the runtime, so they delay no other actor.
//!
//! Each slow poll adds its time to an account of its actor and action, and each fast one takes off what another thread would have cost.
//! So a turn that has only lost its processor for a moment is soon forgotten.
//! Not here: running a turn (`shard::launching`), turns that leave only to use more processors (`offload`).

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::Turn;
use clinch_types::ActorId;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A poll that takes this long is slow.
const SLOW: Duration = Duration::from_micros(600);
/// What a fast poll takes off an account.
const FAST_CREDIT: Duration = Duration::from_micros(200);
/// The account from which turns leave, and the highest one.
const LEAVES_AT: Duration = Duration::from_millis(10);
const HELD_MAX: Duration = Duration::from_millis(500);
/// The longest wait for a processor.
pub(super) const PATIENCE_MAX: Duration = Duration::from_millis(250);
/// An account without a slow poll for this time is dropped.
const KEPT: Duration = Duration::from_secs(600);
/// Actors with an account of their own for one action. Further ones share an account.
const ACTORS_MAX: usize = 4;

/// The wait after which a turn of this length is late. The turns that have the threads may be far longer than it, or never end.
pub(crate) fn patience(length: Duration) -> Duration {
    (length * 8).min(PATIENCE_MAX)
}

/// The accounts of one shard. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct SlowActions {
    accounts: Arc<Mutex<Vec<Account>>>,
    threads: Arc<Mutex<FxHashMap<ActorId, Arc<Semaphore>>>>,
}

struct Account {
    actor_type: Arc<str>,
    action: &'static str,
    /// `None` stands for all other actors. That account comes after theirs.
    actor: Option<ActorId>,
    held: Duration,
    last_slow: Instant,
    last_took: Duration,
}

impl Account {
    fn has_action_of(&self, turn: &Turn) -> bool {
        self.action == turn.what && self.actor_type == turn.actor.name
    }

    fn covers(&self, turn: &Turn) -> bool {
        self.actor.is_none_or(|actor| actor == turn.actor.id) && self.has_action_of(turn)
    }
}

impl SlowActions {
    /// Whether the turn will probably be slow.
    pub(crate) fn has(&self, turn: &Turn) -> bool {
        let accounts = self.accounts.lock();
        accounts
            .iter()
            .any(|account| account.held >= LEAVES_AT && account.covers(turn))
    }

    /// How long a turn will probably hold its thread.
    pub(crate) fn expected_length(&self, turn: &Turn) -> Duration {
        let accounts = self.accounts.lock();
        accounts
            .iter()
            .find(|account| account.covers(turn))
            .map_or(Duration::ZERO, |account| account.last_took)
    }

    /// The permits for the turns of one actor on other threads.
    pub(crate) fn threads_of(&self, actor: ActorId, most: usize) -> Arc<Semaphore> {
        let mut threads = self.threads.lock();
        if threads.len() == threads.capacity() {
            threads.retain(|_, permits| Arc::strong_count(permits) > 1);
        }
        threads
            .entry(actor)
            .or_insert_with(|| Arc::new(Semaphore::new(most)))
            .clone()
    }

    /// Notes the time of a poll.
    pub(crate) fn note(&self, turn: &Turn, took: Duration) {
        let mut accounts = self.accounts.lock();
        match accounts.iter().position(|account| account.covers(turn)) {
            None if took < SLOW => {}
            Some(at) if took < SLOW => match accounts[at].held.checked_sub(FAST_CREDIT) {
                Some(held) => accounts[at].held = held,
                None => drop(accounts.remove(at)),
            },
            Some(at) => {
                accounts[at].held = (accounts[at].held + took).min(HELD_MAX);
                (accounts[at].last_slow, accounts[at].last_took) = (Instant::now(), took);
            }
            None => {
                accounts.retain(|account| account.last_slow.elapsed() < KEPT);
                let others = accounts
                    .iter()
                    .filter(|account| account.has_action_of(turn))
                    .count();
                accounts.push(Account {
                    actor_type: turn.actor.name.clone(),
                    action: turn.what,
                    actor: (others < ACTORS_MAX).then_some(turn.actor.id),
                    held: took.min(HELD_MAX),
                    last_slow: Instant::now(),
                    last_took: took,
                });
            }
        }
    }
}
