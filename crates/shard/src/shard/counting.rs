//! Which calls of a shard count for the overview, and the report of the shard.
//!
//! A call is marked when its actor is found, and counted when its answer leaves. So its latency includes the commit.
//! Not here: the counters (`crate::overview`).

use std::collections::BTreeMap;

use clinch_actor::Turn;
use clinch_types::{ActorId, CallError, CallOp, CallReply, codec, hosted};
use tokio::time::Instant;

use super::Shard;
use crate::diagnostics::running::WORKFLOW_RUNS;
use crate::overview::{CallCounts, EndedCall, Mark, ShardReport, TypeActors};
use crate::runtime::run::{Exclusive, Outcome};
use crate::store::keys::{self, ActorRecord};

/// The mark of a call to an actor with this stored name. `None` unless it is an action, a queue message or a raw request.
pub(super) fn mark(counts: &mut CallCounts, actor: ActorId, name: &str, op: &CallOp) -> Option<Mark> {
    let what = match op {
        // All other actions of a built-in actor are the cluster's own.
        CallOp::Action { name: action, .. } if name.starts_with(hosted::PREFIX) && action != hosted::CALL => {
            return None;
        }
        CallOp::Action { name: action, .. } if action == WORKFLOW_RUNS => return None,
        CallOp::Action { .. } => "action",
        CallOp::Push { .. } => "queue message",
        CallOp::Http(_) => "raw request",
        _ => return None,
    };
    let place = counts.place_of(name);
    Some(Mark { actor, what, place })
}

impl Shard {
    /// As [`mark`], for an actor that could not be woken.
    pub(super) fn mark_of_stored(&mut self, id: ActorId, op: &CallOp) -> Option<Mark> {
        let record: ActorRecord = codec::decode(&self.commit.get(&keys::record(id)).ok()??).ok()?;
        mark(&mut self.counts, id, &record.name, op)
    }

    /// Counts a marked call whose answer leaves.
    pub(super) fn count(&mut self, mark: Mark, arrived: Instant, result: &Result<CallReply, CallError>) {
        let deadlock;
        let error = match result {
            Ok(_) => None,
            Err(CallError::Failed(error)) => Some(error),
            Err(error @ CallError::Deadlock { .. }) => {
                deadlock = error.clone().into_actor_error();
                Some(&deadlock)
            }
            // The router tries again. If it gives up, the gateway's node counts the call.
            Err(_) => return,
        };
        let now = self.clock.latest();
        let call = EndedCall {
            actor: mark.actor,
            what: mark.what,
            took: now - arrived,
            error,
        };
        self.counts.record(mark.place, call, now);
    }

    /// Lists a turn without a caller among the failures, if it has failed. Its message may have an internal cause, and is left out.
    pub(super) fn note_unasked(&mut self, turn: &Turn, outcome: &Outcome<Exclusive>) {
        let (group, code) = match outcome {
            Outcome::Done((_, Ok(_))) => return,
            Outcome::Done((_, Err(error))) | Outcome::Refused(error) => (error.group(), error.code()),
            Outcome::Panicked(_) => ("turn", "panicked"),
            Outcome::TimedOut => ("turn", "timed_out"),
        };
        let place = self.counts.place_of(&turn.actor.name);
        let error = [
            group,
            code,
            "A schedule or a hook has failed. The log of the owner has the cause.",
        ];
        self.counts
            .note_failure(place, (turn.actor.id, turn.what), error, (1, self.clock.now()));
    }

    /// Answers that have waited for a round of the quorum are about to leave. Their latency includes that round.
    pub fn note_confirmed(&mut self) {
        self.clock.read_for_answers();
    }

    /// The calls since they were last taken from here.
    pub fn call_counts(&mut self) -> &mut CallCounts {
        &mut self.counts
    }

    /// The load and the actors of the shard. The first request begins to count the stored actors.
    pub fn report(&mut self) -> ShardReport {
        self.commit.count_actors(true);
        let (census, serving) = (self.commit.census(), self.serving());
        let mut types = BTreeMap::<&str, TypeActors>::new();
        for (namespace, name, count) in census.counts() {
            // A region that was lost still has the records of actors that another one serves.
            if hosted::is_built_in(name) || serving.not_served(namespace).is_some() {
                continue;
            }
            let actors = types.entry(name).or_insert_with(|| TypeActors {
                name: name.to_owned(),
                namespace: namespace.to_owned(),
                all: 0,
                awake: self.actors.awake_of(name),
            });
            actors.all += count;
        }
        ShardReport {
            id: self.context.id,
            epoch: self.epoch,
            actors: types.into_values().collect(),
            is_counted: census.is_complete(),
            load: self.counts.load(Instant::now()),
        }
    }
}
