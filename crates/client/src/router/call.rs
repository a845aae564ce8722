//! What the router is given: a call, its timeouts, and the shards of its own process.

use std::time::Duration;

use bytes::Bytes;
use clinch_actor::{Answered, Body, BoxFuture, OutgoingCall};
use clinch_types::{
    CallError, CallOp, CallReply, CallRequest, Consistency, Door, ListRequest, NodeId, RegionId, RequestId,
    Target, ViewReply,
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
    fn call(
        &self,
        request: CallRequest,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<CallReply, CallError>>;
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
    /// The actor to call.
    pub target: Target,
    /// The operation.
    pub op: CallOp,
    /// The timeout, retries included. `None` uses the router's default.
    pub timeout: Option<Duration>,
    /// The user's idempotency key. The answer is remembered for 24 h.
    pub idempotency_key: Option<String>,
    /// How fresh a read must be.
    pub consistency: Consistency,
    /// Whether the call fails if the actor is asleep.
    pub if_active: bool,
    /// The actors that wait for this call. Detects deadlocks.
    pub chain: Vec<clinch_types::ActorId>,
    /// CBOR of the connection parameters.
    pub params: Option<Bytes>,
    /// A request id that the caller stores itself, with the number below which all requests of its session are settled.
    pub request: Option<(RequestId, u64)>,
    /// How the call entered the cluster, if it came from outside.
    pub door: Option<Box<Door>>,
    /// W3C trace context (trace id, parent span id, flags). All zero if there is none.
    pub trace: [u8; 25],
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
            target: call.target,
            op: call.op,
            timeout: call.timeout,
            idempotency_key: call.idempotency_key,
            consistency: call.consistency,
            if_active: call.if_active,
            chain: call.chain,
            params: call.params,
            request: call.request.map(|own| (own.id, own.acked_below)),
            door: call.door,
            trace: [0; 25],
        }
    }

    /// A call with every option at its default.
    pub fn new(target: Target, op: CallOp) -> Self {
        Self {
            target,
            op,
            timeout: None,
            idempotency_key: None,
            consistency: Consistency::Linearizable,
            if_active: false,
            chain: Vec::new(),
            params: None,
            request: None,
            door: None,
            trace: [0; 25],
            is_patient: false,
        }
    }
}

/// What a call waits for until its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Neither for a missing majority, nor for a region that is cut off.
    Short,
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
