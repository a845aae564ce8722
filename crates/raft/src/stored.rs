//! Reads the cluster state from the store of this node.
//!
//! Not here: changes of the cluster state (`clinch`, `control`), its rules (`clinch-membership`).

use std::collections::BTreeSet;

use clinch_membership::ClusterState;
use clinch_storage::{GroupId, GroupReader, Storage};
use clinch_types::{NodeId, codec};

/// The key of the cluster state in the store of the control group.
pub const STATE_KEY: &[u8] = b"state";
/// The key of the other nodes' addresses in the metadata of the node.
const ADDRESSES: &str = "addresses";

/// The cluster state as applied on this node. Also works before the control group is open.
///
/// # Errors
/// When the store fails or is not ready.
pub fn stored_state(storage: &Storage) -> anyhow::Result<Option<ClusterState>> {
    let (_, _, reader) = storage.group(GroupId::CONTROL)?;
    read_state(&reader)
}

/// The cluster state as applied by the control group.
///
/// # Errors
/// When the store fails, or when the value is not a cluster state.
pub fn read_state(reader: &GroupReader) -> anyhow::Result<Option<ClusterState>> {
    let bytes = reader.get(STATE_KEY)?;
    Ok(bytes.map(|bytes| ClusterState::decode(&bytes)).transpose()?)
}

/// The addresses of the other nodes: those in the cluster state, and the seeds. If the cluster state is lost here, the
/// addresses from the last call of [`keep_addresses`].
pub fn known_addresses(storage: &Storage, me: NodeId, seeds: &[String]) -> BTreeSet<String> {
    let known = match stored_state(storage) {
        Ok(Some(state)) => others(&state, me),
        Ok(None) | Err(_) => kept_addresses(storage),
    };
    known.into_iter().chain(seeds.iter().cloned()).collect()
}

/// The addresses from the last call of [`keep_addresses`].
pub fn kept_addresses(storage: &Storage) -> Vec<String> {
    let bytes = storage.node_meta_get(ADDRESSES);
    bytes
        .and_then(|bytes| codec::decode(&bytes).ok())
        .unwrap_or_default()
}

/// Keeps the addresses of the other nodes apart from the cluster state, because that may be lost. Blocks if they have
/// changed.
///
/// # Errors
/// When the disk fails.
pub fn keep_addresses(storage: &Storage, me: NodeId, state: &ClusterState) -> anyhow::Result<()> {
    let known = codec::encode(&others(state, me))?;
    if storage.node_meta_get(ADDRESSES).as_ref() != Some(&known) {
        storage.node_meta_put(ADDRESSES, &known)?;
    }
    Ok(())
}

fn others(state: &ClusterState, me: NodeId) -> Vec<String> {
    let nodes = state.nodes.values();
    let others = nodes.filter(|node| node.id != me && !node.state.is_gone());
    others.map(|node| node.address.clone()).collect()
}
