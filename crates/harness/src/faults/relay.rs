//! Forwards the UDP packets of nodes on loopback, where no network namespaces can be made.
//!
//! Each node and each client has a socket here that stands for it. A packet from A that arrives at the socket of B leaves for B through
//! the socket of A. So the answer comes back through the relay, too, and the relay knows both ends of every packet.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clinch_types::NodeId;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;

use super::Drops;

/// The relay of one cluster. It ends when it is dropped.
#[derive(Default)]
pub struct Relay(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// By the real address.
    ends: Mutex<BTreeMap<SocketAddr, End>>,
    drops: Mutex<Drops>,
    dropped: AtomicU64,
    stop: CancellationToken,
}

#[derive(Clone)]
struct End {
    /// `None` for a client.
    node: Option<NodeId>,
    socket: Arc<UdpSocket>,
}

impl Relay {
    /// Returns the address that stands for a node.
    pub fn add(&self, node: NodeId, listen: SocketAddr) -> io::Result<SocketAddr> {
        self.0.end(listen, Some(node))?.socket.local_addr()
    }

    /// The packets that it has dropped on purpose.
    pub fn dropped(&self) -> u64 {
        self.0.dropped.load(Ordering::Relaxed)
    }

    /// Whether anybody but the nodes has sent a packet.
    pub fn has_clients(&self) -> bool {
        self.0.ends.lock().values().any(|end| end.node.is_none())
    }

    /// Drops these packets from now on, and no others.
    pub fn set(&self, drops: Drops) {
        *self.0.drops.lock() = drops;
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.0.stop.cancel();
    }
}

impl Shared {
    /// The end with this real address. A new one gets its socket.
    fn end(self: &Arc<Self>, real: SocketAddr, node: Option<NodeId>) -> io::Result<End> {
        let mut ends = self.ends.lock();
        if let Some(end) = ends.get(&real).filter(|_| node.is_none()) {
            return Ok(end.clone());
        }
        let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.set_nonblocking(true)?;
        let socket = Arc::new(UdpSocket::from_std(socket)?);
        let end = End { node, socket };
        ends.insert(real, end.clone());
        tokio::spawn(
            self.stop
                .clone()
                .run_until_cancelled_owned(self.clone().forward(end.clone(), real)),
        );
        Ok(end)
    }

    /// Forwards what arrives for one end. A packet that cannot be forwarded is lost, as on any network.
    async fn forward(self: Arc<Self>, to: End, real: SocketAddr) {
        let (mut packet, mut rng) = (vec![0; 1 << 16], StdRng::seed_from_u64(real.port().into()));
        loop {
            let Ok((len, sender)) = to.socket.recv_from(&mut packet).await else {
                continue;
            };
            let Ok(from) = self.end(sender, None) else {
                continue;
            };
            let is_dropped = from.node.zip(to.node).is_some_and(|link| {
                let drops = self.drops.lock();
                drops.cut.contains(&link) || rng.random_range(0..100) < drops.loss
            });
            if is_dropped {
                self.dropped.fetch_add(1, Ordering::Relaxed);
            } else {
                let _lost = from.socket.send_to(&packet[..len], real).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cut_in_one_direction_leaves_the_other_one() {
        let relay = Relay::default();
        let mut nodes = Vec::new();
        for node in 1..=3 {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            let shown = relay.add(NodeId(node), socket.local_addr().unwrap()).unwrap();
            nodes.push((socket, shown));
        }
        let cut = [(NodeId(1), NodeId(2))].into();
        relay.set(Drops { cut, loss: 0 });
        for (from, to) in [(0, 1), (2, 1), (1, 0)] {
            nodes[from].0.send_to(b"x", nodes[to].1).await.unwrap();
        }
        for (at, from) in [(1, 2), (0, 1)] {
            assert_eq!(nodes[at].0.recv_from(&mut [0]).await.unwrap(), (1, nodes[from].1));
        }
        assert!(!relay.has_clients());
        let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        client.send_to(b"x", nodes[0].1).await.unwrap();
        nodes[0].0.recv_from(&mut [0]).await.unwrap();
        assert!(relay.has_clients());
    }
}
