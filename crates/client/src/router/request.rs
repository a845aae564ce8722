//! A request of the router: where it goes, its id, and its bytes.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{
    CallError, CallOp, CallRequest, Grant, HomingSlot, NodeId, RegionId, ShardId, Target, codec, keyed, kind,
    planted,
};

use super::call::Patience;
use super::call::RoutedCall;
use super::failure::after;
use super::owners::KnownOwners;

/// A call that has not begun.
pub(crate) struct Prepared {
    pub(crate) request: CallRequest,
    /// Whether the request gets the next number of a session.
    pub(crate) needs_id: bool,
    pub(crate) timeout: Option<Duration>,
    pub(crate) patience: Patience,
}

impl From<RoutedCall> for Prepared {
    fn from(call: RoutedCall) -> Self {
        // An open sequence number blocks the cleanup of all later deduplication records. Calls with an idempotency key
        // or their own request id may wait for long, so they take no sequence number.
        let key = call
            .idempotency_key
            .as_deref()
            .filter(|_| !planted!("key-ignored"));
        let own = call
            .request
            .or_else(|| Some((keyed::request_id(&call.target, key?), 0)));
        let (request, acked_below) = own.unwrap_or_default();
        // An actor that waits for another region would keep its own callers waiting.
        let blocks_an_actor = call.chain.iter().any(|id| *id != Default::default());
        let patience = match Patience::of(call.is_patient) {
            Patience::Full if matches!(call.op, CallOp::Poll { .. }) => Patience::Full,
            Patience::Full if call.timeout.is_none() || blocks_an_actor => Patience::InRegion,
            patience => patience,
        };
        Self {
            request: CallRequest {
                request,
                acked_below,
                long_dedup: call.idempotency_key.is_some() || call.request.is_some(),
                target: call.target,
                op: keyed::wrap(call.op, key),
                if_active: call.if_active,
                consistency: call.consistency,
                chain: call.chain,
                params: call.params.map(Vec::from),
                trace: call.trace,
                door: call.door,
                homing: HomingSlot::default(),
            },
            needs_id: own.is_none(),
            timeout: call.timeout,
            patience,
        }
    }
}

/// Where a request goes.
#[derive(Clone, Copy)]
pub(crate) struct To<'a> {
    pub(crate) shard: ShardId,
    /// Its actor. `None` if the request is for the shard.
    pub(crate) target: Option<&'a Target>,
    /// The region that is asked for the actor. `None` if only one can have it.
    pub(crate) region: Option<RegionId>,
    /// The region that the namespace was pinned to when `region` was chosen.
    pub(crate) pinned: Option<RegionId>,
    /// Gets the reason why an attempt may have been executed, if a later one is answered with another region.
    pub(crate) perhaps: Option<&'a OnceLock<String>>,
}

impl<'a> To<'a> {
    pub(crate) fn actor(shard: ShardId, request: &'a CallRequest) -> Self {
        Self {
            shard,
            target: Some(&request.target),
            region: None,
            pinned: None,
            perhaps: None,
        }
    }

    /// The other region that has taken over the namespace since the call began.
    pub(crate) fn successor(&self, known: &KnownOwners) -> Option<RegionId> {
        let (Target::Key { namespace, .. }, asked) = (self.target?, self.region?) else {
            return None;
        };
        let home = *known.several_homes()?.pinned.get(namespace)?;
        (home != asked && Some(home) != self.pinned).then_some(home)
    }

    /// The error of a call whose last attempt has a final answer. `perhaps` is why an earlier one may have been executed.
    pub(crate) fn final_error(&self, perhaps: Option<String>, error: CallError) -> CallError {
        if let (Some(reason), Some(note), Some(_)) = (&perhaps, self.perhaps, Grant::of(&error)) {
            note.get_or_init(|| reason.clone());
        }
        after(perhaps, error)
    }

    /// Whether an attempt in an earlier region has an unknown outcome.
    pub(crate) fn was_unsure(&self) -> bool {
        self.perhaps.is_some_and(|reason| reason.get().is_some())
    }

    /// Whether a node may have the shard: it responds, and is in the region that is asked.
    pub(crate) fn may_be_at(&self, node: NodeId, known: &KnownOwners) -> bool {
        let is_in = |region| known.maps().1.nodes.get(&node) == Some(&region);
        !known.is_suspect(node) && self.region.is_none_or(is_in)
    }

    /// The shard to ask now. A split may have moved the actor since the last attempt, and its namespace may have become known.
    pub(crate) fn shard(&self, tried: usize, known: &KnownOwners) -> ShardId {
        self.target
            .filter(|_| tried > 0)
            .and_then(|target| known.shard_in(target, self.region))
            .unwrap_or(self.shard)
    }
}

/// Whether a request for this shard says where its key may belong.
pub(crate) fn is_aimed(request: &CallRequest, shard: ShardId) -> bool {
    request.homing.0.is_some() || !shard.is_in_first_region()
}

/// The kind of a call for this shard, on the wire.
pub(crate) fn kind_for(shard: ShardId, request: &CallRequest) -> u8 {
    match is_aimed(request, shard) {
        true => kind::AIMED,
        false if request.op.is_look() => kind::LOOK,
        false => kind::CALL,
    }
}

/// The body or the header of a request for this shard.
pub(crate) fn encode_for(shard: ShardId, request: &CallRequest) -> Bytes {
    if is_aimed(request, shard) {
        encode(&(request.homing.0, request))
    } else {
        encode(request)
    }
}

pub(crate) fn encode<T: codec::Encode>(value: &T) -> Bytes {
    codec::encode(value)
        .expect("a checked request is below the frame limit")
        .into()
}
