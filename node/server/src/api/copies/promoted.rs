//! A namespace that a copy has taken over, and the shards of both regions. Commands of operators walk over them page by page.
//!
//! Not here: what the pages have (`super::diff`, `super::discard`).

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_membership::ClusterState;
use clinch_raft::kinds;
use clinch_shard::SlotSet;
use clinch_transport::Class;
use clinch_types::{
    ActorError, Homes, NodeId, RegionId, RouteMap, ShardId, Slot, code, codec, group, hash_128,
};
use data_encoding::HEXLOWER;
use tokio::time::Instant;

use super::{invalid, region_in};
use crate::api::NodeBackend;
use crate::replicas::copies::bulk;
use crate::replicas::copies::lost_region::Reply;

/// Timeout of one request to the owner of a shard.
const ASK_MAX: Duration = Duration::from_secs(10);
/// How long a shard may be without an owner.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two attempts.
const AGAIN: Duration = Duration::from_millis(200);

/// A namespace that a copy has taken over.
pub(super) struct Promoted {
    pub(super) namespace: String,
    /// The region that was lost.
    pub(super) from: RegionId,
    /// The region in which the namespace lives.
    pub(super) home: RegionId,
    pub(super) state: Arc<ClusterState>,
    routes: Arc<RouteMap>,
    homes: Arc<Homes>,
}

impl Promoted {
    /// A namespace that goes from one region to another one, with the shards of this state.
    pub(super) fn between(state: Arc<ClusterState>, namespace: &str, from: RegionId, home: RegionId) -> Self {
        Self {
            namespace: namespace.to_owned(),
            from,
            home,
            routes: Arc::new(state.route_map(&Default::default())),
            homes: Arc::new(state.homes()),
            state,
        }
    }

    /// Whether no other region with the namespace was lost since.
    pub(super) fn is_latest(&self) -> bool {
        self.state.copies.lost.get(&self.namespace) == Some(&self.from)
    }

    /// Refuses to read a region that was given up.
    pub(super) fn check_kept(&self) -> Result<(), ActorError> {
        if !self.state.is_given_up(self.from) {
            return Ok(());
        }
        let (name, namespace) = (self.state.name_of(self.from), &self.namespace);
        Err(invalid(format!(
            "region {name} was given up, so its old data cannot be read. `clinch regions discard --from {name} --namespace {namespace} \
             --data-is-not-needed` deletes what was kept for the comparison"
        )))
    }

    /// The shards of a region. One that was given up has none.
    pub(super) fn shards_of(&self, region: RegionId) -> BTreeSet<ShardId> {
        if self.state.is_given_up(region) {
            return BTreeSet::new();
        }
        let shards = (0..Slot::COUNT).filter_map(|slot| self.shard_in(region, Slot(slot)));
        shards.collect()
    }

    pub(super) fn shard_in(&self, region: RegionId, slot: Slot) -> Option<ShardId> {
        self.homes.shard_in(&self.routes, region, slot)
    }

    pub(super) fn slots_of(&self, shard: ShardId) -> SlotSet {
        self.homes.slots_of_shard(&self.routes, shard).collect()
    }

    /// Identifies the shards of all slots in both regions. A split changes it.
    pub(super) fn layout(&self) -> u128 {
        let shards = [self.from, self.home].into_iter().flat_map(|region| {
            let shards = (0..Slot::COUNT).filter_map(move |slot| self.shard_in(region, Slot(slot)));
            shards.flat_map(|shard| shard.0.to_be_bytes())
        });
        hash_128(&[&shards.collect::<Vec<u8>>()])
    }

    /// The error for a shard without an owner.
    fn silent(&self, shard: ShardId, problem: &str) -> ActorError {
        let region = self.homes.region_of_shard(shard);
        let name = self.state.name_of(region);
        let nodes: Vec<String> = self
            .state
            .nodes_in(region)
            .map(|node| node.id.to_string())
            .collect();
        let remedy = match nodes[..] {
            [] => "all of its nodes were removed".to_owned(),
            _ => format!(
                "start its nodes ({}) with their data directories",
                nodes.join(", ")
            ),
        };
        let text = format!("region {name} does not answer: {remedy}. Shard {shard}: {problem}");
        ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, text)
    }
}

impl NodeBackend {
    /// Finds out what has become of a namespace of a lost region.
    pub(super) fn promoted_copy(&self, namespace: &str, from: &str) -> Result<Promoted, ActorError> {
        let state = self.control.state();
        let state = state.ok_or_else(|| invalid("this node is not part of a cluster yet".into()))?;
        if !state.namespaces.contains_key(namespace) {
            return Err(invalid(format!("there is no namespace {namespace:?}")));
        }
        let region = region_in(&state, from)?;
        let home = state.pinned_to(namespace);
        let home = home.filter(|_| state.copies.lost_with(namespace).any(|lost| lost == region));
        let home = home.ok_or_else(|| {
            invalid(format!(
                "no region has taken namespace {namespace:?} over from region {from}, or its old records are deleted"
            ))
        })?;
        let (routes, homes) = self.router.maps();
        Ok(Promoted {
            namespace: namespace.to_owned(),
            from: region,
            home,
            state,
            routes,
            homes,
        })
    }

    /// Asks the owner of a shard.
    pub(super) async fn ask_owner<T: Decode<()>>(
        &self,
        over: &Promoted,
        (shard, kind): (ShardId, u8),
        request: &impl Encode,
    ) -> Result<T, ActorError> {
        let broken = |error: codec::CodecError| over.silent(shard, &error.to_string());
        let body: bytes::Bytes = codec::encode(request).map_err(broken)?.into();
        let begun = Instant::now();
        let mut problem = "it has no replicas".to_owned();
        loop {
            let routes = self.router.routes();
            let replicas = routes.shards.get(&shard).map_or(&[][..], |route| &route.replicas);
            let known = self.router.owner(shard);
            let others = replicas.iter().copied().filter(|node| Some(*node) != known);
            let nodes: Vec<NodeId> = known.into_iter().chain(others).collect();
            for node in nodes {
                let asked = match kind {
                    kinds::LOST => bulk::ask(&self.transport, node, (kind, body.clone()), ASK_MAX).await,
                    _ => {
                        let asked = self
                            .transport
                            .call(node, Class::Control, kind, body.clone(), ASK_MAX);
                        asked.await.map_err(Into::into)
                    }
                };
                match asked {
                    Ok(answer) => {
                        let reply: Reply<T> = codec::decode(&answer).map_err(broken)?;
                        return reply.map_err(invalid);
                    }
                    Err(error) => problem = error.to_string(),
                }
            }
            if begun.elapsed() >= PATIENCE {
                return Err(over.silent(shard, &problem));
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

/// How far a command is that walks over the shards of both regions. Its text is the cursor of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Place {
    /// The walks over the shards are numbered.
    pub(super) walk: usize,
    pub(super) shard: ShardId,
    /// The last id or key of the shard that was looked at.
    pub(super) after: Vec<u8>,
    /// The [`Promoted::layout`] with which the command has begun.
    pub(super) layout: u128,
}

impl Place {
    /// The beginning of the first walk, which goes over this region.
    pub(super) fn first(over: &Promoted, region: RegionId) -> Self {
        Self {
            walk: 0,
            shard: over.shards_of(region).first().copied().unwrap_or_default(),
            after: Vec::new(),
            layout: over.layout(),
        }
    }

    /// The beginning of a shard.
    pub(super) fn at(&self, walk: usize, shard: ShardId) -> Self {
        Self {
            walk,
            shard,
            after: Vec::new(),
            layout: self.layout,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:x}-", self.walk, self.shard.0, self.layout)?;
        HEXLOWER.encode_write(&self.after, f)
    }
}

impl FromStr for Place {
    type Err = ActorError;

    fn from_str(text: &str) -> Result<Self, ActorError> {
        let place = || {
            let mut parts = text.split('-');
            let (walk, shard) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            let layout = u128::from_str_radix(parts.next()?, 16).ok()?;
            let after = HEXLOWER.decode(parts.next()?.as_bytes()).ok()?;
            parts.next().is_none().then_some(Self {
                walk,
                shard: ShardId(shard),
                after,
                layout,
            })
        };
        place().ok_or_else(|| invalid(format!("{text:?} is not a cursor of this request")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_reads_back_and_other_texts_are_refused() {
        let place = Place {
            walk: 1,
            shard: ShardId(65_536),
            after: vec![b'A', 0, 255],
            layout: 1 << 100,
        };
        let text = place.to_string();
        assert_eq!(text, "1-65536-10000000000000000000000000-4100ff");
        assert_eq!(text.parse(), Ok(place));
        for bad in [
            "",
            "1-2-3",
            "1-2-3-4",
            "1-2-3-4é",
            "1-2-3-zz",
            "1-2-3-aa-5",
            "x-2-3-aa",
        ] {
            let error = bad.parse::<Place>().unwrap_err();
            assert!(error.message.contains("not a cursor"), "{bad}: {error}");
        }
    }
}
