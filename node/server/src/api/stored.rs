//! Pages of what is stored of the actors, shard after shard.
//!
//! Invariant: an actor that stays in its region is not left out. After a split it may be in two pages, because the new shard has a higher
//! number and is read from its beginning.
//! Not here: the page of one shard (`clinch-shard`), who may read it (`clinch-gateway`).

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clinch_gateway::Backend as _;
use clinch_shard::stored::{Blob, StoredPage, StoredQuery, to_cbor};
use clinch_types::{ActorError, ActorId, CallError, CallOp, Homes, RegionId, RouteMap, ShardId, Slot};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{NodeBackend, invalid};

/// Timeout of one page.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(20);

impl NodeBackend {
    pub(super) async fn stored_page(
        &self,
        namespace: Option<String>,
        without_code: bool,
        cursor: Option<String>,
    ) -> Result<Value, ActorError> {
        if let Some(database) = cursor.as_deref().and_then(parse_database_cursor) {
            return self.database_page(namespace, database).await;
        }
        let (first, after) = cursor.as_deref().map_or(Ok((ShardId(0), None)), parse_cursor)?;
        self.until_formed(PAGE_TIMEOUT)
            .await
            .map_err(CallError::into_actor_error)?;
        let namespaces = namespace
            .clone()
            .map_or_else(|| self.namespaces(), |only| vec![only]);
        let (map, homes) = self.router.maps();
        let Some(&shard) = shards_of(&map, &homes, &namespaces).range(first..).next() else {
            return Ok(json!({ "actors": [], "cursor": null, "namespaces": namespaces }));
        };
        let query = StoredQuery {
            namespace,
            without_code,
            after: after.filter(|_| shard == first),
            database: None,
        };
        let request = to_cbor(&query);
        let page: StoredPage = self.page_of(shard, CallOp::Stored { request }).await?;
        let cursor = match &page.next {
            Some(next) => format!("{}.{}", shard.0, URL_SAFE_NO_PAD.encode(&next.0)),
            None => format!("{}.", shard.0 + 1),
        };
        Ok(json!({ "actors": page.actors, "cursor": cursor }))
    }

    /// One actor with pages of its database, or none if it does not exist.
    async fn database_page(
        &self,
        namespace: Option<String>,
        (id, first): (ActorId, u32),
    ) -> Result<Value, ActorError> {
        let query = StoredQuery {
            namespace,
            database: Some((id, first)),
            ..StoredQuery::default()
        };
        let op = CallOp::Stored {
            request: to_cbor(&query),
        };
        // An actor that has moved keeps the region of its creation in its id. So each region is asked.
        let (_, homes) = self.router.maps();
        let namespaces = query
            .namespace
            .clone()
            .map_or_else(|| self.namespaces(), |only| vec![only]);
        for region in regions_of(&homes, &namespaces) {
            let (slot, home) = (
                ActorId::new(region, id.slot(), 0),
                homes.are_several().then_some(region),
            );
            let reply = self.router.ask_owner(slot, op.clone(), home, PAGE_TIMEOUT).await;
            let reply = reply.map_err(CallError::into_actor_error)?;
            let page: StoredPage = ciborium::from_reader(&reply.output[..]).map_err(|error| {
                let (shard, reason) = (reply.meta.shard, format!("the answer cannot be decoded: {error}"));
                CallError::Unavailable { shard, reason }.into_actor_error()
            })?;
            if !page.actors.is_empty() {
                return Ok(json!({ "actors": page.actors, "cursor": null }));
            }
        }
        Ok(json!({ "actors": [], "cursor": null }))
    }

    /// Asks by the last slot of the shard, which leaves it with each split. So if the shard answers, this node knows its splits.
    pub(super) async fn page_of<P: DeserializeOwned>(
        &self,
        shard: ShardId,
        op: CallOp,
    ) -> Result<P, ActorError> {
        let unavailable = |reason: String| CallError::Unavailable { shard, reason }.into_actor_error();
        for _ in 0..3 {
            let (map, homes) = self.router.maps();
            let region = homes.region_of_shard(shard);
            let Some(slot) = homes.slots_of_shard(&map, shard).last() else {
                break;
            };
            let id = ActorId::new(region, slot, 0);
            let home = homes.are_several().then_some(region);
            match self.router.ask_owner(id, op.clone(), home, PAGE_TIMEOUT).await {
                Ok(reply) if reply.meta.shard == shard => {
                    let page = ciborium::from_reader(&reply.output[..]);
                    return page
                        .map_err(|error| unavailable(format!("the answer cannot be decoded: {error}")));
                }
                Ok(_) => {}
                // The call has no effect.
                Err(CallError::Perhaps { reason }) if op.is_look() => return Err(unavailable(reason)),
                Err(error) => return Err(error.into_actor_error()),
            }
        }
        Err(unavailable("the shard is being split".into()))
    }
}

/// The shards that may have actors of these namespaces.
pub(super) fn shards_of(map: &RouteMap, homes: &Homes, namespaces: &[String]) -> BTreeSet<ShardId> {
    regions_of(homes, namespaces)
        .into_iter()
        .flat_map(|region| (0..Slot::COUNT).filter_map(move |slot| homes.shard_in(map, region, Slot(slot))))
        .collect()
}

/// The regions that may have actors of these namespaces.
fn regions_of(homes: &Homes, namespaces: &[String]) -> BTreeSet<RegionId> {
    let regions = namespaces.iter().flat_map(|name| homes.regions_of(name));
    regions.filter(|region| !homes.is_given_up(*region)).collect()
}

/// Reads `sql.ACTOR.PAGE`.
fn parse_database_cursor(cursor: &str) -> Option<(ActorId, u32)> {
    let (id, first) = cursor.strip_prefix("sql.")?.split_once('.')?;
    Some((id.parse().ok()?, first.parse().ok().filter(|first| *first > 0)?))
}

fn parse_cursor(cursor: &str) -> Result<(ShardId, Option<Blob>), ActorError> {
    let parsed = cursor.split_once('.').and_then(|(shard, after)| {
        let after = URL_SAFE_NO_PAD.decode(after).ok()?;
        Some((
            ShardId(shard.parse().ok()?),
            (!after.is_empty()).then(|| Blob(after.into())),
        ))
    });
    parsed.ok_or_else(|| invalid("the cursor is not one of this route".into()))
}
