//! The nodes that were removed from the cluster, or barred with their region. Their certificates stay valid, so every node keeps them out by their ids.
//!
//! Invariant: a removed node gets an answer to [`kinds::JOIN`] alone, which says that it was removed. No node sends it anything after
//! [`NOTICE`]. The ids are also in the metadata of the node, because requests arrive before the cluster state can be read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use clinch_raft::kinds;
use clinch_storage::Storage;
use clinch_transport::{PeerId, Refusal, RefusalCode};
use clinch_types::wire::RefusalReason;
use clinch_types::{NodeId, codec};

use super::Control;

/// The key of the ids in the metadata of the node.
const KEY: &str = "removed";
/// For this time a removed node still gets messages, so that it learns of its removal at once. Later it learns of it when it asks.
const NOTICE: Duration = Duration::from_secs(1);

/// Decides who may send what. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Removed {
    gone: Arc<ArcSwap<BTreeSet<NodeId>>>,
    /// All nodes of the cluster state.
    known: Arc<ArcSwap<BTreeSet<NodeId>>>,
}

impl Removed {
    /// The nodes whose removal this node has seen.
    pub(crate) fn read(storage: &Storage) -> Self {
        let ids = storage
            .node_meta_get(KEY)
            .and_then(|bytes| codec::decode(&bytes).ok());
        Self {
            gone: Arc::new(ArcSwap::from_pointee(ids.unwrap_or_default())),
            known: Arc::default(),
        }
    }

    /// Whether a peer may send a request, an exchange or a stream of this kind.
    ///
    /// # Errors
    /// The refusal for the peer.
    pub(crate) fn admit(&self, from: &PeerId, kind: u8) -> Result<(), Refusal> {
        let text = match from {
            PeerId::Client(_) if kinds::is_used(kind) => {
                format!("{from} is not a node: only nodes send kind {kind}")
            }
            PeerId::Client(_) if kind >= kinds::FIRST => {
                return Err(Refusal::new(
                    RefusalCode::UnknownKind,
                    format!("no service for kind {kind}"),
                ));
            }
            PeerId::Node(node) if kind != kinds::JOIN && self.gone.load().contains(node) => {
                format!("node {node} {}", RefusalReason::SenderRemoved.words())
            }
            // A command does not name its cluster. A node of another one may take this node for its leader.
            PeerId::Node(node) if kind == kinds::COMMAND && !self.known.load().contains(node) => {
                format!("node {node} is not a member of this cluster")
            }
            PeerId::Client(_) | PeerId::Node(_) => return Ok(()),
        };
        Err(Refusal::new(RefusalCode::Forbidden, text))
    }

    /// Waits until this peer is a removed node.
    pub(crate) async fn until(&self, peer: &PeerId) {
        let PeerId::Node(node) = peer else {
            return std::future::pending().await;
        };
        while !self.gone.load().contains(node) {
            tokio::time::sleep(NOTICE).await;
        }
    }

    /// Follows the cluster state until the node stops.
    pub(crate) async fn follow(self, control: Control) {
        let (mut states, inner) = (control.watch(), &control.inner);
        self.gone
            .load()
            .iter()
            .for_each(|node| inner.transport.ban(*node));
        loop {
            let (state, known) = (states.borrow_and_update().clone(), self.gone.load_full());
            let nodes = state.iter().flat_map(|state| state.nodes.values());
            self.known
                .store(Arc::new(nodes.clone().map(|node| node.id).collect()));
            let is_barred = |node| state.as_ref().is_some_and(|state| state.is_barred(node));
            let gone = nodes.filter(|node| is_barred(node.id) && !known.contains(&node.id));
            let news: BTreeSet<NodeId> = gone.map(|node| node.id).collect();
            if !news.is_empty() {
                let all = Arc::new(&*known | &news);
                self.gone.store(all.clone());
                let bytes = codec::encode(&*all).expect("the number of nodes is limited");
                if let Err(error) = inner.storage.node_meta_put(KEY, &bytes) {
                    // The failure also poisons the store, which ends the node.
                    crate::error!(%error, "the ids of removed nodes cannot be kept");
                }
            }
            for node in news {
                let transport = inner.transport.clone();
                inner.tasks.spawn_until_stop(async move {
                    tokio::time::sleep(NOTICE).await;
                    transport.ban(node);
                });
            }
            if states.changed().await.is_err() {
                return;
            }
        }
    }
}
