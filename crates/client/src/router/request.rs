//! A request of the router: where it goes, and its bytes.

use std::sync::OnceLock;

use bytes::Bytes;
use clinch_types::{
    CallRequest, CallResponse, NodeId, Outcome, RegionId, ShardId, Target, codec, kind, wire,
};

use super::owners::KnownOwners;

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

    /// Ends the attempts in this region. After a redirect, the next one is told why an attempt here may have been executed.
    pub(crate) fn leave<T>(&self, perhaps: Option<String>, response: CallResponse<T>) -> CallResponse<T> {
        if let (Some(reason), Some(note), Outcome::Redirect(_)) = (perhaps, self.perhaps, &response.outcome) {
            note.get_or_init(|| reason);
        }
        response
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
    request.region_hint.is_some() || !shard.is_in_first_region()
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
        encode(&wire::with_hint(request))
    } else {
        encode(request)
    }
}

pub(crate) fn encode<T: codec::Encode>(value: &T) -> Bytes {
    codec::encode(value)
        .expect("a checked request is below the frame limit")
        .into()
}
