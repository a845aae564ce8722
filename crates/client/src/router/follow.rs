//! The rounds of a feed: asks the owners of all shards at once, and waits for changes.
//!
//! Invariant: a feed has no state but its cursor, so any node can make the next page, and a page can be asked for again.
//! Not here: the cursor (`clinch_types::feed`), the step of an owner (`clinch-shard`), the typed interface (`crate::find`).

use std::ops::Range;
use std::time::Duration;

use clinch_actor::stored::{from_cbor, to_cbor};
use clinch_types::feed::{
    Answer, Cursor, FeedPage, Outcome, Pace, Part, Reply, Request, Round, Share, Subject, Task,
};
use clinch_types::find::{Found, Query, invalid};
use clinch_types::{
    ActorError, ActorId, CallError, CallOp, Homes, RegionId, RouteMap, ShardId, Slot, code, group, hash_128,
    http_status, limits,
};
use futures_util::future::try_join_all;
use serde_json::Value;
use tokio::time::Instant;

use super::Router;

/// How long a page waits for a change.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// The time between two rounds, unless one has left something to read. Changes gather meanwhile.
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout of a step. One actor may take 5 s.
const STEP_MAX: Duration = Duration::from_secs(10);
/// How long the other shards wait for one that was away in the round before.
const PROBE_MAX: Duration = Duration::from_millis(500);

type Page = FeedPage<Found<Value>>;

/// The changes of the actors that match a query. Cheap to clone.
#[derive(Clone)]
pub struct Feed {
    router: Router,
    namespace: String,
    query: Query,
    limit: u32,
}

/// The slots of each shard in these regions.
fn shards_in(map: &RouteMap, homes: &Homes, regions: &[RegionId]) -> Vec<(RegionId, Range<u16>)> {
    let mut shards = Vec::new();
    for &region in regions {
        let (shard_of, mut first) = (|slot| homes.shard_in(map, region, Slot(slot)), 0);
        for end in 1..=Slot::COUNT {
            if end == Slot::COUNT || shard_of(end) != shard_of(first) {
                shards.push((region, first..end));
                first = end;
            }
        }
    }
    shards
}

impl Feed {
    /// A feed of a namespace. The `limit` of the query is that of the changes in a page.
    pub fn new(router: Router, namespace: &str, mut query: Query) -> Result<Self, ActorError> {
        query.is_repeatable = true;
        query.parse()?;
        if query.count {
            return Err(invalid("a feed cannot count: leave `count` out".to_owned()));
        }
        Ok(Self {
            router,
            namespace: namespace.to_owned(),
            limit: query.limit.take().unwrap_or(limits::LIST_MAX),
            query,
        })
    }

    /// Asks each shard once, and waits for no change. Without a cursor, the feed begins with a walk. Cancel-safe.
    ///
    /// # Errors
    /// When the cursor is damaged or of another cluster, or an owner refuses the query. A shard that is away is named in the page.
    pub async fn round(&self, cursor: Option<&str>) -> Result<Page, CallError> {
        let cursor = cursor.map(str::parse::<Cursor>).transpose()?;
        Ok(self.ask_all(cursor).await?.0)
    }

    /// Repeats rounds until there is a change, the feed has become current or a shard is newly away, for at most 20 s or until
    /// `is_over`. Cancel-safe.
    pub async fn wait(&self, cursor: Option<&str>, is_over: impl Fn() -> bool) -> Result<Page, CallError> {
        let mut cursor = cursor.map(str::parse::<Cursor>).transpose()?;
        let pace_of = |cursor: &Option<Cursor>| cursor.as_ref().map_or(Pace::Behind, |cursor| cursor.pace);
        let (known, until) = (pace_of(&cursor), Instant::now() + WAIT_MAX);
        loop {
            if pace_of(&cursor) != Pace::Behind {
                tokio::time::sleep(PAUSE).await;
            }
            let (page, next) = self.ask_all(cursor).await?;
            let has_news = !page.changes.is_empty() || ![known, Pace::Behind].contains(&next.pace);
            if has_news || Instant::now() >= until || is_over() {
                return Ok(page);
            }
            cursor = Some(next);
        }
    }

    async fn ask_all(&self, cursor: Option<Cursor>) -> Result<(Page, Cursor), CallError> {
        let (map, homes) = self.router.maps();
        let regions = homes.regions_of(&self.namespace);
        if map.slots.is_empty() || regions.is_empty() {
            Box::pin(self.router.learn_homes(Instant::now() + STEP_MAX)).await;
            let (shard, reason) = (ShardId(0), "the cluster is not formed yet".to_owned());
            return Err(CallError::Unavailable { shard, reason });
        }
        let subject = Subject {
            source: hash_128(&[&map.cluster.0.to_be_bytes(), self.namespace.as_bytes()]) as u64,
            query: hash_128(&[&to_cbor(&self.query)]) as u64,
        };
        let is_first = cursor.is_none();
        let round = Round::begin(cursor, subject, &shards_in(&map, &homes, &regions), self.limit)?;
        let asking = Asking {
            feed: self,
            map: &map,
            homes: &homes,
            regions,
            share: round.share(),
            is_first,
        };
        let steps = Vec::from_iter(round.parts().iter().map(|part| asking.outcome(part.clone())));
        let (page, cursor) = round.end(try_join_all(steps).await?);
        if !page.unavailable.is_empty() {
            // The shard may be split, or the namespace elsewhere.
            Box::pin(self.router.learn_homes(Instant::now() + PROBE_MAX)).await;
        }
        Ok((page, cursor))
    }
}

/// What the steps of one round share.
struct Asking<'a> {
    feed: &'a Feed,
    map: &'a RouteMap,
    homes: &'a Homes,
    regions: Vec<RegionId>,
    share: Share,
    is_first: bool,
}

impl Asking<'_> {
    fn shard_for(&self, part: &Part, task: &Task) -> ShardId {
        let shard = self.homes.shard_in(self.map, part.region, part.slot_for(task));
        shard.unwrap_or_default()
    }

    async fn outcome(&self, part: Part) -> Result<Outcome<Found<Value>>, CallError> {
        let task = part.task();
        let mut shard = self.shard_for(&part, &task);
        let answer = match self.ask(part, task).await {
            Ok(answer) if !answer.listed.is_empty() => {
                let task = Task::Read(answer.listed);
                shard = self.shard_for(&answer.part, &task);
                self.ask(answer.part, task).await
            }
            other => other,
        };
        match answer {
            Ok(answer) => Ok(Outcome::Answered(answer)),
            Err(CallError::Failed(error))
                if error.is(group::NAMESPACE, code::NOT_FOUND) && !self.is_first =>
            {
                Ok(Outcome::Removed(shard))
            }
            Err(CallError::Failed(error)) if !matches!(http_status(&error.group, &error.code), 502..=504) => {
                Err(error.into())
            }
            Err(CallError::Unavailable { reason, .. }) => Ok(Outcome::Away(shard, reason)),
            Err(error) => Ok(Outcome::Away(shard, error.to_string())),
        }
    }

    async fn ask(&self, part: Part, task: Task) -> Result<Answer<Found<Value>>, CallError> {
        let (region, shard) = (part.region, self.shard_for(&part, &task));
        let target = ActorId::new(region, part.slot_for(&task), 0);
        let timeout = match task {
            Task::Probe => PROBE_MAX,
            _ => STEP_MAX,
        };
        let op = CallOp::Changes {
            namespace: self.feed.namespace.clone(),
            request: to_cbor(&Request {
                cluster: self.map.cluster,
                shard,
                query: self.feed.query.clone(),
                part,
                task,
                share: self.share,
            }),
        };
        let home = self.homes.are_several().then_some(region);
        let reply = Box::pin(self.feed.router.ask_owner(target, op, home, timeout)).await?;
        let unavailable = |reason: &str| CallError::Unavailable {
            shard,
            reason: reason.to_owned(),
        };
        let Reply { answer, regions } = from_cbor(&reply.output)
            .map_err(|error| unavailable(&format!("its answer cannot be decoded: {error}")))?;
        if regions != self.regions || !reply.meta.shard.is_in_region_of(shard) {
            return Err(unavailable("the regions of the namespace are changing"));
        }
        answer.ok_or_else(|| unavailable("it is being split"))
    }
}
