//! The idempotency keys with which a turn starts workflows by a call or a send.
//!
//! Invariant: an action or step that runs again repeats its keys, also if an earlier release has run it first. Two starts of one attempt
//! never share a key, in whichever of its updates they are.

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_types::{RequestId, Target, codec, hash_128};
use parking_lot::Mutex;

use crate::cbor::with_sorted_maps;
use crate::{Turn, derived_request};

/// The `seq` of a cause that stands for the idempotency key of its call. Other causes have 1.
pub(crate) const OF_KEYED_START: u64 = 2;

/// How often one attempt and its updates have started the same work, by its hash.
#[derive(Default)]
pub(super) struct AttemptCounts {
    counts: Option<Arc<Mutex<BTreeMap<u128, u64>>>>,
    /// In an update: the numbers that it has taken.
    taken: Option<Vec<(u128, u64)>>,
}

impl AttemptCounts {
    pub(super) fn for_update(&mut self) -> Self {
        Self {
            counts: Some(self.counts.get_or_insert_default().clone()),
            taken: Some(Vec::new()),
        }
    }

    pub(super) fn is_of_parent(&self) -> bool {
        self.taken.is_some()
    }

    fn raise(&mut self, work: u128) -> u64 {
        let mut counts = self.counts.get_or_insert_default().lock();
        let count = counts.entry(work).or_default();
        *count += 1;
        if let Some(taken) = &mut self.taken {
            taken.push((work, *count));
        }
        *count
    }

    fn roll_back(&mut self) {
        let (Some(counts), Some(taken)) = (&self.counts, &mut self.taken) else {
            return;
        };
        for (work, number) in taken.drain(..).rev() {
            if let Some(count) = counts.lock().get_mut(&work).filter(|count| **count == number) {
                *count -= 1;
            }
        }
    }
}

impl Turn {
    /// Other work is never repeated under its request id, and may run for months.
    pub(super) fn may_run_again(&self) -> bool {
        self.request != RequestId::default() || self.fire.is_some() || self.own_cause().is_some()
    }

    /// Counts one more call with this hash, and returns its number.
    pub(crate) fn count_start(&self, start: u128) -> u64 {
        match self.may_run_again() {
            true => self.causes(|causes| causes.attempt.raise(start)),
            false => self.host.random_u128() as u64,
        }
    }

    /// For an update that has failed, and may succeed in the next attempt.
    pub(super) fn uncount_starts(&self) {
        self.causes(|causes| causes.attempt.roll_back());
    }

    pub(super) fn numbered_key(&self, start: u128) -> String {
        format!("{}-{start:x}-{}", self.request_id(), self.count_start(start))
    }

    /// The key of a start, and the cause of its run if the key has the id of this actor. One that `is_sent` takes effect only with this turn.
    pub(crate) fn key_of_start(
        &self,
        target: &Target,
        workflow: &str,
        arguments: &[u8],
        is_sent: bool,
    ) -> Option<(String, Option<RequestId>)> {
        let hash = |target: &Target, arguments: &[u8]| {
            Some(hash_128(&[
                &codec::encode(target).ok()?,
                workflow.as_bytes(),
                arguments,
            ]))
        };
        let start = hash(&self.target_in_key(target), &self.value_in_key(arguments))?;
        let key = self.numbered_key(start);
        let stable = hash(&self.stable_target(target), &with_sorted_maps(arguments))?;
        if is_sent && let Some(cause) = self.cause_of_start_for_message(stable) {
            return Some((format!("{cause:x}"), None));
        }
        if stable != start && is_sent && self.commits_once() {
            return Some((self.numbered_key(stable), None));
        }
        let has_own_id = stable != start && *target == Target::Id(self.actor.id);
        let cause = (has_own_id && self.own_cause().is_some()).then(|| RequestId {
            seq: OF_KEYED_START,
            ..derived_request(&[self.numbered_key(stable).as_bytes()])
        });
        Some((key, cause))
    }
}
