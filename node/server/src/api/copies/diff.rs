//! Lists what only a lost region has, after a copy has taken over and the nodes of that region are back.
//!
//! The first walk goes over the old actors, and finds those that the copy had in another form or not at all. The second one goes over what
//! the copy had, and finds actors that the lost region had destroyed.
//! Not here: reading one shard (`crate::replicas::copies::lost_region`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use clinch_gateway::{DiffActor, DiffPage, DiffQuery};
use clinch_raft::kinds;
use clinch_shard::{LostActor, LostActors, LostQuery, Side, Summary, Which};
use clinch_types::{ActorError, ActorId, RegionId, ShardId};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::invalid;
use super::promoted::{Place, Promoted};
use crate::api::NodeBackend;
use crate::replicas::copies::lost_region::Show;

/// Actors with which a page is full.
const ENOUGH: usize = 512;
/// Bytes of contents with which a page is full.
const CONTENTS_ENOUGH: usize = 1 << 20;
/// Time after which a page is sent, however many actors it has.
const REPORT: Duration = Duration::from_secs(2);

impl Promoted {
    /// The walks: the region whose actors are listed, and what it is asked for.
    fn sides(&self) -> [(RegionId, Side); 2] {
        [(self.from, Side::Lost), (self.home, Side::Copy)]
    }

    /// The place that follows the last actor of a shard.
    fn next_place(&self, place: &Place) -> Option<Place> {
        let (region, _) = *self.sides().get(place.walk)?;
        let shards = self.shards_of(region);
        let next = shards
            .range((Bound::Excluded(place.shard), Bound::Unbounded))
            .next();
        match next {
            Some(shard) => Some(place.at(place.walk, *shard)),
            None => {
                let (region, _) = *self.sides().get(place.walk + 1)?;
                Some(place.at(place.walk + 1, *self.shards_of(region).first()?))
            }
        }
    }
}

impl NodeBackend {
    /// The next page of the actors that differ.
    pub(crate) async fn diff_page(&self, query: DiffQuery) -> Result<DiffPage, ActorError> {
        let over = self.promoted_copy(&query.namespace, &query.from)?;
        over.check_kept()?;
        if !over.is_latest() {
            return Err(invalid(format!(
                "namespace {} was taken over again since region {} was lost, and the list was lost with the region in between. `clinch regions discard` with --data-is-not-needed deletes the old data",
                query.namespace, query.from
            )));
        }
        let layout = over.layout();
        let mut place = match &query.cursor {
            Some(cursor) => cursor.parse()?,
            None => Place::first(&over, over.from),
        };
        if place.layout != layout {
            return Err(invalid(
                "a shard was split while the list was read: begin again".to_owned(),
            ));
        }
        let (begun, mut page) = (Instant::now(), DiffPage::default());
        loop {
            let (actors, next) = self.compare(&over, &place, query.with_contents).await?;
            page.actors.extend(actors);
            let Some(next) = next else { return Ok(page) };
            place = next;
            let contents = page.actors.iter().flat_map(|actor| &actor.contents);
            let is_full =
                page.actors.len() >= ENOUGH || contents.map(Vec::len).sum::<usize>() >= CONTENTS_ENOUGH;
            if is_full || begun.elapsed() >= REPORT {
                page.cursor = Some(place.to_string());
                return Ok(page);
            }
        }
    }

    /// Compares the next actors of a shard with the other region.
    async fn compare(
        &self,
        over: &Promoted,
        place: &Place,
        with_contents: bool,
    ) -> Result<(Vec<DiffActor>, Option<Place>), ActorError> {
        let no_cursor = || invalid(format!("\"{place}\" is not a cursor of this list"));
        let sides = over.sides();
        let &(_, side) = sides.get(place.walk).ok_or_else(no_cursor)?;
        let after = match place.after[..] {
            [] => None,
            _ => {
                let id = <[u8; 16]>::try_from(&place.after[..]).map_err(|_| no_cursor())?;
                Some(ActorId::from_bytes(id).map_err(|_| no_cursor())?)
            }
        };
        let listed = self
            .show(over, place.shard, side, Which::After(after), false)
            .await?;
        let (region, other) = sides[1 - place.walk];
        let ids = listed.actors.iter().map(|actor| actor.id).collect();
        let known = self.summaries(over, region, other, ids).await?;
        let mut next = listed.next;
        let mut actors: Vec<DiffActor> = listed
            .actors
            .into_iter()
            // A mirror of the pools has no data of its own.
            .filter(|actor| clinch_types::hosted::region_of_mirror(&actor.name, &actor.key).is_none())
            .filter_map(|actor| differing(side, actor, &known))
            .collect();
        if with_contents && side == Side::Lost && !actors.is_empty() {
            let ids = actors.iter().map(|actor| actor.id).collect();
            let page = self
                .show(over, place.shard, side, Which::These(ids), true)
                .await?;
            if let Some(last) = page.next {
                // The others follow with the next page.
                actors.retain(|actor| actor.id <= last);
                next = Some(last);
            }
            let mut contents: BTreeMap<ActorId, Option<Vec<u8>>> = page
                .actors
                .into_iter()
                .map(|actor| (actor.id, actor.contents))
                .collect();
            for actor in &mut actors {
                actor.contents = contents.remove(&actor.id).flatten();
            }
        }
        let next = match next {
            Some(id) => Some(Place {
                after: id.as_bytes().to_vec(),
                ..place.clone()
            }),
            None => over.next_place(place),
        };
        Ok((actors, next))
    }

    /// What a region has of these actors.
    async fn summaries(
        &self,
        over: &Promoted,
        region: RegionId,
        side: Side,
        ids: BTreeSet<ActorId>,
    ) -> Result<BTreeMap<ActorId, Summary>, ActorError> {
        let mut by_shard: BTreeMap<ShardId, Vec<ActorId>> = BTreeMap::new();
        for id in ids {
            if let Some(shard) = over.shard_in(region, id.slot()) {
                by_shard.entry(shard).or_default().push(id);
            }
        }
        let pages = by_shard
            .into_iter()
            .map(|(shard, ids)| self.show(over, shard, side, Which::These(ids), false));
        let actors = try_join_all(pages)
            .await?
            .into_iter()
            .flat_map(|page| page.actors);
        Ok(actors.map(|actor| (actor.id, actor.summary)).collect())
    }

    async fn show(
        &self,
        over: &Promoted,
        shard: ShardId,
        side: Side,
        which: Which,
        with_contents: bool,
    ) -> Result<LostActors, ActorError> {
        let query = LostQuery {
            namespace: over.namespace.clone(),
            side,
            which,
            slots: over.slots_of(shard),
            with_contents,
        };
        self.ask_owner(over, (shard, kinds::LOST), &Show { shard, query })
            .await
    }
}

/// An actor for the list. `known` is what the other region has. `None` if both are equal, or if the other walk lists the actor.
fn differing(side: Side, actor: LostActor, known: &BTreeMap<ActorId, Summary>) -> Option<DiffActor> {
    let other = known.get(&actor.id);
    let (version, copied) = match side {
        Side::Lost if other == Some(&actor.summary) => return None,
        Side::Lost => (Some(actor.summary.version), other.map(|copy| copy.version)),
        Side::Copy if other.is_some() => return None,
        Side::Copy => (None, Some(actor.summary.version)),
    };
    Some(DiffActor {
        id: actor.id,
        name: actor.name,
        key: actor.key,
        version,
        copied,
        contents: None,
    })
}
