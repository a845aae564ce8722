//! The bytes of Raft's messages between nodes.
//!
//! Invariant: the bytes never change, because nodes of different releases talk to each other. So each type of openraft is converted to
//! a type of this module, whose fields are encoded in their order. A new version of openraft can change only the conversions.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::codec;
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::raft::{
    Entry, EntryPayload, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote, log_id, term_of,
};
use crate::wire::{MembershipWire, WireError};
use crate::{Batch, TypeConfig};

/// A value that nodes send to each other.
pub trait Message: Sized {
    /// The type that is encoded.
    type Wire: Serialize + DeserializeOwned;

    /// Converts the value for sending.
    fn to_wire(&self) -> Self::Wire;

    /// Converts what was received.
    ///
    /// # Errors
    /// When it is not a possible value.
    fn from_wire(wire: Self::Wire) -> Result<Self, WireError>;
}

/// Encodes a message, without a format byte.
///
/// # Errors
/// Only when it exceeds the maximum frame size.
pub fn encode(message: &impl Message) -> Result<Vec<u8>, WireError> {
    Ok(codec::encode_serde(&message.to_wire())?)
}

/// Decodes what [`encode`] wrote.
///
/// # Errors
/// See [`WireError`].
pub fn decode<M: Message>(bytes: &[u8]) -> Result<M, WireError> {
    M::from_wire(codec::decode_serde(bytes)?)
}

/// The answer to an append. It is relative to the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Appended {
    /// The replica has synced all entries.
    All,
    /// The replica has synced the entries up to this one.
    UpTo(Option<LogId>),
    /// The replica lacks the entry before the sent ones.
    Conflict,
    /// The replica follows a later vote.
    HigherVote(Vote),
}

/// A request for a vote. Unlike that of openraft, it does not name the leader that has asked for a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidacy {
    vote: Vote,
    last: Option<LogId>,
    is_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for Candidacy {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl Candidacy {
    /// The request for a voter whose own vote is `own`.
    ///
    /// The target of a transfer stands in the term after that of its leader, and a term has one leader. So a voter that follows a leader
    /// in that term follows the one that has asked for the transfer. The lease of any other leader stays valid.
    pub fn for_voter(self, own: Vote) -> VoteRequest<TypeConfig> {
        let is_next_term = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last,
            leadership_transfer_from: (self.is_transfer && own.committed && is_next_term).then_some(own),
        }
    }
}

/// The types that are encoded. They are public only because they are named in the trait.
mod sent {
    use super::{BTreeMap, BTreeSet, Batch, Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    pub struct LogId {
        pub(super) term: u64,
        pub(super) index: u64,
    }

    #[derive(Serialize, Deserialize)]
    pub struct Vote {
        pub(super) term: u64,
        /// Never `None`.
        pub(super) node: Option<u64>,
        pub(super) committed: bool,
    }

    #[derive(Serialize, Deserialize)]
    pub struct Membership {
        pub(super) configs: Vec<BTreeSet<u64>>,
        pub(super) addresses: BTreeMap<u64, String>,
    }

    #[derive(Serialize, Deserialize)]
    pub enum Payload {
        Blank,
        Batch(Batch),
        Membership(Membership),
    }

    #[derive(Serialize, Deserialize)]
    pub struct Append {
        pub(super) vote: Vote,
        pub(super) previous: Option<LogId>,
        pub(super) entries: Vec<(LogId, Payload)>,
        pub(super) committed: Option<LogId>,
    }

    #[derive(Serialize, Deserialize)]
    pub enum Appended {
        All,
        UpTo(Option<LogId>),
        Conflict,
        HigherVote(Vote),
    }

    #[derive(Serialize, Deserialize)]
    pub struct VoteRequest {
        pub(super) vote: Vote,
        pub(super) last: Option<LogId>,
        pub(super) is_transfer: bool,
    }

    #[derive(Serialize, Deserialize)]
    pub struct VoteResponse {
        pub(super) vote: Vote,
        pub(super) is_granted: bool,
        pub(super) last: Option<LogId>,
    }

    #[derive(Serialize, Deserialize)]
    pub struct Transfer {
        pub(super) leader: Vote,
        pub(super) to: u64,
        pub(super) last: Option<LogId>,
    }

    /// Each has what the leader expected, and what the replica found.
    #[derive(Serialize, Deserialize)]
    pub enum TransferRefusal {
        VoteChanged(Vote, Vote),
        LogNotFlushed(Option<LogId>, Option<LogId>),
    }

    #[derive(Serialize, Deserialize)]
    pub struct SnapshotMeta {
        pub(super) last: Option<LogId>,
        pub(super) membership_id: Option<LogId>,
        pub(super) membership: Membership,
        /// Always empty.
        pub(super) name: String,
    }
}

impl<M: Message> Message for Option<M> {
    type Wire = Option<M::Wire>;

    fn to_wire(&self) -> Self::Wire {
        self.as_ref().map(M::to_wire)
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        wire.map(M::from_wire).transpose()
    }
}

impl Message for LogId {
    type Wire = sent::LogId;

    fn to_wire(&self) -> Self::Wire {
        sent::LogId {
            term: term_of(self),
            index: self.index,
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        Ok(log_id(wire.term, wire.index))
    }
}

impl Message for Vote {
    type Wire = sent::Vote;

    fn to_wire(&self) -> Self::Wire {
        sent::Vote {
            term: self.leader_id.term,
            node: Some(self.leader_id.voted_for),
            committed: self.committed,
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        let malformed = || codec::CodecError::Malformed {
            reason: "a vote without a node".into(),
        };
        Ok(Self {
            leader_id: LeaderId {
                term: wire.term,
                voted_for: wire.node.ok_or_else(malformed)?,
            },
            committed: wire.committed,
        })
    }
}

impl Message for Membership {
    type Wire = sent::Membership;

    fn to_wire(&self) -> Self::Wire {
        let MembershipWire { configs, nodes } = self.into();
        sent::Membership {
            configs,
            addresses: nodes,
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        let (configs, nodes) = (wire.configs, wire.addresses);
        MembershipWire { configs, nodes }.try_into()
    }
}

impl Message for Entry {
    type Wire = (sent::LogId, sent::Payload);

    fn to_wire(&self) -> Self::Wire {
        let payload = match &self.payload {
            EntryPayload::Blank => sent::Payload::Blank,
            EntryPayload::Normal(batch) => sent::Payload::Batch(batch.clone()),
            EntryPayload::Membership(membership) => sent::Payload::Membership(membership.to_wire()),
        };
        (self.log_id.to_wire(), payload)
    }

    fn from_wire((id, payload): Self::Wire) -> Result<Self, WireError> {
        Ok(Self {
            log_id: Message::from_wire(id)?,
            payload: match payload {
                sent::Payload::Blank => EntryPayload::Blank,
                sent::Payload::Batch(batch) => EntryPayload::Normal(batch),
                sent::Payload::Membership(membership) => {
                    EntryPayload::Membership(Message::from_wire(membership)?)
                }
            },
        })
    }
}

impl Message for AppendEntriesRequest<TypeConfig> {
    type Wire = sent::Append;

    fn to_wire(&self) -> Self::Wire {
        sent::Append {
            vote: self.vote.to_wire(),
            previous: self.prev_log_id.to_wire(),
            entries: self.entries.iter().map(Entry::to_wire).collect(),
            committed: self.leader_commit.to_wire(),
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        let entries = wire.entries.into_iter().map(Entry::from_wire);
        Ok(Self {
            vote: Message::from_wire(wire.vote)?,
            prev_log_id: Message::from_wire(wire.previous)?,
            entries: entries.collect::<Result<_, _>>()?,
            leader_commit: Message::from_wire(wire.committed)?,
        })
    }
}

impl Message for Appended {
    type Wire = sent::Appended;

    fn to_wire(&self) -> Self::Wire {
        match self {
            Self::All => sent::Appended::All,
            Self::UpTo(id) => sent::Appended::UpTo(id.to_wire()),
            Self::Conflict => sent::Appended::Conflict,
            Self::HigherVote(vote) => sent::Appended::HigherVote(vote.to_wire()),
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        Ok(match wire {
            sent::Appended::All => Self::All,
            sent::Appended::UpTo(id) => Self::UpTo(Message::from_wire(id)?),
            sent::Appended::Conflict => Self::Conflict,
            sent::Appended::HigherVote(vote) => Self::HigherVote(Message::from_wire(vote)?),
        })
    }
}

impl Message for Candidacy {
    type Wire = sent::VoteRequest;

    fn to_wire(&self) -> Self::Wire {
        sent::VoteRequest {
            vote: self.vote.to_wire(),
            last: self.last.to_wire(),
            is_transfer: self.is_transfer,
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        Ok(Self {
            vote: Message::from_wire(wire.vote)?,
            last: Message::from_wire(wire.last)?,
            is_transfer: wire.is_transfer,
        })
    }
}

impl Message for VoteResponse<TypeConfig> {
    type Wire = sent::VoteResponse;

    fn to_wire(&self) -> Self::Wire {
        sent::VoteResponse {
            vote: self.vote.to_wire(),
            is_granted: self.vote_granted,
            last: self.last_log_id.to_wire(),
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        Ok(Self {
            vote: Message::from_wire(wire.vote)?,
            vote_granted: wire.is_granted,
            last_log_id: Message::from_wire(wire.last)?,
        })
    }
}

impl Message for TransferLeaderRequest<TypeConfig> {
    type Wire = sent::Transfer;

    fn to_wire(&self) -> Self::Wire {
        sent::Transfer {
            leader: self.from_leader().to_wire(),
            to: *self.to_node_id(),
            last: self.last_log_id().map(LogId::to_wire),
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        let (leader, last) = (Message::from_wire(wire.leader)?, Message::from_wire(wire.last)?);
        Ok(Self::new(leader, wire.to, last))
    }
}

impl Message for TransferLeaderResponse<TypeConfig> {
    type Wire = Result<(), sent::TransferRefusal>;

    fn to_wire(&self) -> Self::Wire {
        self.as_ref().copied().map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                sent::TransferRefusal::VoteChanged(expected.to_wire(), actual.to_wire())
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                sent::TransferRefusal::LogNotFlushed(expected.to_wire(), actual.to_wire())
            }
        })
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        Ok(match wire {
            Ok(()) => Ok(()),
            Err(sent::TransferRefusal::VoteChanged(expected, actual)) => {
                Err(TransferLeaderError::VoteChanged {
                    expected: Message::from_wire(expected)?,
                    actual: Message::from_wire(actual)?,
                })
            }
            Err(sent::TransferRefusal::LogNotFlushed(expected, actual)) => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: Message::from_wire(expected)?,
                    actual: Message::from_wire(actual)?,
                })
            }
        })
    }
}

impl Message for SnapshotMeta {
    type Wire = sent::SnapshotMeta;

    fn to_wire(&self) -> Self::Wire {
        sent::SnapshotMeta {
            last: self.last_log_id.to_wire(),
            membership_id: self.last_membership.log_id().to_wire(),
            membership: self.last_membership.membership().to_wire(),
            name: String::new(),
        }
    }

    fn from_wire(wire: Self::Wire) -> Result<Self, WireError> {
        let (id, membership) = (
            Message::from_wire(wire.membership_id)?,
            Message::from_wire(wire.membership)?,
        );
        Ok(Self {
            last_log_id: Message::from_wire(wire.last)?,
            last_membership: StoredMembership::new(id, membership),
        })
    }
}
