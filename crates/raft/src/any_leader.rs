//! Writes to a group that any of its replicas may lead.
//!
//! Only for entries that are right whichever node leads, because nothing fences them.
//! Not here: the writes of a shard's owner, which are fenced with its term (`clinch-shard`).

use std::time::Duration;

use bytes::Bytes;
use clinch_storage::Batch;
use clinch_transport::{Class, Transport};
use clinch_types::NodeId;
use futures_util::future::select_ok;
use futures_util::{FutureExt, TryFutureExt};
use openraft::async_runtime::WatchReceiver as _;

use crate::message::frame;
use crate::replica::Replica;
use crate::{Group, Raft, kinds};

/// The way to the other replicas of a group.
#[derive(Clone)]
pub(crate) struct Others {
    pub(crate) node: NodeId,
    pub(crate) transport: Transport,
    /// Low half of the cluster id.
    pub(crate) cluster: u64,
}

impl Group {
    /// Writes a batch through whichever replica leads the group. Returns whether it is committed. If not, it may be committed
    /// later.
    ///
    /// It asks all replicas at once, because a replica that stands still may believe that it leads.
    pub async fn write_through_any_leader(&self, batch: Batch, timeout: Duration) -> bool {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let body = frame(self.id, self.others.cluster, batch.as_bytes());
        let voters = metrics.membership_config.membership().voter_ids().map(NodeId);
        let others = voters.filter(|node| *node != self.others.node);
        let asked = others.map(|node| {
            let (transport, body) = (self.others.transport.clone(), body.clone());
            async move {
                transport
                    .call(node, Class::Control, kinds::WRITE, body, timeout)
                    .await
            }
            .map_ok(drop)
            .map_err(drop)
            .boxed()
        });
        let here = write(self.raft.clone(), batch).map_err(drop).boxed();
        let first = select_ok(std::iter::once(here).chain(asked));
        matches!(tokio::time::timeout(timeout, first).await, Ok(Ok(_)))
    }
}

async fn write(raft: Raft, batch: Batch) -> Result<(), String> {
    raft.client_write(batch)
        .await
        .map(drop)
        .map_err(|e| e.to_string())
}

/// Handles the request of another replica.
pub(crate) async fn answer(replica: &Replica, batch: Bytes) -> Result<Vec<u8>, String> {
    let batch = Batch::from_bytes(batch).map_err(|e| e.to_string())?;
    write(replica.raft.clone(), batch).await?;
    Ok(Vec::new())
}
