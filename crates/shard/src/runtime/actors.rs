//! The awake actors of a shard, by id and by key, and those that wait for something.
//!
//! Invariant: an actor that was created or woken under a key is found by it, until it leaves memory.
//! Not here: how actors wake, sleep and end (`shard::life`).

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{ActorId, CallError, ShardId};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::Activation;
use crate::durable::queues::QueueCounts;
use crate::seeded_map::SeededMap;
use crate::store::commit::Commit;
use crate::store::keys::KeyHash;
use crate::store::states::Patched;

/// Seconds for which an idle actor keeps its sealed state in memory.
const SEALED_KEPT: u32 = 10;

/// The awake actors of a shard in one epoch.
#[derive(Default)]
pub(crate) struct Actors {
    /// Nodes draw the ids at random, so no client can choose keys that collide, and a fast hash is safe. The values are boxed
    /// because a map that has just grown is half empty.
    awake: FxHashMap<ActorId, Box<Activation>>,
    by_key: SeededMap<KeyHash, ActorId>,
    /// Namespaces and types of actors. Each text is in memory once.
    names: HashMap<String, Arc<str>>,
    /// The number of awake actors of each type.
    awake_by_name: BTreeMap<Arc<str>, u64>,
    /// Second of the shard's clock → actors to check for idleness then.
    idle_at: BTreeMap<u32, Vec<ActorId>>,
    /// Actors that have their sealed state in memory, each with the second at which to check whether they still need it.
    sealed_until: VecDeque<(u32, ActorId)>,
    /// Actors whose next turn waits for room in the batch being filled.
    stalled: VecDeque<ActorId>,
    /// Actors that asked for sleep and have nothing left to do.
    want_sleep: Vec<ActorId>,
    /// The last actor that could not be created or woken, and the error.
    start_error: Option<(ActorId, CallError)>,
}

impl Actors {
    pub(crate) fn type_of_active(&self, id: ActorId) -> Option<Arc<dyn clinch_actor::ActorType>> {
        Some(self.get(&id)?.actor_type.clone())
    }

    /// Takes the state out of an activation, for an exclusive turn.
    pub(crate) fn take_state(&mut self, id: ActorId) -> Option<clinch_actor::StateArc> {
        self.get_mut(&id)?.state.take()
    }

    pub(crate) fn get(&self, id: &ActorId) -> Option<&Activation> {
        self.awake.get(id).map(|actor| &**actor)
    }

    pub(crate) fn get_mut(&mut self, id: &ActorId) -> Option<&mut Activation> {
        self.awake.get_mut(id).map(|actor| &mut **actor)
    }

    pub(crate) fn len(&self) -> usize {
        self.awake.len()
    }

    pub(crate) fn contains(&self, id: &ActorId) -> bool {
        self.awake.contains_key(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ActorId, &Activation)> {
        self.awake.iter().map(|(id, actor)| (id, &**actor))
    }

    /// Adds an actor that wakes, or is created.
    pub(crate) fn insert(&mut self, id: ActorId, actor: Activation) {
        let key = key_of(&actor);
        self.by_key.insert(key, id);
        let name = actor.meta.name.clone();
        if self.awake.insert(id, Box::new(actor)).is_none() {
            *self.awake_by_name.entry(name).or_default() += 1;
        }
    }

    /// The number of awake actors with this stored name.
    pub(crate) fn awake_of(&self, name: &str) -> u64 {
        self.awake_by_name.get(name).copied().unwrap_or(0)
    }

    /// Removes an actor from memory, and ends its background work.
    pub(crate) fn remove(&mut self, id: ActorId) -> Option<Box<Activation>> {
        let actor = self.awake.remove(&id)?;
        actor.life.end();
        if let Some(count) = self.awake_by_name.get_mut(&actor.meta.name) {
            *count -= 1;
        }
        let key = key_of(&actor);
        if self.by_key.get(&key) == Some(&id) {
            self.by_key.remove(&key);
        }
        Some(actor)
    }

    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Box<Activation>> + use<> {
        self.awake_by_name.clear();
        std::mem::take(&mut self.awake).into_values()
    }

    /// The awake actor with this key.
    pub(crate) fn with_key(&self, key: KeyHash) -> Option<ActorId> {
        self.by_key.get(&key).copied()
    }

    /// Reads the memory that a turn of these actors begins with. The loops are short, so that the processor overlaps their reads.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = ActorId>) {
        let actors: SmallVec<&Activation, 64> = ids.filter_map(|id| self.get(&id)).collect();
        for actor in &actors {
            black_box((
                actor.used,
                actor.version,
                actor.busy.is_some(),
                Arc::as_ptr(&actor.actor_type),
            ));
        }
        for actor in actors {
            let state = actor.state.as_ref().map(Arc::strong_count);
            black_box((
                Arc::strong_count(&actor.meta),
                actor.meta.id,
                Arc::strong_count(&actor.life),
                state,
            ));
        }
    }

    /// The shared copy of a namespace or type name.
    pub(crate) fn name(&mut self, text: &str) -> Arc<str> {
        match self.names.get(text) {
            Some(known) => known.clone(),
            None => {
                let shared: Arc<str> = text.into();
                self.names.insert(text.to_owned(), shared.clone());
                shared
            }
        }
    }

    /// The counts of the actor's queues. `None` if the actor is not awake, or if the store fails, which ends the ownership.
    pub(crate) fn queue_counts(&mut self, commit: &mut Commit, id: ActorId) -> Option<&mut QueueCounts> {
        let actor = self.awake.get_mut(&id)?;
        if actor.queue_counts.is_none() {
            match QueueCounts::load(commit, id) {
                Ok(queue_counts) => actor.queue_counts = Some(Box::new(queue_counts)),
                Err(error) => {
                    commit.fail(format!("the queues of actor {id} cannot be read: {error}"));
                    return None;
                }
            }
        }
        actor.queue_counts.as_deref_mut()
    }

    /// Notes that the batch being filled changes queues, schedules or connections of the actor, which its turns can read.
    pub(crate) fn changes_beside(&mut self, commit: &Commit, id: ActorId) {
        if let Some(actor) = self.awake.get_mut(&id) {
            actor.beside_seq = commit.filling();
        }
    }

    /// Checks the actor for idleness when it has been idle for `after` since second `used`. `not_before`: earliest second.
    pub(crate) fn check_idle(&mut self, id: ActorId, used: u32, after: Duration, not_before: u32) {
        let second = idle_second(used, after).max(not_before);
        self.idle_at.entry(second).or_default().push(id);
    }

    /// Removes and returns actors to check for idleness now.
    pub(crate) fn take_idle(&mut self, now: u32) -> Option<Vec<ActorId>> {
        let entry = self.idle_at.first_entry().filter(|entry| *entry.key() <= now)?;
        Some(entry.remove())
    }

    /// Works with the patches of an actor, if it has some. If that loads its sealed state, [`Actors::forget_sealed`] frees it again.
    pub(crate) fn with_patched<T>(&mut self, id: ActorId, work: impl FnOnce(&mut Patched) -> T) -> Option<T> {
        let actor = self.awake.get_mut(&id)?;
        let patched = actor.patched.as_deref_mut()?;
        let had_sealed = patched.has_sealed();
        let result = work(patched);
        if !had_sealed && patched.has_sealed() {
            self.sealed_until.push_back((actor.used + SEALED_KEPT, id));
        }
        Some(result)
    }

    /// Frees the sealed states of actors that have been idle for a while.
    pub(crate) fn forget_sealed(&mut self, now: u32) {
        while let Some((_, id)) = self.sealed_until.pop_front_if(|(until, _)| *until <= now) {
            let Some(actor) = self.awake.get_mut(&id) else {
                continue;
            };
            match &mut actor.patched {
                Some(_) if actor.used + SEALED_KEPT > now => {
                    self.sealed_until.push_back((now + SEALED_KEPT, id))
                }
                Some(patched) => patched.forget_sealed(),
                None => {}
            }
        }
    }

    /// The next turn of the actor waits for room in the batch being filled.
    pub(crate) fn stall(&mut self, id: ActorId) {
        if !self.stalled.contains(&id) {
            self.stalled.push_back(id);
        }
    }

    pub(crate) fn next_stalled(&mut self) -> Option<ActorId> {
        self.stalled.pop_front()
    }

    pub(crate) fn wants_sleep(&mut self, id: ActorId) {
        self.want_sleep.push(id);
    }

    pub(crate) fn take_sleepy(&mut self) -> Vec<ActorId> {
        std::mem::take(&mut self.want_sleep)
    }

    /// Creating or waking the actor has failed.
    pub(crate) fn start_failed(&mut self, id: ActorId, error: CallError) {
        self.start_error = Some((id, error));
    }

    /// Removes and returns the error with which the actor could not be created or woken just now.
    pub(crate) fn take_start_error(&mut self, id: ActorId) -> Option<CallError> {
        let (_, error) = self.start_error.take_if(|(failed, _)| *failed == id)?;
        Some(error)
    }

    /// Why the actor is not awake, for a call that waits for it.
    pub(crate) fn why_not_awake(&self, shard: ShardId, id: ActorId) -> CallError {
        match &self.start_error {
            Some((failed, error)) if *failed == id => error.clone(),
            _ => CallError::Unavailable {
                shard,
                reason: format!("actor {id} is not awake"),
            },
        }
    }
}

fn key_of(actor: &Activation) -> KeyHash {
    KeyHash::of(&actor.meta.namespace, &actor.meta.name, &actor.meta.key)
}

/// The second in which an actor that was last used at `used` has been idle for `after`. Rounded up, so never too early.
pub(crate) fn idle_second(used: u32, after: Duration) -> u32 {
    let whole = u32::try_from(after.as_secs()).unwrap_or(u32::MAX / 2);
    used.saturating_add(whole).saturating_add(1)
}
