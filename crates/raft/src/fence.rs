//! Keeps an earlier process of a node out of all groups, once a later one has asked what it is missing. Both may run, as after a
//! virtual machine was cloned, and would count as the same voter.
//!
//! Each Raft message has a stamp: the incarnation of its sender, and the lowest one that the sender accepts of the receiver. Earlier
//! releases neither send nor read it.
//! Invariant: a node reports to a replica in doubt only after that lowest incarnation is on its disk, and all leases have expired that
//! rest on the earlier process. The replica votes only after all other voters have reported.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use clinch_storage::Storage;
use clinch_transport::{Class, Outgoing, Refusal, RefusalCode, Trace, Transport, TransportError};
use clinch_types::wire::RefusalReason;
use clinch_types::{Incarnation, NodeId, codec};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::stored_state;

/// The key of the lowest incarnations in the metadata of the node.
const KEY: &str = "fence";
/// The first byte of a stamp.
const FORMAT: u8 = 1;
/// The starts that a lost node may have had without the cluster knowing.
const UNKNOWN_STARTS: u64 = 1000;

/// What a message says about its two processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Stamp {
    sender: u64,
    receiver_min: u64,
    /// The low half of the sender's storage id.
    disk: u64,
}

impl Stamp {
    fn encode(self) -> Trace {
        let mut bytes = [FORMAT; 25];
        bytes[1..].copy_from_slice(
            [self.sender, self.receiver_min, self.disk]
                .map(u64::to_le_bytes)
                .as_flattened(),
        );
        bytes
    }

    fn decode([format, bytes @ ..]: Trace) -> Option<Self> {
        let [sender, receiver_min, disk] = [0, 1, 2].map(|at| u64::from_le_bytes(bytes.as_chunks().0[at]));
        (format == FORMAT).then_some(Self {
            sender,
            receiver_min,
            disk,
        })
    }
}

/// Which processes of the other nodes count, and whether this one still does.
#[derive(Debug, Default)]
pub struct Fence {
    /// The stamp of this process, and the length of a lease.
    own: RwLock<(Stamp, Duration)>,
    lowest: RwLock<BTreeMap<NodeId, u64>>,
    /// When this process has last raised each of them. Locked until the change is durable.
    raised: Mutex<BTreeMap<NodeId, Instant>>,
    /// A node that knows a later process of this one.
    refused_by: watch::Sender<Option<NodeId>>,
    /// The address of the last node that has called this one removed. It may belong to another cluster.
    removed_by: watch::Sender<Option<String>>,
}

impl Fence {
    pub(crate) fn read(storage: &Storage) -> Self {
        let lowest = storage
            .node_meta_get(KEY)
            .and_then(|bytes| codec::decode(&bytes).ok());
        Self {
            lowest: RwLock::new(lowest.unwrap_or_default()),
            ..Self::default()
        }
    }

    /// Names this process. Called before its first group is opened.
    pub fn begin(&self, incarnation: Incarnation, storage_id: u128, lease: Duration) {
        let own = Stamp {
            sender: incarnation.0,
            receiver_min: 0,
            disk: storage_id as u64,
        };
        *self.own.write() = (own, lease);
    }

    /// The lowest incarnation of a node that still counts.
    pub(crate) fn lowest(&self, node: NodeId) -> Incarnation {
        Incarnation(self.lowest.read().get(&node).copied().unwrap_or(0))
    }

    /// Sends a request with a stamp.
    pub(crate) async fn call(
        &self,
        (transport, to): (&Transport, NodeId),
        class: Class,
        kind: u8,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, TransportError> {
        let trace = Some(
            Stamp {
                receiver_min: self.lowest(to).0,
                ..self.own.read().0
            }
            .encode(),
        );
        let answer = transport
            .call_with(
                to,
                Outgoing {
                    class,
                    kind,
                    body,
                    deadline,
                    trace,
                },
            )
            .await;
        if matches!(
            &answer,
            Err(TransportError::Refused {
                reason: Some(RefusalReason::SenderSuperseded),
                ..
            })
        ) {
            self.refused_by.send_replace(Some(to));
        }
        if let Err(error) = &answer {
            self.note_removal(error, || transport.connected().remove(&to));
        }
        answer
    }

    /// Notes it if the node at this address has refused a request because this one was removed.
    pub(crate) fn note_removal(&self, error: &TransportError, address: impl FnOnce() -> Option<String>) {
        if matches!(
            error,
            TransportError::Refused {
                reason: Some(RefusalReason::SenderRemoved),
                ..
            }
        ) {
            self.removed_by.send_replace(address());
        }
    }

    /// The addresses of the nodes that call this one removed.
    pub fn removed_by(&self) -> watch::Receiver<Option<String>> {
        self.removed_by.subscribe()
    }

    /// Refuses all messages from now on.
    pub fn close(&self) {
        self.own.write().0.sender = 0;
    }

    /// Refuses a message from an earlier process, or for a later one.
    pub(crate) fn check(&self, from: NodeId, stamp: Option<Trace>) -> Result<(), Refusal> {
        let Some(stamp) = stamp.and_then(Stamp::decode) else {
            return Ok(());
        };
        let own = self.own.read().0.sender;
        let text = if own == 0 || stamp.sender == 0 || self.refused_by.borrow().is_some() {
            "this node or the sender is starting or stopping"
        } else if stamp.sender < self.lowest(from).0 {
            RefusalReason::SenderSuperseded.words()
        } else if own < stamp.receiver_min {
            self.refused_by.send_replace(Some(from));
            "a later process has the id of this node"
        } else {
            return Ok(());
        };
        Err(Refusal::new(RefusalCode::Stopping, text))
    }

    /// Keeps all processes of a node out that are earlier than the sender of this stamp. Fails until their leases have expired.
    pub(crate) fn raise(&self, storage: &Storage, from: NodeId, stamp: Option<Trace>) -> Result<(), Refusal> {
        let mut raised = self.raised.lock();
        self.check(from, stamp)?;
        let Some(stamp) = stamp.and_then(Stamp::decode) else {
            return Ok(());
        };
        // A disk that was replaced must not displace the new one.
        let state = stored_state(storage).ok().flatten();
        let record = state.as_ref().and_then(|state| state.nodes.get(&from));
        if stamp.sender > self.lowest(from).0
            && record.is_none_or(|record| record.storage_id as u64 == stamp.disk)
        {
            let stored = self.store(storage, from, stamp.sender);
            raised.insert(from, Instant::now());
            stored.map_err(|error| Refusal::new(RefusalCode::Stopping, error.to_string()))?;
        }
        if raised
            .get(&from)
            .is_some_and(|at| at.elapsed() < self.own.read().1)
        {
            return Err(Refusal::new(
                RefusalCode::Stopping,
                "an earlier process may still have a lease",
            ));
        }
        Ok(())
    }

    /// Keeps out a node that an operator has declared lost. If it starts again, it learns that its data are outdated.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn give_up(&self, storage: &Storage, node: NodeId, known: Incarnation) -> std::io::Result<()> {
        let _one_at_a_time = self.raised.lock();
        self.store(storage, node, known.max(self.lowest(node)).0 + UNKNOWN_STARTS)
    }

    fn store(&self, storage: &Storage, node: NodeId, lowest: u64) -> std::io::Result<()> {
        self.lowest.write().insert(node, lowest);
        let bytes = codec::encode(&*self.lowest.read()).expect("the number of nodes is limited");
        storage.node_meta_put(KEY, &bytes)
    }

    /// Waits until another node says that it knows a later process of this one, and returns that node.
    pub async fn refused_by(&self) -> NodeId {
        let mut refused_by = self.refused_by.subscribe();
        let node = refused_by.wait_for(Option::is_some).await;
        node.ok().and_then(|node| *node).expect("the sender is in `self`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn g2_fence_refuses_an_earlier_process_at_either_end() {
        let (fence, peer) = (Fence::default(), NodeId(3));
        fence.begin(Incarnation(5), 1, Duration::ZERO);
        fence.lowest.write().insert(peer, 70);
        let passes = |sender, receiver_min| {
            fence
                .check(
                    peer,
                    Some(
                        Stamp {
                            sender,
                            receiver_min,
                            disk: 9,
                        }
                        .encode(),
                    ),
                )
                .is_ok()
        };
        assert!(passes(70, 5) && passes(71, 0) && fence.check(peer, None).is_ok());
        assert!(!passes(69, 6) && fence.refused_by.borrow().is_none());
        assert!(!passes(70, 6) && *fence.refused_by.borrow() == Some(peer));
    }

    #[test]
    fn stamp_keeps_its_bytes() {
        let bytes = Stamp {
            sender: 2,
            receiver_min: 3,
            disk: 4,
        }
        .encode();
        assert_eq!(
            bytes,
            *b"\x01\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0"
        );
    }
}
