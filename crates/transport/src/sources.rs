//! The addresses from which other nodes are connected to this one. A node dials and accepts on one socket, so it can be dialled there
//! when its name is stale, or when it has moved.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use clinch_types::NodeId;
use parking_lot::Mutex;

/// The source address of each open connection that a node has dialled.
#[derive(Default)]
pub(crate) struct Sources(Mutex<BTreeMap<NodeId, Vec<SocketAddr>>>);

/// One open connection.
pub(crate) struct Source<'a> {
    among: &'a Sources,
    node: NodeId,
    address: SocketAddr,
}

impl Sources {
    /// Notes a connection until the result is dropped.
    pub(crate) fn note(&self, node: NodeId, mut address: SocketAddr) -> Source<'_> {
        // An IPv6 socket shows the addresses of IPv4 peers in a form of its own.
        address.set_ip(address.ip().to_canonical());
        self.0.lock().entry(node).or_default().push(address);
        Source {
            among: self,
            node,
            address,
        }
    }

    /// The address of a node. `None` if it has several, because one of them may be that of a clone.
    pub(crate) fn of(&self, node: NodeId) -> Option<SocketAddr> {
        let all = self.0.lock();
        let (first, others) = all.get(&node)?.split_first()?;
        others.iter().all(|other| other == first).then_some(*first)
    }
}

impl Drop for Source<'_> {
    fn drop(&mut self) {
        if let Some(open) = self.among.0.lock().get_mut(&self.node)
            && let Some(at) = open.iter().position(|address| *address == self.address)
        {
            open.swap_remove(at);
        }
    }
}
