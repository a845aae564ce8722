//! The network between the nodes, which can drop their packets. Clients always reach all nodes.

mod hosts;

use std::fmt;
use std::net::SocketAddr;

pub(super) use clinch_harness::faults::Drops;
use clinch_harness::faults::Relay;
use clinch_types::NodeId;

use hosts::Hosts;
pub(super) use hosts::second_address;

/// How the nodes are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Wiring {
    /// Each node has a network namespace, and the kernel drops packets
    Namespaces,
    /// All nodes use the loopback address, and this program forwards or drops their packets
    Relays,
}

impl Wiring {
    /// Chooses the wiring. For namespaces, this process is replaced by one in a network of its own.
    ///
    /// # Errors
    /// When namespaces are asked for, and this machine does not allow them.
    pub(super) fn enter(wanted: Option<Self>) -> anyhow::Result<Self> {
        if wanted == Some(Self::Relays) {
            return Ok(Self::Relays);
        }
        match hosts::enter_switch() {
            Ok(()) => Ok(Self::Namespaces),
            Err(error) if wanted.is_none() => {
                println!("{error:#}");
                Ok(Self::Relays)
            }
            Err(error) => Err(error),
        }
    }
}

impl fmt::Display for Wiring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Namespaces => "network namespaces",
            Self::Relays => "relays on loopback",
        })
    }
}

/// The addresses of a node.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) listen: SocketAddr,
    /// Where others reach `listen`.
    pub(super) advertise: SocketAddr,
    pub(super) gateway: SocketAddr,
    /// The words before a command that runs there.
    pub(super) enter: Vec<String>,
}

/// The network of one cluster.
pub(super) enum Network {
    Hosts(Hosts),
    Relay(Relay),
}

impl Network {
    pub(super) fn new(wiring: Wiring) -> Self {
        match wiring {
            Wiring::Namespaces => Self::Hosts(Hosts::default()),
            Wiring::Relays => Self::Relay(Relay::default()),
        }
    }

    /// Connects a node. `listen` and `gateway` are free addresses on loopback.
    pub(super) async fn add(
        &self,
        node: NodeId,
        listen: SocketAddr,
        gateway: SocketAddr,
    ) -> anyhow::Result<Place> {
        match self {
            Self::Hosts(hosts) => hosts.add(node),
            Self::Relay(relay) => Ok(Place {
                listen,
                advertise: relay.add(node, listen)?,
                gateway,
                enter: Vec::new(),
            }),
        }
    }

    /// Drops these packets from now on, and no others.
    pub(super) async fn set(&self, drops: Drops) -> anyhow::Result<()> {
        match self {
            Self::Hosts(hosts) => hosts.set(&drops).await?,
            Self::Relay(relay) => relay.set(drops),
        }
        Ok(())
    }
}
