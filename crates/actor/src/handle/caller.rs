//! The interface between typed handles and the code that carries their calls: the node's router, the Rust client, a
//! test.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{
    ActorId, CallNames, CallOp, CallReply, CallRequest, ClientContext, ConnId, Consistency, Dedup, PlainCall,
    RegionId, RequestId, Target, TraceContext, keyed, planted,
};

use crate::{Body, Error};

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The outcome of a raw HTTP request: the reply, and the body of the response if it is streamed.
pub type Answered = (CallReply, Option<Body>);

/// The result of a call, and whether its target has stored it under the [names](OutgoingCall::names) of the call.
pub type Replied<T = CallReply> = (Result<T, Error>, bool);

/// Carries calls to their actors.
pub trait Caller: Send + Sync + 'static {
    /// Returns the reply or an error; never waits without bound. Retries happen inside, all under one request id.
    fn call(&self, call: OutgoingCall) -> BoxFuture<'static, Result<CallReply, Error>>;

    /// As [`Caller::call`], for a call that a turn awaits. Without word from the target, each reply counts as stored.
    fn call_of_turn(&self, call: OutgoingCall) -> BoxFuture<'static, Replied> {
        let answer = self.call(call);
        Box::pin(async move {
            let result = answer.await;
            let is_stored = result.is_ok();
            (result, is_stored)
        })
    }

    /// As [`Caller::call`], for an action without options. Callers that send it over the network save its conversion.
    fn call_plain(
        &self,
        call: PlainCall,
        timeout: Option<Duration>,
    ) -> BoxFuture<'static, Result<CallReply, Error>> {
        self.call(OutgoingCall::plain(call, timeout))
    }

    /// As [`Caller::call`] for a raw HTTP request. `body` is the request's body if it is streamed; the result has the
    /// response's body if that is streamed. Callers that cannot stream bodies return `actor.not_supported`.
    fn exchange(
        &self,
        call: OutgoingCall,
        body: Option<Body>,
    ) -> BoxFuture<'static, Result<Answered, Error>> {
        drop((call, body));
        Box::pin(std::future::ready(Err(crate::handle::fetch::no_exchanges())))
    }

    /// The number of the region with this name. `None` in a cluster with one region.
    ///
    /// # Errors
    /// When the cluster has no region with this name.
    fn region(&self, _name: &str) -> Result<Option<RegionId>, Error> {
        Ok(None)
    }

    /// A new connection id that is unique and cannot be guessed. `None` if the caller supports no connections.
    fn draw_conn(&self) -> Option<ConnId> {
        None
    }
}

/// One call, as a handle passes it to its [`Caller`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutgoingCall {
    /// The actor to call.
    pub target: Target,
    /// The operation.
    pub op: CallOp,
    /// The maximum wait. `None` is the default of the [`Caller`].
    pub timeout: Option<Duration>,
    /// The user's name for this request. The answer is remembered for the long deduplication window.
    pub idempotency_key: Option<String>,
    /// How fresh a read must be.
    pub consistency: Consistency,
    /// Whether the call fails if the actor is asleep.
    pub if_active: bool,
    /// The actors that wait for this call, outermost first. Detects deadlocks.
    pub chain: Vec<ActorId>,
    /// As [`CallRequest::has_unblocked_caller`].
    pub has_unblocked_caller: bool,
    /// As [`CallRequest::cause`].
    pub cause: Option<Box<RequestId>>,
    /// CBOR of the connection parameters.
    pub params: Option<Bytes>,
    /// The request id, where the caller numbers its calls itself. `None` draws a new one.
    pub request: Option<OwnRequest>,
    /// How the call reaches the actor, when it opens a connection or travels over one.
    pub client: Option<Box<ClientContext>>,
    /// The span of the caller.
    pub trace: Option<TraceContext>,
    /// As [`CallRequest::names`].
    pub names: Option<Box<CallNames>>,
}

impl OutgoingCall {
    /// A call with every option at its default.
    pub fn new(target: Target, op: CallOp) -> Self {
        Self {
            target,
            op,
            timeout: None,
            idempotency_key: None,
            consistency: Consistency::default(),
            if_active: false,
            chain: Vec::new(),
            has_unblocked_caller: false,
            cause: None,
            params: None,
            request: None,
            client: None,
            trace: None,
            names: None,
        }
    }

    /// Its request. Calls with an idempotency key or their own id, and polls, may wait for long, so they take no number in a session.
    pub fn into_request(self) -> CallRequest {
        let key = self
            .idempotency_key
            .as_deref()
            .filter(|_| !planted!("key-ignored"));
        let mut request = CallRequest {
            if_active: self.if_active,
            consistency: self.consistency,
            chain: self.chain,
            has_unblocked_caller: self.has_unblocked_caller,
            cause: self.cause,
            names: self.names,
            client: self.client,
            trace: self.trace.map_or([0; 25], TraceContext::to_bytes),
            params: self.params.map(Vec::from),
            ..CallRequest::new(self.target, keyed::wrap(self.op, key))
        };
        if let Some(own) = self.request {
            (request.id, request.dedup) = (own.id, own.dedup);
        } else if matches!(request.op, CallOp::Poll { .. }) {
            request.skip_dedup();
        } else if let Some(key) = key {
            (request.id, request.dedup) = (keyed::request_id(&request.target, key), Dedup::STANDALONE);
        }
        request
    }

    /// The general form of an action without options.
    pub fn plain(call: PlainCall, timeout: Option<Duration>) -> Self {
        let (target, op) = call.into_parts();
        Self {
            timeout,
            ..Self::new(target, op)
        }
    }
}

/// A request id that the caller has chosen, not the router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnRequest {
    /// The id.
    pub id: RequestId,
    /// How the owner recognises a retry.
    pub dedup: Dedup,
}
