//! Asks all nodes for their actors that cannot wake, are paused, fail, are stuck or find no runner. A node that is late adds none.

use std::time::Duration;

use clinch_membership::NodeState;
use clinch_raft::kinds;
use clinch_transport::Class;
use clinch_types::codec;
use futures_util::future::join_all;

use crate::api::NodeBackend;
use crate::rpc::overview::OverviewRequest;

/// How long the status of the cluster waits for a node.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// Keeps the answers for the next status.
pub(in crate::api) async fn learn(backend: &NodeBackend) {
    let local = &backend.overview.dispatcher;
    let troubles = local.calls.troubles.report(backend.node);
    let unserved = backend.runners.unserved();
    let (cannot_wake, paused, troubles, unserved) = tokio::join!(
        ask(backend, OverviewRequest::CannotWake, local.cannot_wake(false)),
        ask(backend, OverviewRequest::Paused, local.cannot_wake(true)),
        ask(backend, OverviewRequest::Troubles, std::future::ready(troubles)),
        ask(backend, OverviewRequest::Unserved, std::future::ready(unserved))
    );
    let others = &mut *backend.others.lock();
    others.cannot_wake = cannot_wake.into_iter().sum();
    others.paused = paused.into_iter().sum();
    others.troubles = troubles.into_iter().sum();
    others.unserved = unserved.into_iter().flatten().collect();
}

/// The answers, with the `own` one of this node.
async fn ask<T: codec::Decode<()>>(
    backend: &NodeBackend,
    request: OverviewRequest,
    own: impl Future<Output = T>,
) -> Vec<T> {
    let (Some(state), transport) = (backend.control.state(), &backend.transport) else {
        return Vec::new();
    };
    let mut asked = Vec::new();
    for node in state.real_nodes().filter(|node| node.id != backend.node) {
        if transport.is_up(node.id) || node.state == NodeState::Up && !transport.is_far(node.id) {
            asked.push(async move {
                let request = codec::encode(&request).ok()?;
                let answer = transport.call(
                    node.id,
                    Class::Action,
                    kinds::OVERVIEW,
                    request.into(),
                    ANSWER_MAX,
                );
                codec::decode::<T>(&answer.await.ok()?).ok()
            });
        }
    }
    let (own, others) = tokio::join!(own, join_all(asked));
    others.into_iter().flatten().chain([own]).collect()
}
