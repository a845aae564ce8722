//! The shards of this node, as its own router calls them.
//!
//! Not here: calls from the network (`super`).

use std::sync::{Arc, Weak};

use clinch_actor::Body;
use clinch_client::{Answered, BoxFuture, LocalShards};
use clinch_raft::{Doubts, WeakDoubts};
use clinch_shard::{HttpSeat, ReplyTo};
use clinch_types::{CallError, CallRequest, CallResponse, ListRequest, NodeId, RegionId, ShardId, ViewReply};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Dispatcher;
use super::regions::Arrival;
use crate::driver::ListTo;

/// Lets the router of this node call the shards of this node without the network.
///
/// The reference is weak, because the dispatcher holds the router. Otherwise the two would keep each other and the node's
/// store alive.
pub(crate) struct LocalDispatcher {
    node: NodeId,
    region: RegionId,
    dispatcher: Weak<Dispatcher>,
    doubts: WeakDoubts,
}

impl LocalDispatcher {
    pub(crate) fn new(dispatcher: &Arc<Dispatcher>, doubts: &Doubts) -> Self {
        Self {
            node: dispatcher.here().node,
            region: dispatcher.here().region,
            dispatcher: Arc::downgrade(dispatcher),
            doubts: doubts.downgrade(),
        }
    }
}

fn stopped(shard: ShardId) -> CallError {
    CallError::Unavailable {
        shard,
        reason: "this node has stopped".into(),
    }
}

impl LocalShards for LocalDispatcher {
    fn node(&self) -> NodeId {
        self.node
    }

    fn region(&self) -> Option<RegionId> {
        Some(self.region)
    }

    fn lacks_data(&self, node: NodeId) -> bool {
        self.doubts
            .upgrade()
            .is_some_and(|doubts| doubts.nodes().contains(&node))
    }

    fn call(&self, request: CallRequest, deadline: Instant) -> BoxFuture<'static, CallResponse> {
        let Some(dispatcher) = self.dispatcher.upgrade() else {
            return Box::pin(async { CallResponse::failed(stopped(ShardId(0))) });
        };
        let (tx, rx) = oneshot::channel();
        dispatcher.route(Box::new(request), deadline, ReplyTo::Local(tx), Arrival::Inside);
        Box::pin(async move { wait(rx, deadline).await.unwrap_or_else(CallResponse::failed) })
    }

    fn exchange(
        &self,
        request: CallRequest,
        body: Option<Body>,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Answered, CallError>> {
        let Some(dispatcher) = self.dispatcher.upgrade() else {
            return Box::pin(async { Err(stopped(ShardId(0))) });
        };
        let (seat, outcome) = HttpSeat::new(body);
        let reply = ReplyTo::Exchange(Box::new(seat));
        dispatcher.route(Box::new(request), deadline, reply, Arrival::Inside);
        Box::pin(async move { wait(outcome, deadline).await? })
    }

    fn list(
        &self,
        request: ListRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<ViewReply, CallError>> {
        let shard = request.shard;
        let Some(dispatcher) = self.dispatcher.upgrade() else {
            return Box::pin(async move { Err(stopped(shard)) });
        };
        let (tx, rx) = oneshot::channel();
        match dispatcher.shard(shard) {
            Some(handle) => handle.list(request, ListTo::Local(tx)),
            None => drop(tx.send(Err(dispatcher.moved(shard)))),
        }
        Box::pin(async move { wait(rx, deadline).await? })
    }
}

/// Waits for the answer of a shard until the deadline.
async fn wait<T>(rx: oneshot::Receiver<T>, deadline: Instant) -> Result<T, CallError> {
    match tokio::time::timeout_at(deadline, rx).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(_)) => Err(CallError::Perhaps {
            reason: "the shard let the call go without an answer".into(),
        }),
        Err(_) => Err(CallError::Perhaps {
            reason: "time ran out at the owner".into(),
        }),
    }
}
