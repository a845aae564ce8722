//! What the router is given: a call, its timeouts, and the shards of its own process.

use std::time::Duration;

use clinch_actor::{Answered, Body, BoxFuture, OutgoingCall};
use clinch_types::{
    CallError, CallOp, CallRequest, CallResponse, ListRequest, NodeId, RegionId, Target, ViewReply,
};
use tokio::time::Instant;

/// The shards of this process, when the router runs inside a node. Calls to them do not use the network.
pub trait LocalShards: Send + Sync + 'static {
    /// This node's id.
    fn node(&self) -> NodeId;
    /// The region of this node.
    fn region(&self) -> Option<RegionId> {
        None
    }
    /// Whether a node runs, but is known to lack its data, so that it does not count for a majority.
    fn lacks_data(&self, _node: NodeId) -> bool {
        false
    }
    /// Runs a call on a shard of this node.
    fn call(&self, request: CallRequest, deadline: Instant) -> BoxFuture<'static, CallResponse>;
    /// As [`LocalShards::call`], for a raw HTTP request with a streamed body, or an answer that may have one.
    fn exchange(
        &self,
        request: CallRequest,
        body: Option<Body>,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Answered, CallError>>;
    /// Lists actors of a shard of this node.
    fn list(
        &self,
        request: ListRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<ViewReply, CallError>>;
}

/// Timeouts and retries of the router.
#[derive(Debug, Clone)]
pub struct RouterConfig {
    /// Timeout of a call that does not set its own, retries included. Default 70 s: the longest action (60 s) and a
    /// failover.
    pub call_timeout: Duration,
    /// First pause before a retry when no node serves the shard. It doubles up to `pause_max`. Default 5 ms.
    pub pause_min: Duration,
    /// Maximum pause. Default 50 ms: an election takes some hundred.
    pub pause_max: Duration,
    /// How long a node that does not respond is avoided while others may serve. Default 1 s.
    pub suspect_for: Duration,
}

impl Default for RouterConfig {
    fn default() -> Self {
        Self {
            call_timeout: Duration::from_secs(70),
            pause_min: Duration::from_millis(5),
            pause_max: Duration::from_millis(50),
            suspect_for: Duration::from_secs(1),
        }
    }
}

/// One call to route.
#[derive(Debug, Clone)]
pub struct RoutedCall {
    /// The request. The router gives it an id if it needs one.
    pub request: CallRequest,
    /// The timeout, retries included. `None` uses the router's default.
    pub timeout: Option<Duration>,
    /// Whether the call waits until its timeout for a missing majority of replicas, as calls of programs do. Other
    /// calls fail after a few seconds, with an error that names the missing replicas. For a region that is cut off, only a
    /// patient call with its own timeout waits, and only if no actor waits for it.
    pub is_patient: bool,
}

impl RoutedCall {
    /// The call of a handle.
    pub(crate) fn of(call: OutgoingCall) -> Self {
        Self {
            is_patient: true,
            timeout: call.timeout,
            request: call.into_request(),
        }
    }

    /// A call with every option at its default.
    pub fn new(target: Target, op: CallOp) -> Self {
        Self {
            request: CallRequest::new(target, op),
            timeout: None,
            is_patient: false,
        }
    }

    pub(crate) fn patience(&self) -> Patience {
        match Patience::of(self.is_patient) {
            Patience::Full if matches!(self.request.op, CallOp::Poll { .. }) => Patience::Full,
            Patience::Full if self.timeout.is_none() && self.request.id_of_send().is_some() => Patience::Near,
            // An actor that waits for another region would keep its own callers waiting.
            Patience::Full if self.timeout.is_none() || !self.request.chain.is_empty() => Patience::InRegion,
            patience => patience,
        }
    }
}

/// What a call waits for until its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Neither for a missing majority, nor for a region that is cut off.
    Short,
    /// Only for a missing majority in the region of the caller.
    Near,
    /// For a missing majority, but not for a region that is cut off.
    InRegion,
    /// For both.
    Full,
}

impl Patience {
    pub(crate) fn of(is_patient: bool) -> Self {
        if is_patient { Self::Full } else { Self::Short }
    }
}
