//! Deletes the data of a replica that is closed, after its group has confirmed that this node is not a member.
//!
//! Not here: which replicas a node closes (`clinch`), what stays of them (`Storage::retire_group`).

use std::collections::BTreeSet;

use clinch_storage::GroupId;
use clinch_storage::raft::log_id;
use clinch_transport::Class;
use clinch_types::{NodeId, codec, planted};
use openraft::ReadPolicy;

use crate::message::frame;
use crate::rebuild::ANSWER_MAX;
use crate::replica::Replica;
use crate::{GroupParts, kinds};

/// The body of a request. Without it, release 0.1.3 leaves the last committed entry out of its answer.
const WITH_COMMITTED: &[u8] = &[1];

/// Whether the node is a member, and the term and index of that entry.
type Answer = (bool, (u64, u64));

/// Asks the nodes at these addresses whether this node is a member of the group, and deletes its data if the leader says that it is
/// not. Returns whether they are deleted.
///
/// # Errors
/// When the storage fails.
pub async fn retire(
    parts: &GroupParts,
    group: GroupId,
    addresses: &BTreeSet<String>,
) -> anyhow::Result<bool> {
    for address in addresses {
        let body = frame(group, parts.dispatcher.cluster(), WITH_COMMITTED);
        let asked = parts
            .transport
            .call_addr(address, Class::Control, kinds::MEMBER, body, ANSWER_MAX);
        match asked.await.map(|(_, body)| codec::decode::<Answer>(&body)) {
            Ok(Ok((is_member, (term, index)))) if !is_member || planted!("early-delete") => {
                let committed = Some(log_id(term, index));
                parts.storage.retire_group(group, committed).await?;
                return Ok(true);
            }
            Ok(Ok(_)) => return Ok(false),
            Ok(Err(error)) => tracing::debug!(%group, address, %error, "an answer cannot be read"),
            // Another node leads the group.
            Err(error) => tracing::debug!(%group, address, %error, "a node does not know who is a member"),
        }
    }
    Ok(false)
}

/// Answers whether a node is a member of the group. Only its leader knows, after a majority has confirmed that it leads.
pub(crate) async fn answer(replica: &Replica, node: NodeId) -> Result<Vec<u8>, String> {
    let confirmed = replica.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
    let committed = *confirmed.map_err(|e| e.to_string())?.log_id();
    // Not from the metrics, which may be a moment behind.
    let is_member = replica.raft.with_raft_state(move |state| {
        let members = &state.membership_state;
        let configs = [members.effective(), members.committed()];
        configs
            .iter()
            .any(|config| config.membership().get_node(&node.0).is_some())
    });
    let is_member = is_member.await.map_err(|e| e.to_string())?;
    let committed = (committed.leader_id.term, committed.index);
    codec::encode(&(is_member, committed)).map_err(|e| e.to_string())
}
