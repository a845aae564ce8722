//! The router: sends a call to the owner of its shard, and follows the owner when it changes.
//!
//! Invariant: a retry keeps the request id. If any attempt may have been executed, the error is `Perhaps`. Routes are
//! hints: answers correct a wrong route, without polling.
//! Not here: the content of calls (`actor`), the choice of owners (the shards), the attempts of calls (`delivery`) and of raw HTTP
//! requests (`raw`).

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
pub use clinch_actor::BoxFuture;
use clinch_actor::{Answered, Body, OutgoingCall};
use clinch_transport::{Class, Transport};
use clinch_types::{
    CallError, CallOp, CallReply, CallRequest, ConnId, Consistency, Door, ListReply, ListRequest, NodeId,
    Reaction, RegionId, RequestId, RouteMap, SessionId, ShardId, Target, ViewReply, codec, hash_128, kind,
};
use parking_lot::RwLock;
use tokio::time::Instant;

use crate::cut_off::{Missing, Patience};
use crate::exchange::FarUploads;
use crate::failure::{Failure, NOT_SUPPORTED, of_shard};
use crate::feeds::Feeds;
use crate::homes::KnownHomes;
use crate::known::KnownOwners;
use crate::lanes::{Lanes, Place, Waited};
use crate::metric_names::CALL_RETRIES;
use crate::request::{Prepared, To, encode};
use crate::session::{Session, Ticket};

/// Longer timeouts count as this one, so that a deadline cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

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

/// Routes calls. Cheap to clone.
#[derive(Clone)]
pub struct Router {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) config: RouterConfig,
    pub(crate) transport: Transport,
    pub(crate) session: Session,
    /// For calls to other regions. A call that waits there would otherwise keep the records of all answers in this region.
    far: Session,
    pub(crate) far_uploads: FarUploads,
    pub(crate) local: Option<Arc<dyn LocalShards>>,
    /// Addresses for requesting the routes while no node is known.
    pub(crate) seeds: Vec<String>,
    /// The region of a client that has chosen one.
    pub(crate) region: Option<RegionId>,
    /// The first seed that has answered. A client without a choice is in its region.
    pub(crate) first_node: OnceLock<NodeId>,
    pub(crate) known: KnownOwners,
    pub(crate) homes: KnownHomes,
    pub(crate) refreshing: tokio::sync::Mutex<()>,
    /// When newer routes were last requested.
    pub(crate) renewed: RwLock<Option<Instant>>,
    pub(crate) lanes: Lanes,
    pub(crate) feeds: Feeds,
}

impl Router {
    /// A router over a running transport. `seeds` are the addresses for requesting the routes while none are known.
    pub fn new(
        config: RouterConfig,
        transport: Transport,
        session: SessionId,
        local: Option<Arc<dyn LocalShards>>,
        seeds: Vec<String>,
    ) -> Self {
        Self::in_region(config, transport, session, (local, seeds), None)
    }

    /// As [`Router::new`], for a client whose new actors live in `region`.
    pub(crate) fn in_region(
        config: RouterConfig,
        transport: Transport,
        session: SessionId,
        (local, seeds): (Option<Arc<dyn LocalShards>>, Vec<String>),
        region: Option<RegionId>,
    ) -> Self {
        let known = KnownOwners::new(config.suspect_for);
        Self {
            inner: Arc::new(Inner {
                config,
                transport,
                session: Session::new(session),
                far: Session::new(SessionId(hash_128(&[b"far", &session.0.to_be_bytes()]))),
                far_uploads: FarUploads::new(),
                local,
                seeds,
                region,
                first_node: OnceLock::new(),
                known,
                homes: KnownHomes::default(),
                refreshing: tokio::sync::Mutex::new(()),
                renewed: RwLock::new(None),
                lanes: Lanes::default(),
                feeds: Feeds::default(),
            }),
        }
    }

    /// The current routes.
    pub fn routes(&self) -> Arc<RouteMap> {
        self.inner.known.routes()
    }

    /// The last known owner of a shard.
    pub fn owner(&self, shard: ShardId) -> Option<NodeId> {
        self.inner.known.owner(shard)
    }

    /// Draws a new connection id. It is unique, and cannot be guessed without the session's id.
    pub fn draw_conn(&self) -> ConnId {
        let drawn = self.inner.session.open().0.request();
        let (session, number) = (drawn.session.0.to_be_bytes(), drawn.seq.to_be_bytes());
        ConnId(hash_128(&[b"connection", &session, &number]))
    }

    /// Sends a call to the owner of its shard and returns the reply, within the call's timeout.
    ///
    /// # Errors
    /// [`CallError::Perhaps`] when the timeout passed after an attempt that may have been executed. Otherwise the
    /// definite answer, or the reason why the last attempt failed.
    pub fn call(&self, call: RoutedCall) -> impl Future<Output = Result<CallReply, CallError>> {
        let mut call = Prepared::from(call);
        async move { self.call_prepared(&mut call).await }
    }

    /// As [`Router::call`]. The request is borrowed, so that the futures of a call hold only one copy of it.
    pub(crate) async fn call_prepared(&self, call: &mut Prepared) -> Result<CallReply, CallError> {
        let now = Instant::now();
        let (deadline, _ticket) = self.begin(call, now);
        self.deliver(&mut call.request, now, (deadline, call.patience))
            .await
    }

    /// As [`Router::call`], for a request that has an id: a node carries it for a client of an earlier release.
    ///
    /// # Errors
    /// As [`Router::call`].
    pub async fn send(
        &self,
        mut request: CallRequest,
        deadline: Instant,
        is_patient: bool,
    ) -> Result<CallReply, CallError> {
        self.deliver(&mut request, Instant::now(), (deadline, Patience::of(is_patient)))
            .await
    }

    /// How long a call with this timeout may take.
    pub(crate) fn time_limit(&self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(self.inner.config.call_timeout).min(TIMEOUT_MAX)
    }

    /// Gives a call its request id, and returns its deadline. The ticket must be held until the answer is there.
    pub(crate) fn begin(&self, call: &mut Prepared, now: Instant) -> (Instant, Option<Ticket<'_>>) {
        let deadline = now + self.time_limit(call.timeout);
        let ticket = call.needs_id.then(|| {
            let (ticket, floor) = match self.is_far(&call.request.target) {
                true => self.inner.far.open(),
                false => self.inner.session.open(),
            };
            (call.request.request, call.request.acked_below) = (ticket.request(), floor);
            ticket
        });
        (deadline, ticket)
    }

    /// Lists the actors of one shard. An owner of an earlier release only reports whether each actor is awake.
    ///
    /// # Errors
    /// As [`Router::call`].
    pub async fn list(&self, request: ListRequest, timeout: Duration) -> Result<ViewReply, CallError> {
        let deadline = Instant::now() + timeout;
        let body = encode(&request);
        let to = To {
            shard: request.shard,
            target: None,
            region: None,
            pinned: None,
            perhaps: None,
        };
        self.route(to, (deadline, Patience::Short), &mut None, None, |node, _| {
            let local = self.inner.local.as_ref().filter(|l| l.node() == node).cloned();
            let (request, body) = (request.clone(), body.clone());
            async move {
                if let Some(local) = local {
                    return local.list(request, deadline).await.map_err(Failure::from);
                }
                let left = || deadline.saturating_duration_since(Instant::now());
                match self.remote(node, kind::VIEWS, body.clone(), left()).await {
                    Err(failure) if failure.reason == NOT_SUPPORTED => {
                        let listed = self.remote::<ListReply>(node, kind::LIST, body, left());
                        listed.await.map(ViewReply::from)
                    }
                    viewed => viewed,
                }
            }
        })
        .await
    }

    /// Calls one node and waits as long as it shows signs of life. The transport watches for them.
    pub(crate) async fn remote<T: codec::Decode<()>>(
        &self,
        node: NodeId,
        kind: u8,
        body: Bytes,
        left: Duration,
    ) -> Result<T, Failure> {
        let answer = self
            .inner
            .transport
            .call(node, Class::Action, kind, body, left)
            .await;
        let answer = answer.map_err(|error| self.transport_failure(node, error))?;
        match codec::decode::<Result<T, CallError>>(&answer) {
            Ok(result) => result.map_err(Failure::from),
            Err(error) => Err(Failure::from(CallError::Perhaps {
                reason: format!("node {node} sent an answer that cannot be decoded: {error}"),
            })),
        }
    }

    /// The retry loop of all calls. `failed` is the first attempt, if it is over.
    pub(crate) async fn route<T, F, Fut>(
        &self,
        to: To<'_>,
        (deadline, patience): (Instant, Patience),
        place: &mut Option<Place<'_>>,
        mut failed: Option<(NodeId, Failure)>,
        mut attempt: F,
    ) -> Result<T, CallError>
    where
        F: FnMut(NodeId, ShardId) -> Fut,
        Fut: Future<Output = Result<T, Failure>>,
    {
        let mut pause = self.inner.config.pause_min;
        let mut tried = 0usize;
        let mut perhaps: Option<String> = None;
        let mut hint = failed.as_ref().map(|(node, _)| *node);
        let mut missing = Missing::new(patience);
        loop {
            let shard = to.shard(tried, &self.inner.known);
            let node = hint.take().or_else(|| self.pick(shard, tried));
            // The first attempt follows the earlier calls of the connection. The cache may have lost their owner for a
            // moment, and these calls may take long.
            let before = place.as_ref().filter(|_| tried == 0).and_then(Place::follows);
            let node = before
                .filter(|node| to.may_be_at(*node, &self.inner.known))
                .or(node);
            if let (Some(place), Some(node)) = (place.as_mut(), node)
                && !place.goes_to(node)
            {
                let again = Instant::now() + self.inner.config.pause_max;
                match Box::pin(place.wait(node, again.min(deadline))).await {
                    Waited::Goes => {}
                    Waited::AskAgain if Instant::now() < deadline => continue,
                    Waited::AskAgain => {
                        let reason = "timed out behind earlier calls of the same connection".into();
                        let error = CallError::Unavailable { shard, reason };
                        return Err(perhaps.map_or(error, |reason| CallError::Perhaps { reason }));
                    }
                }
            }
            tried += 1;
            let failure = match node {
                None => Failure::from(CallError::Unavailable {
                    shard,
                    reason: "no known node holds a replica".into(),
                }),
                // The transport dials such a node all the time, so the call does not have to wait for an attempt.
                Some(node) if failed.is_none() && self.is_cut_off(node) => self.not_connected(node),
                Some(node) => {
                    let result = match failed.take() {
                        Some((_, failure)) => Err(failure),
                        None => attempt(node, shard).await,
                    };
                    match result {
                        Ok(value) => {
                            self.inner.known.answered(shard, node);
                            return Ok(value);
                        }
                        Err(failure) => {
                            if let Some(place) = place {
                                place.comes_back();
                            }
                            hint = self.hint(shard, node, &failure.error);
                            failure
                        }
                    }
                }
            };
            Box::pin(self.renew_routes(node, &failure, deadline)).await;
            let may_be_known = failure.reason == NOT_SUPPORTED
                && self.inner.known.may_be_newer_elsewhere(shard, node, tried);
            let silent = node.filter(|_| failure.may_be_silence());
            let error = of_shard(failure.error, shard, may_be_known);
            if error.reaction() == Reaction::Final {
                return Err(to.final_error(perhaps, error));
            }
            metrics::counter!(CALL_RETRIES, "reason" => failure.reason).increment(1);
            tracing::debug!(%shard, asked = ?node, ?error, tried, "retrying a call");
            if let CallError::Perhaps { reason } = &error {
                perhaps = Some(reason.clone());
            }
            // A hint is followed without a pause, except at every third attempt: two nodes may name each other as
            // owner.
            let follows_hint = hint.is_some() && !tried.is_multiple_of(3);
            let pause_now = if follows_hint { Duration::ZERO } else { pause };
            let mut is_late = Instant::now() + pause_now >= deadline;
            if !is_late && !pause_now.is_zero() {
                Box::pin(tokio::time::sleep(pause_now)).await;
                pause = (pause * 2).min(self.inner.config.pause_max);
                // The pause may have taken longer than requested. An attempt without time left would only replace a
                // clear error by `Perhaps`.
                is_late = Instant::now() >= deadline;
            }
            let error = match self.long_missing(shard, silent, &mut missing) {
                Some(reason) => {
                    is_late = true;
                    perhaps = perhaps.map(|before| format!("{before}; {reason}"));
                    CallError::Unavailable { shard, reason }
                }
                None => error,
            };
            if is_late || (silent.is_some() && to.successor(&self.inner.known).is_some()) {
                // The error of the node may not say which replicas are missing.
                return Err(perhaps.map_or(error, |reason| CallError::Perhaps {
                    reason: format!("shard {shard}: {reason}"),
                }));
            }
        }
    }

    pub(crate) fn pick(&self, shard: ShardId, tried: usize) -> Option<NodeId> {
        let here = self.inner.local.as_ref().map(|local| local.node());
        let is_up = |node| here == Some(node) || self.inner.transport.is_up(node);
        self.inner.known.pick(shard, tried, here, is_up)
    }

    /// The next node to ask according to an error. Also corrects the cached owner.
    fn hint(&self, shard: ShardId, node: NodeId, error: &CallError) -> Option<NodeId> {
        match error {
            CallError::Moved { owner, .. } => {
                // A replica may still name an owner that has just failed: do not call that one again.
                let next = owner.filter(|o| *o != node && !self.inner.known.is_suspect(*o));
                self.inner.known.learn(shard, next);
                next
            }
            CallError::Unavailable { .. } | CallError::Perhaps { .. } => {
                self.inner.known.learn(shard, None);
                None
            }
            CallError::Overloaded { .. } | CallError::Failed(_) | CallError::Deadlock { .. } => None,
        }
    }
}
