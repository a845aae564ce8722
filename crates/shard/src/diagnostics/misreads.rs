//! What the running code cannot read of the stored actors of a shard: states, fields of states, and schedules.
//!
//! Invariant: the number of entries is limited. An entry outlasts the sleep of its actor, but not the ownership.
//! Not here: finding all of them before a release (`clinch actors check`).

use std::collections::{BTreeMap, VecDeque};

use clinch_actor::{ActorMeta, ScheduleId, UnknownFields};
use clinch_types::{ActorId, ActorWarning, Key, WallMs};

/// Misreads that a shard remembers. If there are more, the oldest is forgotten.
const ENTRIES_MAX: usize = 1024;
/// Characters that are kept of a cause. It may quote a stored value.
const CAUSE_MAX: usize = 400;

/// What was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Misread {
    State,
    Fields,
    /// A schedule, with its time.
    Schedule(ScheduleId, WallMs),
}

#[derive(Debug)]
struct Entry {
    namespace: String,
    name: String,
    key: Key,
    warning: ActorWarning,
}

/// The misreads in one shard.
#[derive(Debug, Default)]
pub(crate) struct Misreads {
    entries: BTreeMap<(ActorId, Misread), Entry>,
    /// The keys of `entries`, oldest first.
    order: VecDeque<(ActorId, Misread)>,
    /// How often each type has skipped these fields.
    skips: BTreeMap<(String, String), u64>,
}

/// The beginning of a cause.
pub(crate) fn shortened(cause: &str) -> String {
    cause.chars().take(CAUSE_MAX).collect()
}

impl Misreads {
    /// An actor cannot be woken because of its state or its type.
    pub(crate) fn unreadable(
        &mut self,
        id: ActorId,
        (namespace, name, key): (&str, &str, &Key),
        cause: &str,
    ) {
        let message = format!(
            "its state cannot be read ({}). Deploy code that reads it, replace the state, or destroy the actor",
            shortened(cause)
        );
        self.note(
            (id, Misread::State),
            (namespace, name, key),
            "unreadable-state",
            message,
        );
    }

    /// Decoding the state of an actor has skipped these fields. The log gets the first such actor, the 10th, the 100th, and so on.
    pub(crate) fn skipped(&mut self, actor: &ActorMeta, unknown: &UnknownFields) {
        let fields = format!("`{}`", unknown.paths().join("`, `"));
        if self.skips.len() >= ENTRIES_MAX {
            self.skips.clear();
        }
        let times = self
            .skips
            .entry((actor.name.to_string(), fields.clone()))
            .or_default();
        *times += 1;
        let effect = match unknown.refuses_changes() {
            true => "A write that would delete one fails",
            false => "Writes keep them",
        };
        let message = format!(
            "its stored state has fields that the code does not know: {fields}. {effect}. Give a renamed field \
             `#[serde(alias = \"old\")]`, or raise `version` to remove them; `clinch actors check` lists the actors that have them"
        );
        if *times == 10u64.pow(times.ilog10()) {
            tracing::warn!(actor = %actor.id, name = %actor.name, key = %clinch_types::text::field(&actor.key.escaped()), times = *times, "an actor has woken, and {message}");
        }
        self.note(
            (actor.id, Misread::Fields),
            names_of(actor),
            "skipped-fields",
            message,
        );
    }

    /// A schedule is due and cannot fire.
    pub(crate) fn schedule_waits(
        &mut self,
        actor: &ActorMeta,
        (schedule, due): (ScheduleId, WallMs),
        cause: &str,
    ) {
        let message = format!(
            "its schedule {schedule} is due, but {}. It is kept and tried again, until code can run it or it is cancelled",
            shortened(cause)
        );
        let at = (actor.id, Misread::Schedule(schedule, due));
        self.note(at, names_of(actor), "schedule-waits", message);
    }

    fn note(
        &mut self,
        at: (ActorId, Misread),
        (namespace, name, key): (&str, &str, &Key),
        code: &str,
        message: String,
    ) {
        let entry = Entry {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            key: key.clone(),
            warning: ActorWarning {
                code: code.to_owned(),
                message,
            },
        };
        if self.entries.insert(at, entry).is_none() {
            self.order.push_back(at);
        }
        if self.order.len() > ENTRIES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.entries.remove(&oldest);
        }
    }

    /// This is read now, or is gone.
    pub(crate) fn forget(&mut self, id: ActorId, what: Misread) {
        if self.entries.remove(&(id, what)).is_some() {
            self.order.retain(|at| *at != (id, what));
        }
    }

    /// The warnings of one actor, at most one of each kind. `is_there` says whether what was not read is still stored.
    pub(crate) fn of_actor(
        &self,
        id: ActorId,
        is_there: impl Fn(ActorId, Misread) -> bool,
    ) -> Vec<ActorWarning> {
        let own = self
            .entries
            .range((id, Misread::State)..)
            .take_while(|((of, _), _)| *of == id);
        first_of_each(own, is_there)
            .map(|entry| entry.warning.clone())
            .collect()
    }

    /// As [`Misreads::of_actor`], for a type. Each warning names one actor.
    pub(crate) fn of_type(
        &self,
        (namespace, name): (&str, &str),
        is_there: impl Fn(ActorId, Misread) -> bool,
    ) -> Vec<ActorWarning> {
        let own = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.namespace == namespace && entry.name == name);
        let named = first_of_each(own, is_there).map(|entry| ActorWarning {
            code: entry.warning.code.clone(),
            message: format!(
                "the actor with the key {}: {}",
                entry.key.escaped(),
                entry.warning.message
            ),
        });
        named.collect()
    }
}

fn names_of(actor: &ActorMeta) -> (&str, &str, &Key) {
    (&actor.namespace, &actor.name, &actor.key)
}

fn first_of_each<'a>(
    entries: impl Iterator<Item = (&'a (ActorId, Misread), &'a Entry)>,
    is_there: impl Fn(ActorId, Misread) -> bool,
) -> impl Iterator<Item = &'a Entry> {
    let mut first = BTreeMap::new();
    for (&(id, what), entry) in entries {
        if !first.contains_key(&entry.warning.code) && is_there(id, what) {
            first.insert(&entry.warning.code, entry);
        }
    }
    first.into_values()
}
