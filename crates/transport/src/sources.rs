//! The addresses from which other nodes are connected to this one. A node dials and accepts on one socket, so it can be dialled there
//! when its name is stale, or when it has moved.
//!
//! Invariant: an address counts only after [`Transport::confirm_member`]. A certificate does not tell a member from a process with an empty
//! disk, or from a node of another cluster with the same CA.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use clinch_types::NodeId;
use parking_lot::Mutex;

use crate::Transport;

/// The source address of each open connection that a node has dialled, and whether it is confirmed.
#[derive(Default)]
pub(crate) struct Sources(Mutex<BTreeMap<NodeId, Vec<(SocketAddr, bool)>>>);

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
        self.0.lock().entry(node).or_default().push((address, false));
        Source {
            among: self,
            node,
            address,
        }
    }

    /// The address of a node. `None` if it has several, because one of them may be that of a clone.
    pub(crate) fn of(&self, node: NodeId) -> Option<SocketAddr> {
        let all = self.0.lock();
        let open = all.get(&node).filter(|open| have_one_address(open))?;
        open.iter()
            .find_map(|(address, is_confirmed)| is_confirmed.then_some(*address))
    }
}

fn have_one_address(open: &[(SocketAddr, bool)]) -> bool {
    open.windows(2).all(|pair| pair[0].0 == pair[1].0)
}

impl Transport {
    /// Notes that the request which a node has just sent names this cluster. From now on, the node may be dialled where it has come from.
    pub fn confirm_member(&self, node: NodeId) {
        if let Some(open) = self
            .shared
            .sources
            .0
            .lock()
            .get_mut(&node)
            .filter(|open| have_one_address(open))
        {
            open.iter_mut().for_each(|(_, is_confirmed)| *is_confirmed = true);
        }
    }
}

impl Drop for Source<'_> {
    fn drop(&mut self) {
        if let Some(open) = self.among.0.lock().get_mut(&self.node)
            && let Some(at) = open.iter().rposition(|(address, _)| *address == self.address)
        {
            open.remove(at);
        }
    }
}
