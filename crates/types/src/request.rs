//! The request of a call, as the gateway, the router and the shard share it.
//!
//! Invariant: each field has one meaning.
//! Not here: targets and operations (`call`), the bytes (`wire`).

use crate::{
    ActorError, ActorId, CallNames, CallOp, ClientContext, Consistency, RegionHint, RequestId, Target, limits,
};

/// One call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallRequest {
    /// The same for all retries. A request with the default id is not deduplicated.
    pub id: RequestId,
    /// How the owner recognises a retry.
    pub dedup: Dedup,
    /// The actor to call.
    pub target: Target,
    /// The operation.
    pub op: CallOp,
    /// Whether to call the actor only if it is awake; otherwise the call fails with `actor.not_active`.
    pub if_active: bool,
    /// How fresh a read must be.
    pub consistency: Consistency,
    /// The actors that are blocked until this call is answered, outermost first.
    pub chain: Vec<ActorId>,
    /// Whether an actor awaits the answer although the chain is empty, as its background work does. That actor cannot sleep meanwhile.
    pub has_unblocked_caller: bool,
    /// What the target derives its keys for side effects from, in place of the id. Only without `client` and `params`.
    pub cause: Option<Box<RequestId>>,
    /// The client, if the call came through a gateway or over a connection.
    pub client: Option<Box<ClientContext>>,
    /// CBOR of the connection parameters, for the connection hooks.
    pub params: Option<Vec<u8>>,
    /// W3C trace context (trace id, parent span id, flags); all zero when absent.
    pub trace: [u8; 25],
    /// Where the key may belong, in a cluster with several regions.
    pub region_hint: Option<RegionHint>,
    /// Set if a turn awaits the call, and may run again. Only in a cluster with the newest layout.
    pub names: Option<Box<CallNames>>,
}

/// Where the id of a request comes from, and so how long its answer is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dedup {
    /// The router numbers the request in one of its sessions. The answer is kept for the short window.
    Session {
        /// The caller has the answers to all requests of the session with a lower number. Numbers begin at 1.
        acked_below: u64,
    },
    /// A retry of such a request whose earlier attempt may still arrive. The owner records its result even if it has no effect, so that
    /// the earlier attempt cannot take effect afterwards.
    UncertainRetry,
    /// The caller has chosen the id, as for an idempotency key. The answer is kept for the long window (24 h).
    OwnId {
        /// As in a session, but less than the number of this request.
        acked_below: u64,
    },
    /// A send from an outbox. It acknowledges all earlier sends of its queue, and its answer is kept for the long window.
    Send,
}

impl Dedup {
    /// For an id that belongs to no sequence of requests.
    pub const STANDALONE: Self = Self::OwnId { acked_below: 0 };

    /// Whether the answer is kept for the long window.
    pub fn is_long(self) -> bool {
        matches!(self, Self::OwnId { .. } | Self::Send)
    }
}

impl CallRequest {
    /// A request with every option at its default. The router gives it an id.
    pub fn new(target: Target, op: CallOp) -> Self {
        Self {
            id: RequestId::default(),
            dedup: Dedup::Session { acked_below: 0 },
            target,
            op,
            if_active: false,
            consistency: Consistency::Linearizable,
            chain: Vec::new(),
            has_unblocked_caller: false,
            cause: None,
            client: None,
            params: None,
            trace: [0; 25],
            region_hint: None,
            names: None,
        }
    }

    /// Whether it still needs a number in a session.
    pub fn needs_id(&self) -> bool {
        self.id.seq == 0 && matches!(self.dedup, Dedup::Session { .. })
    }

    /// Gives it a number in a session.
    pub fn set_id(&mut self, id: RequestId, acked_below: u64) {
        (self.id, self.dedup) = (id, Dedup::Session { acked_below });
    }

    /// Keeps the default id. For a call that may be repeated, and may wait for long: its open number would keep the owners from deleting
    /// the later answers of the session.
    pub fn skip_dedup(&mut self) {
        (self.id, self.dedup) = (RequestId::default(), Dedup::STANDALONE);
    }

    /// The answers to all requests of its session with a lower number may be deleted.
    pub fn acked_below(&self) -> u64 {
        match self.dedup {
            Dedup::Session { acked_below } | Dedup::OwnId { acked_below } => acked_below,
            Dedup::UncertainRetry => 0,
            Dedup::Send => self.id.seq,
        }
    }

    /// The request for a retry whose earlier attempt may still arrive.
    pub fn as_uncertain_retry(&self) -> Self {
        let may_write = matches!(
            self.op,
            CallOp::Action { .. }
                | CallOp::Push { .. }
                | CallOp::Create
                | CallOp::Destroy
                | CallOp::Http(_)
                | CallOp::Keyed(_)
        );
        let mut retry = self.clone();
        if may_write && !self.dedup.is_long() {
            retry.dedup = Dedup::UncertainRetry;
        }
        retry
    }

    /// The id, if it has one and is such a retry.
    pub fn id_of_uncertain_retry(&self) -> Option<RequestId> {
        (self.dedup == Dedup::UncertainRetry && self.id.seq > 0).then_some(self.id)
    }

    /// The id, if it has one and comes from an outbox.
    pub fn id_of_send(&self) -> Option<RequestId> {
        (self.dedup == Dedup::Send && self.id.seq > 0).then_some(self.id)
    }

    /// Whether an actor awaits the answer, blocked or not.
    pub fn is_awaited_by_actor(&self) -> bool {
        self.has_unblocked_caller || !self.chain.is_empty()
    }

    /// Its operation, or those of the sends in its batch.
    pub fn ops(&self) -> impl Iterator<Item = &CallOp> {
        let (single, sends) = match &self.op {
            CallOp::SendBatch(batch) => (None, &batch.0[..]),
            op => (Some(op), &[][..]),
        };
        sends.iter().map(|send| &send.op).chain(single)
    }

    /// Checks the limits of a request from outside.
    ///
    /// # Errors
    /// `actor.invalid_request`, `actor.key_too_large` and similar errors, naming value and limit.
    pub fn check(&self) -> Result<(), ActorError> {
        self.target.check()?;
        if let CallOp::Action { name, args } = &self.op {
            crate::call::check_action(name, args)?;
        }
        let params_max = match self.op {
            CallOp::Connect { .. } => limits::STORED_PARAMS_MAX,
            _ => limits::PARAMS_MAX,
        };
        if let Some(len) = self.params.as_ref().map(Vec::len)
            && len > params_max
        {
            return Err(ActorError::too_long("connection parameters", len, params_max));
        }
        if let Some(client) = &self.client {
            client.check()?;
        }
        self.op.check_others()?;
        if self.chain.len() > limits::CHAIN_MAX {
            return Err(ActorError::too_long(
                "call chain",
                self.chain.len(),
                limits::CHAIN_MAX,
            ));
        }
        Ok(())
    }
}

/// Several sends of one queue, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendBatch(pub Vec<BatchedSend>);

/// What differs among the sends of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchedSend {
    /// The number in its request id.
    pub number: u64,
    /// The operation, which is not a batch.
    pub op: CallOp,
    /// As [`CallRequest::cause`].
    pub cause: Option<Box<RequestId>>,
}

impl BatchedSend {
    /// The request that this send would be if it came alone.
    pub fn into_request(self, batch: &CallRequest) -> CallRequest {
        CallRequest {
            id: RequestId {
                session: batch.id.session,
                seq: self.number,
            },
            op: self.op,
            cause: self.cause,
            ..batch.clone()
        }
    }
}
