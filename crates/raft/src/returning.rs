//! A replica that returns compares its last entries with those of its leader, before it takes any new one.
//!
//! Raft takes entries with the same term and index for equal. They are not if a node has voted twice in that term, because its disk was
//! set back.
//! Not here: the comparison, and the stop of the node (`clinch-storage`, `diverged`).

use std::io;
use std::time::Duration;

use clinch_storage::raft::Vote;
use clinch_storage::{EntryDigest, GroupId, Storage};
use clinch_transport::Class;
use clinch_types::{NodeId, codec};

use crate::message::frame;
use crate::{Replica, kinds};

/// Heartbeats without a leader after which a replica counts as returning. A failover takes fewer.
const AWAY_BEATS: u32 = 40;
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Does nothing unless the replica has been away. A leader that cannot answer is believed.
///
/// # Errors
/// When the leader has other entries, which stops the node.
pub(crate) async fn compare(
    replica: &Replica,
    (storage, group): (&Storage, GroupId),
    cluster: u64,
    leader: Vote,
) -> io::Result<()> {
    if replica.unheard.had_leader() && replica.unheard.beats() < AWAY_BEATS {
        return Ok(());
    }
    let own = storage.last_digests(group)?;
    if own.is_empty() || storage.standing(group).0 > Some(leader) {
        return Ok(());
    }
    let body = frame(group, cluster, &codec::encode(&own).map_err(io::Error::other)?);
    let node = leader.leader_id.voted_for;
    let answer = replica
        .transport
        .call(NodeId(node), Class::Control, kinds::COMPARE, body, ANSWER_MAX);
    match Box::pin(answer).await.map(|bytes| codec::decode::<Option<u64>>(&bytes)) {
        Ok(Ok(Some(index))) => Err(storage.stop_as_diverged(&format!(
            "node {node} leads group {group}, and its log contradicts entry {index} here, which has the same term"
        ))),
        _ => Ok(()),
    }
}

/// Answers with the index of an entry that contradicts the log of this leader, if there is one.
pub(crate) fn answer(
    replica: &Replica,
    (storage, group): (&Storage, GroupId),
    body: &[u8],
) -> anyhow::Result<Vec<u8>> {
    let theirs: Vec<EntryDigest> = codec::decode(body)?;
    let term = replica.raft.as_leader()?.to_committed_leader_id().term;
    Ok(codec::encode(&storage.first_other_entry(group, term, &theirs)?)?)
}
