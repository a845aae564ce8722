//! A network namespace for each node. This process is in another one, with the switch that connects them.
//!
//! Not here: how namespaces are created and connected (`clinch-test-support`).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, ensure};
use clinch_test_support::{Host, Switch};
use clinch_types::NodeId;
use parking_lot::Mutex;
use tokio::process::Command;

use super::{Drops, Place};

const TABLE: &str = "add table ip faults; add chain ip faults in { type filter hook input priority 0; }; flush chain ip faults in";

/// Replaces this process by one with the same arguments in a new network namespace. Returns in that one.
///
/// # Errors
/// When this machine lacks a tool or a permission.
pub(super) fn enter_switch() -> anyhow::Result<()> {
    Switch::enter(&format!(
        "nft '{TABLE}; add rule ip faults in numgen random mod 100 < 1 drop'"
    ))
}

/// The namespaces of the nodes.
#[derive(Default)]
pub(in crate::real) struct Hosts(Mutex<BTreeMap<NodeId, Host>>);

fn address(node: NodeId) -> Ipv4Addr {
    Switch::address(node.0 as u8)
}

/// An address to which a node can move. No cut applies to it.
pub(in crate::real) fn second_address(node: NodeId) -> Ipv4Addr {
    Switch::address(100 + node.0 as u8)
}

impl Hosts {
    pub(super) fn add(&self, node: NodeId) -> anyhow::Result<Place> {
        let switch = Switch::entered().context("this process has no network of its own")?;
        let (host, ip) = (switch.add_host(node.0 as u8)?, address(node));
        let added = host
            .shell(&format!("ip addr add {}/24 dev eth0", second_address(node)))
            .status()?;
        ensure!(added.success(), "node {node} gets no second address");
        let enter = host.prefix().split(' ').map(str::to_owned).collect();
        self.0.lock().insert(node, host);
        Ok(Place {
            listen: SocketAddr::from((ip, 7420)),
            advertise: SocketAddr::from((ip, 7420)),
            gateway: SocketAddr::from((ip, 6420)),
            enter,
        })
    }

    pub(super) async fn set(&self, drops: &Drops) -> anyhow::Result<()> {
        let nodes: Vec<NodeId> = self.0.lock().keys().copied().collect();
        for node in nodes {
            let mut rules = TABLE.to_owned();
            for (from, _) in drops.cut.iter().filter(|(_, to)| *to == node) {
                write!(rules, "; add rule ip faults in ip saddr {} drop", address(*from))?;
            }
            if drops.loss > 0 {
                let loss = drops.loss;
                write!(
                    rules,
                    "; add rule ip faults in ip saddr != 10.0.0.254 numgen random mod 100 < {loss} drop"
                )?;
            }
            let nft = self.0.lock()[&node].shell(&format!("nft '{rules}'"));
            let output = Command::from(nft).output().await?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{rules}: {said}");
        }
        Ok(())
    }
}
