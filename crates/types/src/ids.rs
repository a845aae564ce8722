//! Identifiers. Each is a separate type, so that a shard id cannot be used as a node id.

use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    };
}

id!(
    /// Identifies a node permanently. Never reused, not even after the node has left.
    NodeId(u64),
    "{}"
);
id!(
    /// The number of a node's start. Grows at each start.
    Incarnation(u64),
    "{}"
);
id!(
    /// A fixed group of slots with one Raft group.
    ShardId(u32),
    "{}"
);
id!(
    /// One of the 1,024 fixed hash buckets of keys. Slots are grouped into shards.
    Slot(u16),
    "{}"
);
id!(
    /// The ownership number of a shard: the Raft term of its leader. It grows at each change of owner. Writes of an
    /// older epoch are refused.
    Epoch(u64),
    "{}"
);
id!(
    /// A set of nodes close to each other that hold a shard's replicas. A cluster with one region only has region `0`.
    RegionId(u16),
    "{}"
);
id!(
    /// The number of committed turns of an actor. Grows by one with each committed turn.
    Version(u64),
    "{}"
);

impl ShardId {
    /// Whether the shard is in the first region of its cluster. The shards of the others have a number of their region in the
    /// upper half of their ids.
    pub fn is_in_first_region(self) -> bool {
        self.0 >> 16 == 0
    }

    /// Whether both shards are in the same region.
    pub fn is_in_region_of(self, other: Self) -> bool {
        self.0 >> 16 == other.0 >> 16
    }
}

impl Slot {
    /// The number of slots. It is the same in every cluster and never changes, so a key never changes its slot.
    pub const COUNT: u16 = 1024;
}

id!(
    /// Identifies a cluster. Drawn when the cluster is created. Prevents nodes of different clusters from connecting.
    ClusterId(u128),
    "{:032x}"
);

id!(
    /// Identifies a source of requests (a client, a gateway) during one run of its process. Drawn at random.
    SessionId(u128),
    "{:032x}"
);

/// Identifies one request. A retry has the same id, so the request takes effect at most once.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode, Serialize, Deserialize,
)]
pub struct RequestId {
    /// The session that sent the request.
    pub session: SessionId,
    /// The session's sequence number, from 1.
    pub seq: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.session, self.seq)
    }
}

/// Identifies an actor. The id of a destroyed actor is never reused.
///
/// 16 bytes: region (2), slot (2), unique part (12). With region and slot a call can be routed without a look-up. As
/// text: 32 lower-case hexadecimal digits, safe in paths and in WebSocket sub-protocols.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Default)]
pub struct ActorId([u8; 16]);

impl ActorId {
    /// Builds an id from region, slot and the low 96 bits of `unique`.
    pub fn new(region: RegionId, slot: Slot, unique: u128) -> Self {
        let mut bytes = unique.to_be_bytes();
        bytes[..2].copy_from_slice(&region.0.to_be_bytes());
        bytes[2..4].copy_from_slice(&slot.0.to_be_bytes());
        Self(bytes)
    }

    /// Builds an id from its 16 bytes. Refuses a slot that does not exist.
    pub fn from_bytes(bytes: [u8; 16]) -> Result<Self, ActorIdError> {
        let id = Self(bytes);
        if id.slot().0 >= Slot::COUNT {
            return Err(ActorIdError::Slot { slot: id.slot().0 });
        }
        Ok(id)
    }

    /// The bytes, big-endian, for use in storage keys.
    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// The home region.
    pub fn region(&self) -> RegionId {
        RegionId(u16::from_be_bytes([self.0[0], self.0[1]]))
    }

    /// The slot. The cluster's slot table maps it to a shard.
    pub fn slot(&self) -> Slot {
        Slot(u16::from_be_bytes([self.0[2], self.0[3]]))
    }
}

impl fmt::Display for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorId({self})")
    }
}

/// Why a text or byte string is not an actor id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ActorIdError {
    /// Not 32 hexadecimal digits.
    #[error("an actor id is 32 hexadecimal digits, got {len} characters")]
    Text {
        /// Length of the text, in characters.
        len: usize,
    },
    /// The slot part is out of range.
    #[error("actor id names slot {slot}, there are only {}", Slot::COUNT)]
    Slot {
        /// The invalid slot.
        slot: u16,
    },
}

impl FromStr for ActorId {
    type Err = ActorIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || ActorIdError::Text {
            len: text.chars().count(),
        };
        if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(bad());
        }
        let value = u128::from_str_radix(text, 16).map_err(|_| bad())?;
        Self::from_bytes(value.to_be_bytes())
    }
}

crate::serde_as_text!(ActorId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_actor_id_survives_its_text_and_keeps_region_and_slot() {
        let id = ActorId::new(RegionId(7), Slot(1023), 0x0123_4567_89ab_cdef_0011_2233);
        assert_eq!(id.to_string(), "000703ff0123456789abcdef00112233");
        assert_eq!(id.to_string().parse::<ActorId>(), Ok(id));
        assert_eq!((id.region(), id.slot()), (RegionId(7), Slot(1023)));
    }

    #[test]
    fn text_that_is_no_actor_id_is_refused_by_name() {
        assert_eq!("x".parse::<ActorId>(), Err(ActorIdError::Text { len: 1 }));
        assert_eq!(
            "+00703ff0123456789abcdef00112233".parse::<ActorId>(),
            Err(ActorIdError::Text { len: 32 })
        );
        assert_eq!(
            "00000400000000000000000000000000".parse::<ActorId>(),
            Err(ActorIdError::Slot { slot: 1024 })
        );
    }
}
