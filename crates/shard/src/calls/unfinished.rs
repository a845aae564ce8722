//! Requests that have had effects before their answer: through a call of another actor, or through an update.
//!
//! Invariant: such a request stores its answer, whatever it is. The sessions of its calls end only when that is committed.
//! Not here: where the answer is stored (`reruns`), the targets of the calls (`named`).

use std::collections::VecDeque;
use std::sync::Arc;

use clinch_actor::CallSession;
use clinch_types::{ActorId, RequestId};

use crate::seeded_map::SeededMap;

/// A request that has had effects, or whose action may make updates.
#[derive(Default)]
pub(super) struct Request {
    pub(super) actor: ActorId,
    pub(super) is_long: bool,
    pub(super) has_effects: bool,
    pub(super) provisional: Provisional,
    pub(super) is_answer_stored: bool,
    pub(super) sessions: Vec<Arc<CallSession>>,
}

/// The error that a retry gets if an action without `self` is interrupted after an update.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Provisional {
    /// The action may run again.
    #[default]
    Unwanted,
    /// Its first update stores it.
    Wanted,
    Stored,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Unfinished {
    requests: SeededMap<RequestId, Request>,
    /// The sessions of turns without a caller, by the batch that ends the turn.
    by_batch: VecDeque<(u64, Arc<CallSession>)>,
}

impl Unfinished {
    pub(super) fn add(&mut self, request: RequestId) -> &mut Request {
        self.requests.entry(request).or_default()
    }

    pub(super) fn get_mut(&mut self, request: RequestId) -> Option<&mut Request> {
        match self.requests.is_empty() {
            true => None,
            false => self.requests.get_mut(&request),
        }
    }

    /// Whether the request has had effects, and has stored no answer yet.
    pub(crate) fn must_store(&self, request: RequestId) -> bool {
        !self.requests.is_empty()
            && (self.requests.get(&request)).is_some_and(|found| found.has_effects && !found.is_answer_stored)
    }

    /// The answer of a request leaves.
    pub(super) fn answered(&mut self, request: RequestId) {
        if !self.requests.is_empty()
            && let Some(found) = self.requests.remove(&request)
            && found.is_answer_stored
        {
            found.sessions.iter().for_each(|session| session.end());
        }
    }

    /// A turn without a caller cannot run again once this batch is committed.
    pub(crate) fn end_with(&mut self, batch: u64, session: Arc<CallSession>) {
        self.by_batch.push_back((batch, session));
    }

    pub(crate) fn committed(&mut self, batch: u64) {
        while let Some((_, session)) = self.by_batch.pop_front_if(|(last, _)| *last <= batch) {
            session.end();
        }
    }
}
