//! Lists actors over all shards that may have some, in order of shard and id.
//!
//! Invariant: an actor that lives is not left out. If its shard cannot say, the list fails.
//! Not here: the page of one shard (`clinch-shard`), who may list actors (`clinch-gateway`).

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_gateway::{ListQuery, Listing};
use clinch_types::{
    ActorId, ActorView, CallError, Homes, ListRequest, RegionId, RouteMap, ShardId, Slot, ViewReply, limits,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{NodeBackend, invalid};

/// Timeout of a listing, for each shard.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Shards that are asked at the same time if some are in other regions. Otherwise a list takes a round trip for each of them.
const SHARDS_AT_ONCE: usize = 16;

/// Ids that are looked up at the same time.
const IDS_AT_ONCE: usize = 128;

impl NodeBackend {
    pub(crate) async fn list_all(&self, query: ListQuery) -> Result<Listing, CallError> {
        if !query.ids.is_empty() {
            return self.look_up(&query).await;
        }
        loop {
            let (map, homes) = self.router.maps();
            let mut asked = BTreeSet::new();
            let listed = self.list_in((&map, &homes), &query, &mut asked).await;
            let confirmed = match listed {
                Ok(listing) => self.confirm((&map, &homes), asked).await.map(|()| listing),
                failed => failed,
            };
            // A split or a promotion has taken actors to a shard that was not asked.
            let (map_now, homes_now) = self.router.maps();
            let home = |homes: &Homes| homes.regions_of(&query.namespace);
            if (&map.slots, &homes.slots, home(&homes))
                == (&map_now.slots, &homes_now.slots, home(&homes_now))
            {
                return confirmed;
            }
        }
    }

    /// Finds actors by their ids, as calls do: wherever they have moved, and without regions that do not have them.
    async fn look_up(&self, query: &ListQuery) -> Result<Listing, CallError> {
        let home = self.router.maps().1.pinned.get(&query.namespace).copied();
        let looks = query
            .ids
            .clone()
            .into_iter()
            .map(|id| self.router.look(id, home, LIST_TIMEOUT));
        let found: Vec<Option<ActorView>> = stream::iter(looks).buffered(IDS_AT_ONCE).try_collect().await?;
        let is_wanted = |view: &ActorView| {
            view.info.namespace == query.namespace
                && query.name.as_ref().is_none_or(|name| *name == view.info.name)
        };
        let actors = found.into_iter().flatten().filter(is_wanted);
        Ok(Listing {
            actors: actors.take(query.limit.max(1) as usize).collect(),
            ..Listing::default()
        })
    }

    /// Returns when this node knows each split that has taken actors from these shards. The last slot of a shard leaves it with each
    /// split, and a call for that slot is answered only by the shard that has it.
    async fn confirm(
        &self,
        (map, homes): (&RouteMap, &Homes),
        shards: BTreeSet<ShardId>,
    ) -> Result<(), CallError> {
        let looks = shards.into_iter().filter_map(|shard| {
            let region = homes.region_of_shard(shard);
            let id = ActorId::new(region, homes.slots_of_shard(map, shard).last()?, 0);
            Some(
                self.router
                    .look(id, homes.are_several().then_some(region), LIST_TIMEOUT),
            )
        });
        let looks: Vec<_> = looks.collect();
        futures_util::future::try_join_all(looks).await.map(drop)
    }

    /// Lists the shards of these maps. `asked` gets those that have answered.
    async fn list_in(
        &self,
        (map, homes): (&RouteMap, &Homes),
        query: &ListQuery,
        asked: &mut BTreeSet<ShardId>,
    ) -> Result<Listing, CallError> {
        let limit = query.limit.clamp(1, limits::LIST_MAX) as usize;
        let (first, after) = match &query.cursor {
            Some(cursor) => parse_cursor(cursor)?,
            None => (ShardId(0), None),
        };
        let request = |shard: ShardId, after: Option<ActorId>, limit: usize| ListRequest {
            shard,
            namespace: query.namespace.clone(),
            name: query.name.clone(),
            ids: Vec::new(),
            after,
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
        };
        let shards = shards_of(map, homes, query).split_off(&first);
        let pages = shards.into_iter().map(|shard| {
            let request = request(shard, after.filter(|_| shard == first), limit);
            async move { (shard, self.page(homes, request, query.region).await) }
        });
        let pages: Vec<_> = pages.collect();
        let at_once = if homes.are_several() { SHARDS_AT_ONCE } else { 1 };
        let mut pages = std::pin::pin!(stream::iter(pages).buffered(at_once));
        let (mut listing, mut seen) = (Listing::default(), BTreeSet::new());
        while let Some((shard, page)) = pages.next().await {
            let mut page = page?;
            asked.insert(shard);
            loop {
                // Both regions list an actor that moves.
                page.actors.retain(|actor| seen.insert(actor.info.id));
                let left = limit - listing.actors.len();
                // The page was asked for before the ones before it were there.
                if page.actors.len() > left {
                    page.actors.truncate(left);
                    page.next = page.actors.last().map(|actor| actor.info.id);
                }
                listing.actors.extend(page.actors);
                listing.warn(page.warnings);
                if listing.actors.len() >= limit {
                    listing.cursor = Some(match page.next {
                        Some(next) => format!("{}-{next}", shard.0),
                        None => format!("{}-", shard.0 + 1),
                    });
                    return Ok(listing);
                }
                match page.next {
                    Some(next) => {
                        page = self
                            .page(
                                homes,
                                request(shard, Some(next), limit - listing.actors.len()),
                                query.region,
                            )
                            .await?
                    }
                    None => break,
                }
            }
        }
        Ok(listing)
    }

    /// A page of one shard. `only` is the region whose actors are wanted.
    async fn page(
        &self,
        homes: &Homes,
        request: ListRequest,
        only: Option<RegionId>,
    ) -> Result<ViewReply, CallError> {
        let shard = request.shard;
        let page = self.router.list(request, LIST_TIMEOUT).await;
        let mut page = page.map_err(|error| in_region(homes, shard, error))?;
        let here = homes.region_of_shard(shard);
        // An actor that has just left may have been destroyed in its new region.
        let current = std::mem::take(&mut page.actors)
            .into_iter()
            .map(|view| async move {
                match only {
                    _ if view.info.region == here || !homes.are_several() => Some(view),
                    Some(_) => None,
                    None => self
                        .router
                        .look(view.info.id, None, LIST_TIMEOUT)
                        .await
                        .unwrap_or(Some(view)),
                }
            });
        let current: Vec<_> = current.collect();
        page.actors = futures_util::future::join_all(current)
            .await
            .into_iter()
            .flatten()
            .collect();
        Ok(page)
    }
}

/// The shards to ask.
fn shards_of(map: &RouteMap, homes: &Homes, query: &ListQuery) -> BTreeSet<ShardId> {
    let regions = homes.regions_of(&query.namespace).into_iter();
    regions
        .filter(|region| query.region.is_none_or(|only| only == *region))
        .flat_map(|region: RegionId| {
            (0..Slot::COUNT).filter_map(move |slot| homes.shard_in(map, region, Slot(slot)))
        })
        .collect()
}

/// Names the region of a shard that does not answer.
fn in_region(homes: &Homes, shard: ShardId, error: CallError) -> CallError {
    match error {
        CallError::Unavailable { shard: asked, reason } if homes.are_several() => CallError::Unavailable {
            shard: asked,
            reason: format!("region {}: {reason}", homes.name_of(homes.region_of_shard(shard))),
        },
        other => other,
    }
}

fn parse_cursor(cursor: &str) -> Result<(ShardId, Option<ActorId>), CallError> {
    let bad = || invalid(format!("{cursor:?} is not a cursor of this listing"));
    let (shard, after) = cursor.split_once('-').ok_or_else(bad)?;
    let shard = ShardId(shard.parse().map_err(|_| bad())?);
    let after = match after {
        "" => None,
        id => Some(id.parse().map_err(|_| bad())?),
    };
    Ok((shard, after))
}
