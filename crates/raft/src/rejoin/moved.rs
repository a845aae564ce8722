//! A node that starts at another address may be a clone whose original still runs. A copy of the block device leaves no other trace.
//!
//! Not here: how the other nodes keep the original out (`fence`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use clinch_transport::{Class, Transport};
use clinch_types::{NodeId, codec};
use futures_util::future::join_all;

use super::ask::ask_at;
use super::{Doubts, Kept};
use crate::{RaftDispatcher, kept_addresses, kinds};

/// The key of the address in the metadata of the node.
const KEY: &str = "own-address";
pub(super) const REASON: &str =
    "it has a new address, as a clone would (set `cluster.trust-new-address` if no other copy of it can run)";
/// Interval and timeout of the search for other nodes.
const ROUND: Duration = Duration::from_millis(500);

impl Doubts {
    /// Puts all replicas in doubt if the last start had another address, unless the operator trusts the new one. Returns whether they
    /// are in doubt for a move, now or at an earlier start.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn note_address(&self, address: &str, is_trusted: bool) -> anyhow::Result<bool> {
        let storage = &self.inner.storage;
        let before = storage.node_meta_get(KEY);
        let is_new = before.as_deref() != Some(address.as_bytes());
        let has_moved = is_new && before.is_some() && !is_trusted && !kept_addresses(storage).is_empty();
        if has_moved {
            self.doubt_all(REASON)?;
        }
        if is_new {
            storage.node_meta_put(KEY, address.as_bytes())?;
        }
        let kept = self.inner.kept.lock().clone();
        if is_trusted && kept.reason == REASON {
            self.change(|kept| *kept = Kept::default())?;
            self.inner
                .gates
                .write()
                .retain(|group, _| !kept.groups.contains_key(group));
        }
        Ok(has_moved || !is_trusted && kept.reason == REASON)
    }
}

/// Asks the nodes that answer for the addresses of the others, while replicas are in doubt. If several nodes have moved, no leader can
/// record their addresses before they have found each other.
pub(super) async fn find_nodes(dispatcher: &RaftDispatcher, transport: &Transport) -> anyhow::Result<()> {
    let doubts = &dispatcher.doubts().inner;
    let mut said = doubts.said.subscribe();
    while said.wait_for(Option::is_some).await.is_ok() {
        tokio::time::sleep(ROUND).await;
        let ask = |node| transport.call(node, Class::Control, kinds::ADDRESSES, Bytes::new(), ROUND);
        let answers = join_all(transport.connected().into_keys().map(ask)).await;
        let known = answers
            .iter()
            .flatten()
            .flat_map(|bytes| codec::decode::<BTreeMap<NodeId, String>>(bytes));
        let missing: BTreeMap<NodeId, String> = known
            .flatten()
            .filter(|(node, _)| *node != doubts.node && !transport.is_up(*node))
            .collect();
        // An address that answers becomes the route to its node.
        join_all(
            missing
                .values()
                .map(|address| ask_at(dispatcher, transport, address, ROUND)),
        )
        .await;
    }
    Ok(())
}
