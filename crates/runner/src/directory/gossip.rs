//! How nodes exchange their lists of runners. A cluster without runners sends nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{NodeId, codec};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::List;
use crate::runners::{PeerRequest, Runners};
use crate::storage::Place;

/// Time between two lists of a node with runners.
const EVERY: Duration = Duration::from_secs(1);
/// Least time between two lists.
const PAUSE: Duration = Duration::from_millis(10);

/// When this node last began to ask each other one for its list.
#[derive(Default)]
pub(crate) struct Gossip(Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<Option<Instant>>>>>);

impl Runners {
    /// Sends the list of this node when it changes, and regularly.
    pub(crate) async fn gossip(self: Arc<Self>) {
        let (mut changes, mut had_runners) = (self.directory.changes(), false);
        loop {
            if self.directory.expire() {
                drop(tokio::time::timeout(EVERY, changes.changed()).await);
            } else if !had_runners {
                drop(changes.changed().await);
            }
            self.sockets.publish(&self.directory);
            let has_runners = !self.directory.own().runners.is_empty();
            if std::mem::replace(&mut had_runners, has_runners) || has_runners {
                for node in self.peers() {
                    let runners = self.clone();
                    self.tasks
                        .spawn_until_stop(async move { runners.exchange_lists(node).await });
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(crate) fn peers(&self) -> Vec<NodeId> {
        let routes = self.router.routes();
        routes
            .nodes
            .keys()
            .copied()
            .filter(|node| *node != self.node)
            .collect()
    }

    /// Exchanges lists with all nodes that answer soon.
    pub(crate) async fn exchange_all_lists(&self) {
        let all = self.peers().into_iter().map(|node| self.exchange_lists(node));
        drop(tokio::time::timeout(EVERY / 4, futures_util::future::join_all(all)).await);
    }

    async fn exchange_lists(&self, node: NodeId) {
        let answer = self
            .ask_peer(node, &PeerRequest::List(self.directory.own()))
            .await;
        if let Some(list) = answer.and_then(|answer| codec::decode(&answer).ok()) {
            self.directory.learn(node, list);
        }
    }

    /// Takes the list of another node, and returns that of this one.
    pub(crate) fn answer_list(&self, from: NodeId, list: List) -> List {
        self.directory.learn(from, list);
        self.directory.own()
    }

    /// Waits until the socket of a place is gone, or its node does not answer.
    pub(crate) async fn until_gone(&self, place: &Place) {
        let mut changes = self.directory.changes();
        loop {
            if !self.directory.has(place.node, place.socket) {
                // The list may be older than the socket.
                self.ask_again(place.node).await;
            }
            if !self.directory.has(place.node, place.socket) || changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Asks a node for its list. Callers at the same time share one request.
    async fn ask_again(&self, node: NodeId) {
        let (needed, asked) = (
            Instant::now(),
            self.gossip.0.lock().entry(node).or_default().clone(),
        );
        let mut asked = asked.lock().await;
        if node != self.node && asked.is_none_or(|began| began < needed) {
            let began = Instant::now();
            self.exchange_lists(node).await;
            *asked = Some(began);
        }
    }
}
