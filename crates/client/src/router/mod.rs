//! The router: sends a call to the owner of its shard, and follows the owner when it changes.
//!
//! Invariant: a retry keeps the request id. If any attempt may have been executed, the error is `Perhaps`. Routes are
//! hints: answers correct a wrong route, without polling.
//! Not here: the content of calls (`actor`), the choice of owners (the shards), the attempts of calls (`delivery`) and of raw HTTP
//! requests (`raw`).

mod call;
mod delivery;
mod failure;
mod find;
mod follow;
mod lookup;
mod ordering;
mod owners;
mod raw;
mod regions;
pub(crate) mod request;
mod routes;
mod unreachable;

use std::future::Future;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
pub use clinch_actor::BoxFuture;
use clinch_transport::{Class, Transport};
use clinch_types::{
    CallError, CallReply, CallRequest, CallResponse, ConnId, ListRequest, NodeId, Reaction, RegionId,
    RouteMap, SessionId, ShardId, ViewReply, codec, hash_128, kind,
};
use parking_lot::RwLock;
use tokio::time::Instant;

use crate::exchange::FarUploads;
use crate::metric_names::CALL_RETRIES;
use crate::session::{Sessions, Ticket};
use call::Patience;
pub use call::{LocalShards, RoutedCall, RouterConfig};
use failure::{Attempt, Failure, NOT_SUPPORTED, after, failure_in, of_shard, unknown};
pub use find::{FindCursor, FindStep};
pub use follow::Feed;
use ordering::{CallOrder, Place, Waited};
use owners::KnownOwners;
use regions::feeds::Feeds;
use regions::homes::KnownHomes;
use request::{To, encode};
use unreachable::Missing;

/// Longer timeouts count as this one, so that a deadline cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Routes calls. Cheap to clone.
#[derive(Clone)]
pub struct Router {
    inner: Arc<Inner>,
}

struct Inner {
    config: RouterConfig,
    transport: Transport,
    near: Sessions,
    /// For calls to other regions. A call that waits there would otherwise keep the records of all answers in this region.
    far: Sessions,
    far_uploads: FarUploads,
    local: Option<Arc<dyn LocalShards>>,
    /// Addresses for requesting the routes while no node is known.
    seeds: Vec<String>,
    /// The region of a client that has chosen one.
    region: Option<RegionId>,
    /// The first seed that has answered. A client without a choice is in its region.
    first_node: OnceLock<NodeId>,
    known: KnownOwners,
    homes: KnownHomes,
    refreshing: tokio::sync::Mutex<()>,
    /// When newer routes were last requested.
    renewed: RwLock<Option<Instant>>,
    order: CallOrder,
    feeds: Feeds,
    remote_calls: AtomicU64,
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
                near: Sessions::new(session),
                far: Sessions::new(SessionId(hash_128(&[b"far", &session.0.to_be_bytes()]))),
                far_uploads: FarUploads::new(),
                local,
                seeds,
                region,
                first_node: OnceLock::new(),
                known,
                homes: KnownHomes::default(),
                refreshing: tokio::sync::Mutex::new(()),
                renewed: RwLock::new(None),
                order: CallOrder::default(),
                feeds: Feeds::default(),
                remote_calls: AtomicU64::new(0),
            }),
        }
    }

    /// The current routes.
    pub fn routes(&self) -> Arc<RouteMap> {
        self.inner.known.routes()
    }

    /// How many calls this router has sent to other nodes, retries included. For tests.
    #[doc(hidden)]
    pub fn remote_calls(&self) -> u64 {
        self.inner.remote_calls.load(Ordering::Relaxed)
    }

    /// The last known owner of a shard.
    pub fn owner(&self, shard: ShardId) -> Option<NodeId> {
        self.inner.known.owner(shard)
    }

    /// Draws a new connection id. It is unique, and cannot be guessed without the session's id.
    pub fn draw_conn(&self) -> ConnId {
        let drawn = self.inner.near.open(Instant::now()).0.request();
        let (session, number) = (drawn.session.0.to_be_bytes(), drawn.seq.to_be_bytes());
        ConnId(hash_128(&[b"connection", &session, &number]))
    }

    /// Sends a call to the owner of its shard and returns the reply, within the call's timeout.
    ///
    /// # Errors
    /// [`CallError::Perhaps`] when the timeout passed after an attempt that may have been executed. Otherwise the
    /// definite answer, or the reason why the last attempt failed.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` would hold the call twice")]
    pub fn call(&self, mut call: RoutedCall) -> impl Future<Output = Result<CallReply, CallError>> {
        async move { self.respond(&mut call).await.into_result() }
    }

    /// As [`Router::call`], with the whole response. The call is borrowed, so that its futures hold only one copy of it.
    pub async fn respond(&self, call: &mut RoutedCall) -> CallResponse {
        let (now, patience) = (Instant::now(), call.patience());
        let (deadline, _ticket) = self.begin(call, now);
        self.deliver(&mut call.request, now, (deadline, patience)).await
    }

    /// As [`Router::respond`], for a request that has an id: a node carries it for a client that does not know its region yet.
    pub async fn send(&self, mut request: CallRequest, deadline: Instant, is_patient: bool) -> CallResponse {
        self.deliver(&mut request, Instant::now(), (deadline, Patience::of(is_patient)))
            .await
    }

    /// How long a call with this timeout may take.
    pub(crate) fn time_limit(&self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(self.inner.config.call_timeout).min(TIMEOUT_MAX)
    }

    /// Gives a call its request id, and returns its deadline. The ticket must be held until the answer is there.
    pub(crate) fn begin(&self, call: &mut RoutedCall, now: Instant) -> (Instant, Option<Ticket<'_>>) {
        let deadline = now + self.time_limit(call.timeout);
        let ticket = call.request.needs_id().then(|| {
            let (ticket, floor) = match self.is_far(&call.request.target) {
                true => self.inner.far.open(now),
                false => self.inner.near.open(now),
            };
            call.request.set_id(ticket.request(), floor);
            ticket
        });
        (deadline, ticket)
    }

    /// Lists the actors of one shard.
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
        self.route(to, (deadline, Patience::Short), &mut None, None, |node, _, _| {
            let local = self.inner.local.as_ref().filter(|l| l.node() == node).cloned();
            let (request, body) = (request.clone(), body.clone());
            async move {
                if let Some(local) = local {
                    return Ok(local.list(request, deadline).await.into());
                }
                let left = deadline.saturating_duration_since(Instant::now());
                Ok(self
                    .remote::<ViewReply>(node, kind::VIEWS, body, left)
                    .await?
                    .into())
            }
        })
        .await
        .into_result()
    }

    /// Calls one node and waits as long as it shows signs of life. The transport watches for them.
    pub(crate) async fn remote<T: codec::Decode<()>>(
        &self,
        node: NodeId,
        kind: u8,
        body: Bytes,
        left: Duration,
    ) -> Result<Result<T, CallError>, Failure> {
        self.inner.remote_calls.fetch_add(1, Ordering::Relaxed);
        let answer = self
            .inner
            .transport
            .call(node, Class::Action, kind, body, left)
            .await;
        let answer = answer.map_err(|error| Failure::of_transport(&self.inner.known, node, error))?;
        codec::decode(&answer).map_err(|error| {
            Failure::from(CallError::Perhaps {
                reason: format!("node {node} sent an answer that cannot be decoded: {error}"),
            })
        })
    }

    /// The retry loop of all calls. `first` is the first attempt, if it is over. `attempt` is told whether an earlier one may still arrive.
    pub(crate) async fn route<T, F, Fut>(
        &self,
        to: To<'_>,
        (deadline, patience): (Instant, Patience),
        place: &mut Option<Place<'_>>,
        mut first: Option<(NodeId, Box<Attempt<T>>)>,
        mut attempt: F,
    ) -> CallResponse<T>
    where
        F: FnMut(NodeId, ShardId, bool) -> Fut,
        Fut: Future<Output = Attempt<T>>,
    {
        let mut pause = self.inner.config.pause_min;
        let mut tried = 0usize;
        let mut perhaps: Option<String> = None;
        let mut hint = first.as_ref().map(|(node, _)| *node);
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
                        return CallResponse::failed(
                            perhaps.map_or(error, |reason| CallError::Perhaps { reason }),
                        );
                    }
                }
            }
            tried += 1;
            let mut idempotency = None;
            let failure = match node {
                None => Failure::from(CallError::Unavailable {
                    shard,
                    reason: "no known node holds a replica".into(),
                }),
                // The transport dials such a node all the time, so the call does not have to wait for an attempt.
                Some(node) if first.is_none() && self.is_cut_off(node) => self.not_connected(node),
                Some(node) => {
                    let result = match first.take() {
                        Some((_, result)) => *result,
                        None => attempt(node, shard, perhaps.is_some() || to.was_unsure()).await,
                    };
                    self.note_attempt(shard, node, &result, place);
                    let failure;
                    (failure, idempotency) = match failure_in(result) {
                        ControlFlow::Continue(failed) => failed,
                        ControlFlow::Break(response) => return to.leave(perhaps, response),
                    };
                    hint = self.hint(shard, node, &failure.error);
                    failure
                }
            };
            Box::pin(self.renew_routes(node, &failure, deadline)).await;
            let may_be_known = failure.reason == NOT_SUPPORTED
                && self.inner.known.may_be_newer_elsewhere(shard, node, tried);
            let silent = node.filter(|_| failure.may_be_silence());
            let error = of_shard(failure.error, shard, may_be_known);
            if error.reaction() == Reaction::Final {
                return CallResponse::failed(after(perhaps, error)).with_idempotency(idempotency);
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
            // The owner had the call until its time was up, so the actor is the first suspect.
            let mut is_unanswered = matches!(error, CallError::Perhaps { .. }) && Instant::now() >= deadline;
            if !is_late && !pause_now.is_zero() {
                Box::pin(tokio::time::sleep(pause_now)).await;
                pause = (pause * 2).min(self.inner.config.pause_max);
                // The pause may have taken longer than requested. An attempt without time left would only replace a
                // clear error by `Perhaps`.
                is_late = Instant::now() >= deadline;
            }
            let error = match self.long_missing(shard, silent, &mut missing) {
                Some(reason) => {
                    (is_late, is_unanswered) = (true, false);
                    perhaps = perhaps.map(|before| format!("{before}; {reason}"));
                    CallError::Unavailable { shard, reason }
                }
                None => error,
            };
            if is_late || (silent.is_some() && to.successor(&self.inner.known).is_some()) {
                // The error of the node may not say which replicas are missing.
                let asked = to.target.zip(node).filter(|_| is_unanswered);
                return CallResponse::failed(perhaps.map_or(error, |reason| unknown(&reason, shard, asked)));
            }
        }
    }

    /// Remembers the owner after a success. Otherwise the call is no longer on its way, for the order of its connection.
    fn note_attempt<T>(
        &self,
        shard: ShardId,
        node: NodeId,
        attempt: &Attempt<T>,
        place: &mut Option<Place<'_>>,
    ) {
        if matches!(attempt, Ok(response) if response.reply().is_some()) {
            self.inner.known.answered(shard, node);
        } else if let Some(place) = place {
            place.comes_back();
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
