//! The ports of the nodes of a local cluster.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::reservation::PortReservation;

/// Distance from the gateway port of a node to its QUIC port.
const QUIC_ABOVE: u16 = 1000;
/// The range in which free ports are searched. It lies below the system's range for outgoing connections: such a
/// connection could otherwise take the port of a node while the node restarts.
const FREE: std::ops::Range<u16> = 12_000..32_000;

/// How ports are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ports {
    /// Gateways on this port and the following ones, QUIC 1,000 above.
    Base(u16),
    /// Free ports. An existing cluster keeps its ports. On Linux, those of other running clusters are skipped, even if a node is down.
    Auto,
}

/// The addresses of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) gateway: SocketAddr,
    pub(super) address: SocketAddr,
}

impl Place {
    /// The addresses of the gateway: the IPv4 and, if the machine has it, the IPv6 address of `localhost`.
    pub(super) fn gateways(self) -> Vec<SocketAddr> {
        let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, self.gateway.port()));
        let also = TcpListener::bind(v6).is_ok().then_some(v6);
        [self.gateway].into_iter().chain(also).collect()
    }
}

impl Ports {
    /// The addresses of the node with this index, from 0. `old` has its addresses in an existing cluster.
    ///
    /// # Errors
    /// When the ports are taken, out of range, or differ from those in the existing cluster.
    pub(super) fn place(self, index: u16, old: Option<Place>) -> anyhow::Result<Place> {
        let place = match (self, old) {
            (Self::Auto, Some(old)) => old,
            (Self::Auto, None) => free()?,
            (Self::Base(base), old) => {
                let fits = base > 0
                    && base
                        .checked_add(QUIC_ABOVE)
                        .and_then(|b| b.checked_add(index))
                        .is_some();
                ensure!(
                    fits,
                    "base port {base} leaves no room for the ports of all nodes below 65,536"
                );
                let place = Place {
                    gateway: local(base + index),
                    address: local(base + QUIC_ABOVE + index),
                };
                if let Some(old) = old {
                    // Nodes find each other at their recorded addresses, so an existing cluster keeps its ports.
                    ensure!(
                        old == place,
                        "the cluster in this folder was created with base port {} and cannot move to {base}",
                        old.gateway.port().saturating_sub(index),
                    );
                }
                place
            }
        };
        check(place)?;
        Ok(place)
    }
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Checks that the ports of a node are free, so that the error appears before its process starts.
fn check(place: Place) -> anyhow::Result<()> {
    TcpListener::bind(place.gateway)
        .with_context(|| format!("port {} (TCP) for a gateway", place.gateway.port()))?;
    UdpSocket::bind(place.address)
        .with_context(|| format!("port {} (UDP) for a node", place.address.port()))?;
    Ok(())
}

/// Whether these ports are neither bound nor reserved. Reserved ports are not probed, because their node may be starting.
fn is_free(place: Place) -> bool {
    let is_reserved = |address: SocketAddr| PortReservation::new(address.port()).is_none();
    !is_reserved(place.gateway) && !is_reserved(place.address) && check(place).is_ok()
}

/// A port that is free for both TCP and UDP.
pub fn free_port() -> anyhow::Result<u16> {
    Ok(free()?.gateway.port())
}

/// Finds a free port. No two nodes of this process get the same, even if neither has started yet.
fn free() -> anyhow::Result<Place> {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut rng = rand::make_rng::<StdRng>();
    for _ in 0..1000 {
        let port = rng.random_range(FREE);
        if !GIVEN.lock().insert(port) {
            continue;
        }
        let place = Place {
            gateway: local(port),
            address: local(port),
        };
        if is_free(place) {
            return Ok(place);
        }
    }
    anyhow::bail!("no free port found between {} and {}", FREE.start, FREE.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_keeps_its_ports() {
        let old = Ports::Auto.place(0, None).unwrap();
        assert_eq!(Ports::Auto.place(0, Some(old)).unwrap(), old);
        let error = Ports::Base(11_000).place(0, Some(old)).unwrap_err().to_string();
        assert!(error.contains("cannot move to 11000"), "{error}");
    }

    #[test]
    fn nodes_that_have_not_started_yet_get_different_ports() {
        let ports: BTreeSet<u16> = (0..300).map(|_| free().unwrap().gateway.port()).collect();
        assert_eq!(ports.len(), 300);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_port_of_a_node_that_is_down_is_not_free_until_its_cluster_ends() {
        use crate::local::{LocalCluster, LocalOptions};

        let dir = tempfile::tempdir().unwrap();
        let options = LocalOptions::new(dir.path(), "never-started");
        let cluster = LocalCluster::start_first(options, 0).await.unwrap();
        let node = cluster.nodes.values().next().unwrap();
        let place = Place {
            gateway: node.gateway,
            address: node.address,
        };
        check(place).expect("the node itself can bind its ports");
        assert!(!is_free(place));
        drop(cluster);
        assert!(is_free(place));
    }

    #[test]
    fn a_taken_port_is_named() {
        let place = Ports::Auto.place(0, None).unwrap();
        let _taken = TcpListener::bind(place.gateway).unwrap();
        let error = Ports::Auto.place(0, Some(place)).unwrap_err();
        assert!(
            error.to_string().contains(&place.gateway.port().to_string()),
            "{error}"
        );
        assert!(Ports::Base(65_000).place(0, None).is_err());
    }
}
