//! The limit of the sends of an actor that have not arrived.
//!
//! A call that would exceed it is refused: its caller can try again. A send, a schedule or background work has no such caller, and a turn
//! that has run may have called other actors. So such a turn commits above the limit, and the next one of the same action waits *before*
//! it runs.
//! Invariant: actors that wait for each other make progress. A refusal names the actors that its actor waits for. So each learns whether it
//! is part of a cycle, and admits the work of that cycle.
//! Not here: delivering the sends (`outbox`).

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use clinch_actor::{ActorMeta, Error, Origin, Turn};
use clinch_types::limits::OUTBOX_MAX;
use clinch_types::{ActorId, SessionId, code, group};
use serde::Deserialize;
use tokio::time::Instant;

use super::stored::{queue_by_id, queue_by_key, session_of};

/// Sends of an actor at which a cycle stops too. It multiplies its sends, and would fill the disk.
const CYCLE_MAX: usize = 100 * OUTBOX_MAX;
/// Sends of an actor at which those that wait for an unreachable region count like all others.
const EXEMPT_MAX: usize = 10 * OUTBOX_MAX;
/// Actors that a refusal names. An actor that waits for so many counts as part of a cycle.
const AWAITED_MAX: usize = 64;
/// How long a refusal counts: twice the longest pause between two attempts.
const AWAITED_FOR: Duration = Duration::from_secs(10);

/// The metadata of a refusal.
#[derive(Deserialize)]
struct Refusal {
    waits_for: Vec<ActorId>,
}

#[derive(Default)]
struct Backlog {
    count: usize,
    /// The actions that have taken it above the limit. Other actions go on.
    exceeded_by: Vec<&'static str>,
    /// The full actors that its sends wait for, directly or through others, and when that was last heard.
    awaited: BTreeMap<ActorId, Instant>,
}

impl Backlog {
    fn awaited(&self) -> impl Iterator<Item = ActorId> {
        let recent = self
            .awaited
            .iter()
            .filter(|(_, heard)| heard.elapsed() < AWAITED_FOR);
        recent.map(|(id, _)| *id)
    }

    /// Whether the actor waits for this work itself. `session` is that of a send.
    fn is_cycle(&self, actor: &ActorMeta, session: Option<SessionId>) -> bool {
        let queues = [
            queue_by_id(actor.id),
            queue_by_key(&actor.namespace, &actor.name, &actor.key),
        ];
        let is_from = |source| {
            queues
                .iter()
                .any(|queue| Some(session_of(source, *queue)) == session)
        };
        self.awaited().count() >= AWAITED_MAX
            || match session {
                Some(_) => self.awaited().chain([actor.id]).any(is_from),
                None => self.awaited().any(|id| id == actor.id),
            }
    }
}

/// The actors of a shard with sends that have not arrived.
#[derive(Default)]
pub(crate) struct Backlogs(HashMap<ActorId, Backlog>);

impl Backlogs {
    /// Whether the actor has sends that have not arrived.
    pub(super) fn has(&self, id: ActorId) -> bool {
        self.0.contains_key(&id)
    }

    pub(super) fn add(&mut self, id: ActorId, sends: usize) {
        self.0.entry(id).or_default().count += sends;
    }

    pub(super) fn remove(&mut self, id: ActorId, sends: usize) {
        match self.0.get_mut(&id) {
            Some(backlog) if backlog.count > sends => backlog.count -= sends,
            _ => drop(self.0.remove(&id)),
        }
    }

    /// Whether a turn that has run may commit with so many sends. `exempt` counts the earlier ones that do not limit it.
    pub(super) fn check(
        &mut self,
        turn: &Turn,
        sends: usize,
        exempt: impl FnOnce() -> usize,
    ) -> Result<(), Error> {
        if sends == 0 {
            return Ok(());
        }
        let (id, backlog) = (turn.actor.id, self.0.get_mut(&turn.actor.id));
        let have = backlog.as_ref().map_or(0, |backlog| backlog.count);
        if have + sends <= OUTBOX_MAX || have < EXEMPT_MAX && have + sends <= OUTBOX_MAX + exempt() {
            return Ok(());
        }
        let has_caller = matches!(turn.origin, Origin::Call | Origin::Create) && !turn.is_sent();
        if !has_caller && sends > OUTBOX_MAX {
            let message = format!(
                "one turn has {sends} sends, at most {OUTBOX_MAX} are allowed: spread them over several turns"
            );
            return Err(Error::new(group::ACTOR, "turn_too_large", message));
        }
        // Hooks cannot wait before they run, so they need a limit here.
        let Some(backlog) = backlog.filter(|_| !has_caller && have < 2 * CYCLE_MAX) else {
            let message = format!(
                "{have} sends of actor {id} have not arrived yet and it adds {sends}, at most {OUTBOX_MAX} are allowed"
            );
            return Err(Error::new(group::ACTOR, code::OUTBOX_FULL, message));
        };
        if !backlog.exceeded_by.contains(&turn.what) {
            backlog.exceeded_by.push(turn.what);
        }
        Ok(())
    }

    /// Why accepted work with this name must wait before it runs. `session` is that of a send.
    pub(crate) fn delay(&self, actor: &ActorMeta, what: &str, session: Option<SessionId>) -> Option<Error> {
        let (id, backlog) = (actor.id, self.0.get(&actor.id)?);
        let count = backlog.count;
        let is_full = count > OUTBOX_MAX && backlog.exceeded_by.contains(&what);
        if !is_full || count < CYCLE_MAX && backlog.is_cycle(actor, session) {
            return None;
        }
        let message = format!(
            "{count} sends of actor {id} have not arrived yet; `{what}` waits until they are at most {OUTBOX_MAX}"
        );
        Some(self.with_awaited(id, Error::new(group::ACTOR, code::OUTBOX_FULL, message)))
    }

    /// Adds to the refusal of a send which actors it waits for.
    pub(crate) fn with_awaited(&self, id: ActorId, refusal: Error) -> Error {
        let others = self.0.get(&id).into_iter().flat_map(Backlog::awaited);
        refusal.with("waits_for", [id].into_iter().chain(others).collect::<Vec<_>>())
    }

    /// A send of this actor was refused.
    pub(super) fn refused(&mut self, id: ActorId, error: &Error) {
        let (Some(backlog), Some(Refusal { waits_for })) = (self.0.get_mut(&id), error.metadata()) else {
            return;
        };
        backlog.awaited.retain(|_, heard| heard.elapsed() < AWAITED_FOR);
        for other in waits_for {
            if backlog.awaited.len() < AWAITED_MAX || backlog.awaited.contains_key(&other) {
                backlog.awaited.insert(other, Instant::now());
            }
        }
    }
}
