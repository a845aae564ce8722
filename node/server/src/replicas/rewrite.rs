//! Collects what the rest of the cluster knows about a shard that is recovered: its slots, and the grants of the other regions.
//!
//! Invariant: all other regions have answered before the first record changes.
//! Not here: the changes (`clinch-shard`, `recovery`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use clinch_membership::ClusterState;
use clinch_raft::kinds;
use clinch_shard::recovery::{Claims, ClaimsPage, Rewrite};
use clinch_shard::{SlotSet, last_given_slots};
use clinch_storage::{Batch, GroupId, GroupReader, Storage};
use clinch_transport::Class;
use clinch_types::codec::{self, Decode, Encode};
use clinch_types::{NodeId, RegionId, ShardId, WallMs};
use openraft::ReadPolicy;

use super::LocalReplicas;
use super::recovery::Request;

/// Timeout of a page.
const PAGE_WAIT: Duration = Duration::from_secs(10);

/// The request for a [`ClaimsPage`].
#[derive(Debug, Encode, Decode)]
pub(crate) struct PageRequest {
    shard: ShardId,
    slots: SlotSet,
    after: Vec<u8>,
    /// Whether the shard is recovered too, from the node that is asked. Otherwise only its leader answers.
    is_recovered: bool,
}

fn slots_of(state: &ClusterState, shard: ShardId) -> SlotSet {
    state
        .homes()
        .slots_of_shard(&state.route_map(&BTreeMap::new()), shard)
        .collect()
}

/// [`last_given_slots`] of all shards here.
pub(crate) fn given_by_shard(storage: &Storage) -> io::Result<BTreeMap<ShardId, SlotSet>> {
    let mut given = BTreeMap::new();
    for shard in storage
        .groups()
        .iter()
        .filter_map(|group| group.0.checked_sub(1))
        .map(ShardId)
    {
        given.extend(last_given_slots(storage, GroupId::shard(shard))?.map(|slots| (shard, slots)));
    }
    Ok(given)
}

/// Whether a split has handed actors to this shard, so that a replica without the end of the copy is not complete. `given` has the slots
/// that have left a shard, by each of its replicas.
pub(crate) fn needs_copy(
    state: &ClusterState,
    shard: ShardId,
    given: impl Fn(ShardId) -> Vec<SlotSet>,
) -> bool {
    match state.split.filter(|split| split.to == shard) {
        Some(split) => {
            let leaving = SlotSet::from_iter(state.leaving_slots(split.from));
            given(split.from).iter().any(|slots| slots.includes(&leaving))
        }
        None => state.split_offs.contains(&shard),
    }
}

/// Returns the batches for a shard, one with each call. There are none while a restore fills it.
pub(crate) fn changes_of(
    state: &ClusterState,
    shard: ShardId,
    claims: Option<Claims>,
    now: WallMs,
) -> impl FnMut(&GroupReader) -> io::Result<Option<Batch>> + use<> {
    let split = state.split.filter(|split| split.to == shard);
    let slots = match split {
        Some(split) => SlotSet::from_iter(state.leaving_slots(split.from)),
        None => slots_of(state, shard),
    };
    let mut rewrite = Rewrite::new(slots, claims, now);
    let has_records = state.has_records(shard) || split.is_some();
    move |reader| {
        if has_records {
            rewrite.next_batch(reader)
        } else {
            Ok(None)
        }
    }
}

/// Asks the shards of the other regions. `recovered` has the chosen node of each shard in this recovery.
pub(super) async fn claims_for(
    replicas: &LocalReplicas,
    state: &ClusterState,
    shard: ShardId,
    recovered: &BTreeMap<ShardId, NodeId>,
    silent: &BTreeSet<RegionId>,
) -> anyhow::Result<Claims> {
    let own = slots_of(state, shard);
    let mut claims = Claims::new(state.origin(), state.region_of(shard), state.homes());
    for (&other, placement) in &state.shards {
        let slots = slots_of(state, other).common(&own);
        let is_lost = state.is_shard_given_up(other) || silent.contains(&state.region_of(other));
        if other == shard || slots.is_empty() || is_lost || !state.has_records(other) {
            continue;
        }
        let mut nodes = match recovered.get(&other) {
            Some(node) => vec![*node],
            None => Vec::from_iter(
                replicas
                    .router
                    .owner(other)
                    .into_iter()
                    .chain(placement.actual.iter().chain(&placement.desired).copied()),
            ),
        };
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let is_recovered = recovered.contains_key(&other);
            let request = Request::Claims(Box::new(PageRequest {
                shard: other,
                slots: slots.clone(),
                after,
                is_recovered,
            }));
            let page = ask_any(replicas, &mut nodes, codec::encode(&request)?.into()).await;
            let mut page =
                page.with_context(|| format!("shard {other} must say which keys live in its region"))?;
            next = page.next.take();
            claims.add(page);
        }
    }
    Ok(claims)
}

/// Drops the nodes that fail.
async fn ask_any(
    replicas: &LocalReplicas,
    nodes: &mut Vec<NodeId>,
    body: Bytes,
) -> anyhow::Result<ClaimsPage> {
    let mut problem = anyhow!("no node has it");
    while let Some(&node) = nodes.first() {
        match replicas
            .parts
            .transport
            .call(node, Class::Control, kinds::RECOVER, body.clone(), PAGE_WAIT)
            .await
        {
            Ok(page) => return Ok(codec::decode(&page)?),
            Err(error) => problem = error.into(),
        }
        nodes.retain(|other| *other != node);
    }
    Err(problem)
}

pub(super) async fn read_page(replicas: &LocalReplicas, request: &PageRequest) -> anyhow::Result<ClaimsPage> {
    let (storage, id) = (&replicas.parts.storage, GroupId::shard(request.shard));
    let state = replicas.control.state().context("it has no cluster state")?;
    let source = (state.origin(), state.region_of(request.shard));
    if !request.is_recovered {
        let group = replicas.groups.lock().get(&request.shard).cloned();
        let group = group.context("this node has no replica of it")?;
        tokio::time::timeout(PAGE_WAIT, group.raft.ensure_linearizable(ReadPolicy::ReadIndex)).await??;
        return Ok(ClaimsPage::read(
            &group.reader,
            &[],
            source,
            &request.slots,
            &request.after,
        )?);
    }
    let Some(last) = storage.last_whole_entry(id) else {
        return Ok(ClaimsPage::default());
    };
    let (reader, mut unapplied) = (storage.group(id)?.2, Vec::new());
    let mut index = reader.applied().map_or(0, |id| id.index);
    while index < last.index {
        let entries = storage.writes_after(id, index, last.index)?.unwrap_or_default();
        index = entries.last().context("its log has changed meanwhile")?.0;
        unapplied.extend(entries.into_iter().map(|(_, batch)| batch));
    }
    Ok(ClaimsPage::read(
        &reader,
        &unapplied,
        source,
        &request.slots,
        &request.after,
    )?)
}
