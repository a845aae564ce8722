//! Deletes what a lost region has of a namespace, so that the region can have a copy of it again.
//!
//! Invariant: the cluster forgets the loss only after each shard of the region has said, with the same slots, that nothing is left.
//! Not here: deleting the records of one shard (`clinch-shard`).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use clinch_membership::Command;
use clinch_raft::kinds;
use clinch_shard::{Discard, DiscardStep};
use clinch_types::{ActorError, ShardId};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::answering::Answering;
use super::invalid;
use super::promoted::{Place, Promoted};
use crate::api::NodeBackend;
use crate::api::model::{Discarded, Paged};
use crate::replicas::copies::lost_region::Delete;

/// Time after which an answer tells how far the deletion is.
const REPORT: Duration = Duration::from_secs(5);

/// The walks over the shards, in their order.
const PARTS: [Discard; 4] = [Discard::Answers, Discard::Actors, Discard::Taken, Discard::Mark];

impl Promoted {
    fn shards_with(&self, part: Discard) -> BTreeSet<ShardId> {
        let mut shards = self.shards_of(self.from);
        // What the copy had is in its own region, and in the lost one if that has taken over before.
        if part == Discard::Taken && self.is_latest() {
            shards.extend(self.shards_of(self.home));
        }
        shards
    }

    /// The place that follows the last record of a shard.
    fn next_to_discard(&self, place: &Place) -> Option<Place> {
        let shards = self.shards_with(*PARTS.get(place.walk)?);
        let next = shards
            .range((Bound::Excluded(place.shard), Bound::Unbounded))
            .next();
        if let Some(shard) = next {
            return Some(place.at(place.walk, *shard));
        }
        self.first_to_discard(place, place.walk + 1)
    }

    /// The beginning of this walk, or of the next one that has shards.
    fn first_to_discard(&self, place: &Place, walk: usize) -> Option<Place> {
        (walk..PARTS.len()).find_map(|walk| Some(place.at(walk, *self.shards_with(PARTS[walk]).first()?)))
    }
}

impl NodeBackend {
    /// Deletes some of the old records. The answer has a cursor as long as there are more.
    pub(crate) async fn discard_some(
        &self,
        namespace: &str,
        from: &str,
        cursor: Option<&str>,
    ) -> Result<Value, ActorError> {
        let over = self.promoted_copy(namespace, from)?;
        let answering = Answering::ask(&self.control, &over.state).await;
        if let Some(problem) = answering.problem_of(over.home) {
            return Err(invalid(format!(
                "the old data of {namespace} in region {from} are kept: {problem}, where the namespace lives now. They may be all that is \
                 left of it. Start those nodes first"
            )));
        }
        let Some(first) = over.first_to_discard(&Place::first(&over, over.from), 0) else {
            return self.end_discard(&over, from).await;
        };
        let known = cursor.map(str::parse::<Place>).transpose()?;
        // After a split, all shards are looked at again.
        let mut place = known
            .filter(|place| place.layout == first.layout)
            .unwrap_or(first);
        let begun = Instant::now();
        while begun.elapsed() < REPORT {
            let part = *PARTS
                .get(place.walk)
                .filter(|part| over.shards_with(**part).contains(&place.shard))
                .ok_or_else(|| invalid(format!("\"{place}\" is not a cursor of this request")))?;
            let request = Delete {
                shard: place.shard,
                slots: over.slots_of(place.shard),
                step: DiscardStep {
                    namespace: namespace.to_owned(),
                    part,
                    after: std::mem::take(&mut place.after),
                    is_done: false,
                },
            };
            let step: DiscardStep = self
                .ask_owner(&over, (place.shard, kinds::DISCARD), &request)
                .await?;
            let next = match step.is_done {
                true => over.next_to_discard(&place),
                false => Some(Place {
                    after: step.after,
                    ..place
                }),
            };
            let Some(next) = next else {
                let is_same = self.promoted_copy(namespace, from)?.layout() == place.layout;
                if !is_same {
                    break;
                }
                return self.end_discard(&over, from).await;
            };
            place = next;
        }
        Ok(json!(Paged {
            page: Discarded {
                namespace: namespace.to_owned(),
                region: from.to_owned(),
                given_up: None
            },
            cursor: Some(place.to_string())
        }))
    }

    /// Lets the cluster forget the loss, when nothing is left.
    async fn end_discard(&self, over: &Promoted, from: &str) -> Result<Value, ActorError> {
        self.record(Command::ForgetLost(over.namespace.clone(), over.from))
            .await?;
        let page = Discarded {
            namespace: over.namespace.clone(),
            region: from.to_owned(),
            given_up: Some(over.state.is_given_up(over.from)),
        };
        Ok(json!(Paged { page, cursor: None }))
    }
}
