//! The record of how far a group's data in the state store has been applied.

use bincode::{Decode, Encode};
use clinch_types::codec;

use crate::digest::StoredDigest;
use crate::raft::{LogId, StoredMembership};
use crate::wire::{LogIdWire, StoredMembershipWire, WireError};

/// How far a group has been applied.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Applied {
    /// The last entry whose effects are included.
    pub(crate) log_id: Option<LogId>,
    /// The last membership up to that entry.
    pub(crate) membership: StoredMembership,
    /// Effects up to this index may be partly included: the group must not be served before this index is applied. Set
    /// by a snapshot, which is taken while writes continue, and by a checkpoint of more than one batch.
    pub(crate) fuzzy_end: Option<u64>,
}

#[derive(Debug, Encode, Decode)]
struct AppliedWire {
    log_id: Option<LogIdWire>,
    membership: StoredMembershipWire,
    fuzzy_end: Option<u64>,
}

impl Applied {
    /// The digest follows the other fields. A store that is not verified has none, nor has one of an early release.
    pub(crate) fn encode_with(&self, digest: Option<&StoredDigest>) -> Result<Vec<u8>, WireError> {
        let wire = AppliedWire {
            log_id: self.log_id.map(LogIdWire::from),
            membership: (&self.membership).into(),
            fuzzy_end: self.fuzzy_end,
        };
        Ok(digest.map_or_else(|| codec::encode(&wire), |digest| codec::encode(&(&wire, digest)))?)
    }

    pub(crate) fn decode_with(bytes: &[u8]) -> Result<(Self, Option<StoredDigest>), WireError> {
        let (wire, digest): (AppliedWire, _) = match codec::decode(bytes) {
            Ok((wire, digest)) => (wire, Some(digest)),
            Err(_) => (codec::decode(bytes)?, None),
        };
        let applied = Self {
            log_id: wire.log_id.map(LogId::from),
            membership: wire.membership.try_into()?,
            fuzzy_end: wire.fuzzy_end,
        };
        Ok((applied, digest))
    }

    /// The index of the last entry.
    pub(crate) fn index(&self) -> Option<u64> {
        self.log_id.map(|id| id.index)
    }

    /// Whether the data shows the state at one moment.
    pub(crate) fn is_whole(&self) -> bool {
        self.fuzzy_end
            .is_none_or(|end| self.index().is_some_and(|index| index >= end))
    }
}
