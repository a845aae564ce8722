//! Lets drains, splits and switches cut off the slow actions that they wait for.
//!
//! Invariant: nothing is stored. The permission ends after some seconds, so a command repeats it for as long as it waits.
//! Not here: what an owner does with it (`clinch_shard::WindDown`).

use std::time::Duration;

use clinch_gateway::RouteRequest;
use clinch_raft::kinds;
use clinch_transport::Class;
use clinch_types::{ActorError, NodeId, ShardId, codec};
use futures_util::future::join_all;

use super::NodeBackend;
use super::model::Interruption;

/// Timeout of the request to one node.
const ANSWER_MAX: Duration = Duration::from_secs(2);

pub(super) async fn allow(node: &NodeBackend, request: &RouteRequest) -> Result<Interruption, ActorError> {
    let only = request.parameter("node")?.map(NodeId);
    let shard = request.parameter("shard")?.map(ShardId);
    let state = node.known_state()?;
    let nodes = state.real_nodes().filter(|other| other.state.is_reachable());
    let asked = nodes
        .map(|other| other.id)
        .filter(|id| only.is_none_or(|only| only == *id));
    let answers = join_all(asked.map(|to| async move { (!ask(node, to, shard).await).then_some(to) })).await;
    Ok(Interruption {
        unreached: answers.into_iter().flatten().collect(),
    })
}

async fn ask(node: &NodeBackend, to: NodeId, shard: Option<ShardId>) -> bool {
    if to == node.node {
        return node.overview.dispatcher.interrupt(shard);
    }
    let body = codec::encode(&shard).unwrap_or_default().into();
    let answer = node
        .transport
        .call(to, Class::Control, kinds::INTERRUPT, body, ANSWER_MAX);
    answer
        .await
        .is_ok_and(|answer| codec::decode(&answer).unwrap_or(false))
}
