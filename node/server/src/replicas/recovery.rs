//! The part of each node in a recovery: it reports what it has, and the chosen one becomes the only member of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_membership::ClusterState;
use clinch_raft::{Remains, refound};
use clinch_shard::{SlotSet, last_given_slots};
use clinch_storage::GroupId;
use clinch_transport::{Inbound, Refusal, RefusalCode};
use clinch_types::codec::{self, Decode, Encode};
use clinch_types::{NodeId, RegionId, ShardId};

use super::LocalReplicas;
use super::rewrite::{PageRequest, changes_of, claims_for, given_by_shard, read_page};
use crate::control::refound_control;

/// A node that has sent a message within this time is not lost.
const HEARD_WITHIN: Duration = Duration::from_secs(1);
/// A node without a leader reports itself to the others more often than this.
const REPORTED_WITHIN: Duration = Duration::from_secs(15);

/// The body of `kinds::RECOVER`. The answer is a [`Report`], except for [`Request::Claims`].
#[derive(Debug, Encode, Decode)]
pub(crate) enum Request {
    Look,
    /// No process that these nodes have had so far counts any more.
    GiveUp(BTreeSet<NodeId>),
    /// `whole` is what the node has reported of this group, and `highest` what all nodes have.
    Refound {
        group: u32,
        whole: Option<(u64, u64)>,
        highest: (u64, u64),
        /// The chosen node of each shard in this recovery.
        recovered: BTreeMap<ShardId, NodeId>,
        /// The regions that the operator has declared lost.
        silent: BTreeSet<RegionId>,
    },
    Claims(Box<PageRequest>),
}

/// What a node has, and which nodes it hears.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Report {
    pub(crate) groups: BTreeMap<u32, Remains>,
    pub(crate) heard: BTreeSet<NodeId>,
    /// The nodes that have asked it as members, also those that it does not know.
    pub(crate) members: BTreeSet<NodeId>,
    /// See [`last_given_slots`].
    pub(crate) given: BTreeMap<ShardId, SlotSet>,
    /// The version of its cluster state, and what that has.
    pub(crate) state: Option<(u64, Outline)>,
}

/// The nodes of a cluster state, and its shards with slots.
pub(crate) type Outline = (BTreeSet<NodeId>, BTreeSet<ShardId>);

pub(crate) fn outline(state: &ClusterState) -> Outline {
    let shards = state
        .shards
        .keys()
        .copied()
        .filter(|shard| state.has_slots(*shard));
    (state.nodes.keys().copied().collect(), shards.collect())
}

/// Answers the requests, one at a time.
pub(crate) async fn serve(replicas: &LocalReplicas, mut requests: tokio::sync::mpsc::Receiver<Inbound>) {
    while let Some(inbound) = requests.recv().await {
        match answer(replicas, &inbound.body).await {
            Ok(answer) => inbound.respond(answer.into()),
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, format!("{error:#}"))),
        }
    }
}

async fn answer(replicas: &LocalReplicas, body: &[u8]) -> anyhow::Result<Vec<u8>> {
    anyhow::ensure!(
        !replicas.dispatcher.health.is_unverified(),
        "it still verifies its state store: try again when it is ready"
    );
    if let Request::Claims(request) = codec::decode(body)? {
        return Ok(codec::encode(&read_page(replicas, &request).await?)?);
    }
    let parts = &replicas.parts;
    if let Request::Refound {
        group,
        whole,
        highest,
        recovered,
        silent,
    } = codec::decode(body)?
    {
        let now = Remains::of(parts, GroupId(group));
        let lacks_copy = whole.is_none()
            && now.whole.is_some()
            && last_given_slots(&parts.storage, GroupId(group))?.is_none();
        ensure!(
            !now.leads && (now.whole == whole || lacks_copy),
            "its replica has changed meanwhile"
        );
        match group.checked_sub(1).map(ShardId) {
            Some(shard) => {
                let state = replicas.control.state().context("it has no cluster state")?;
                let claims = claims_for(replicas, &state, shard, &recovered, &silent).await?;
                let changes = changes_of(&state, shard, Some(claims), replicas.clock.wall());
                let work = async {
                    if lacks_copy {
                        let _no_other_instance = parts.storage.open_group(GroupId(group)).await?;
                        parts.storage.remove_group(GroupId(group)).await?;
                    }
                    refound(parts, GroupId(group), highest, changes).await
                };
                replicas.while_closed(shard, Box::pin(work)).await?
            }
            None => refound_control(&replicas.control, parts, highest).await?,
        }
    }
    let state = replicas.control.state();
    if let Request::GiveUp(lost) = codec::decode(body)? {
        for record in lost.iter().filter_map(|node| state.as_ref()?.nodes.get(node)) {
            parts
                .dispatcher
                .fence()
                .give_up(&parts.storage, record.id, record.incarnation)?;
        }
    }
    Ok(codec::encode(&Report {
        groups: Remains::of_node(parts),
        heard: &parts.dispatcher.heard().all_within(HEARD_WITHIN) | &replicas.dispatcher.health.asking(),
        members: replicas.dispatcher.members.all_within(REPORTED_WITHIN),
        given: given_by_shard(&parts.storage)?,
        state: state.map(|state| (state.version, outline(&state))),
    })?)
}
