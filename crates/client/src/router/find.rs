//! One step of a search: asks the owner of a position for a page.
//!
//! Invariant: a position names no shard, so it survives splits and changes of owner. No node keeps anything between two steps.
//! Not here: the typed interface (`crate::find`), the page itself (`clinch-shard`).

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clinch_actor::stored::{from_cbor, to_cbor};
use clinch_types::find::{Page, Query, Request, invalid};
use clinch_types::{ActorId, CallError, CallOp, RegionId, ShardId, Slot};
use serde_json::Value;
use tokio::time::Instant;

use super::Router;

/// Timeout of one step.
const STEP_MAX: Duration = Duration::from_secs(20);

/// Where a search goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FindCursor {
    region: RegionId,
    from: ActorId,
}

impl fmt::Display for FindCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.region, self.from)
    }
}

impl FromStr for FindCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let cursor = text.split_once('.').and_then(|(region, from)| {
            Some(Self {
                region: RegionId(region.parse().ok()?),
                from: from.parse().ok()?,
            })
        });
        cursor.ok_or("give the cursor of the previous page, or none")
    }
}

/// The answer of one owner.
#[derive(Debug)]
pub struct FindStep {
    /// What it has found.
    pub page: Page<Value>,
    /// The size of the answer.
    pub bytes: usize,
    /// `None` at the end of the search.
    pub next: Option<FindCursor>,
}

impl Router {
    /// Reads the page of a search at the cursor, or the first one.
    ///
    /// # Errors
    /// When the query is invalid, or the owner does not answer. Never [`CallError::Perhaps`]: a search has no effect.
    pub async fn find_step(
        &self,
        namespace: &str,
        query: &Query,
        cursor: Option<FindCursor>,
    ) -> Result<FindStep, CallError> {
        query.parse()?;
        if cursor.is_none() && self.inner.local.is_none() {
            // No answer would tell a client of a region that was added.
            let refreshed = self.refresh(Instant::now() + STEP_MAX).await;
            refreshed.map_err(|reason| CallError::Unavailable {
                shard: ShardId(0),
                reason,
            })?;
        }
        let (map, homes) = self.maps();
        let regions = homes.regions_of(namespace);
        let start_of = |region: &RegionId| FindCursor {
            region: *region,
            from: ActorId::default(),
        };
        let cursor = cursor
            .or(regions.iter().min().map(start_of))
            .filter(|cursor| regions.contains(&cursor.region));
        let FindCursor { region, from } = cursor.ok_or_else(|| {
            invalid(format!(
                "namespace {namespace:?} is not in the region of the cursor: begin the search again"
            ))
        })?;
        let shard_of = |slot| homes.shard_in(&map, region, slot);
        let shard = shard_of(from.slot()).unwrap_or_default();
        let slots = (from.slot().0..Slot::COUNT)
            .map(Slot)
            .take_while(|slot| shard_of(*slot) == Some(shard));
        let request = Request {
            query: query.clone(),
            from,
            shard,
            last: slots.last().unwrap_or(from.slot()),
        };
        let op = CallOp::Find {
            namespace: namespace.to_owned(),
            request: to_cbor(&request),
        };
        let (target, home) = (
            ActorId::new(region, from.slot(), 0),
            homes.are_several().then_some(region),
        );
        let reply = Box::pin(self.ask_owner(target, op, home, STEP_MAX))
            .await
            .map_err(|error| explained(error, shard))?;
        let unavailable = |reason| CallError::Unavailable { shard, reason };
        if !reply.meta.shard.is_in_region_of(shard) {
            return Err(unavailable(
                "another region has taken its actors over: begin the search again".to_owned(),
            ));
        }
        let (page, next): (Page<Value>, Option<ActorId>) = from_cbor(&reply.output)
            .map_err(|error| unavailable(format!("the answer cannot be decoded: {error}")))?;
        let next_region = regions
            .iter()
            .filter(|other| **other > region)
            .min()
            .map(start_of);
        Ok(FindStep {
            page,
            bytes: reply.output.len(),
            next: next.map(|from| FindCursor { region, from }).or(next_region),
        })
    }
}

fn explained(error: CallError, shard: ShardId) -> CallError {
    match error {
        CallError::Perhaps { reason } => CallError::Unavailable { shard, reason },
        // 0.1.3 has no code for this.
        CallError::Failed(error) if error.message.contains("unknown field `sql`") => {
            CallError::Failed(invalid(format!(
                "the owner of shard {shard} runs a release that cannot search with SQL: upgrade all nodes"
            )))
        }
        other => other,
    }
}
