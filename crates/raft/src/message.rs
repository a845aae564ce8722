//! The frame of the messages between the replicas of a group: the group number (4 bytes, little-endian), the low half of
//! the cluster id (8 bytes), and the body. Also the header of a snapshot.

use bytes::{BufMut, Bytes, BytesMut};
use clinch_storage::messages::Message as _;
use clinch_storage::raft::{LogId, SnapshotMeta, Vote};
use clinch_storage::wire::WireError;
use clinch_storage::{GroupId, TypeConfig};
use clinch_types::codec::{self, CodecError};
use openraft::raft::AppendEntriesRequest;

pub(crate) fn frame(group: GroupId, cluster: u64, body: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(12 + body.len());
    frame.put_u32_le(group.0);
    frame.put_u64_le(cluster);
    frame.put_slice(body);
    frame.freeze()
}

/// The group, the cluster and the body of a message. `None` if it is too short.
pub(crate) fn split(frame: &Bytes) -> Option<(GroupId, u64, Bytes)> {
    let (group, rest) = frame.split_first_chunk::<4>()?;
    let (cluster, _) = rest.split_first_chunk::<8>()?;
    Some((
        GroupId(u32::from_le_bytes(*group)),
        u64::from_le_bytes(*cluster),
        frame.slice(12..),
    ))
}

/// Sent before the bytes of a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotHeader {
    pub(crate) group: u32,
    pub(crate) token: u128,
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
}

impl SnapshotHeader {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode_serde(&(self.group, self.token, self.vote.to_wire(), self.meta.to_wire()))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let (group, token, vote, meta) = codec::decode_serde(bytes)?;
        Ok(Self {
            group,
            token,
            vote: Vote::from_wire(vote)?,
            meta: SnapshotMeta::from_wire(meta)?,
        })
    }
}

/// The last entry that a replica has when it has accepted all of an append.
pub(crate) fn last_of(append: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    append
        .entries
        .last()
        .map(|entry| entry.log_id)
        .or(append.prev_log_id)
}
