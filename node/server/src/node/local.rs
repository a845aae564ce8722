//! A single node inside a program, without a configuration file and without certificates to create.
//!
//! It is a complete and durable node, with every guarantee that a single node can give. Replication needs other nodes,
//! and so a configuration ([`NodeConfig`]).
//! Not here: starting the node (`node`), the folders of the `clinch` program (`cli`).

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clinch_types::NodeId;
use tempfile::TempDir;

use super::certificates;
use crate::{ClusterConfig, Node, NodeBuilder, NodeConfig};

/// Timeout for the node to become ready. It does not wait for other nodes, but reads its data first.
const READY_MAX: Duration = Duration::from_secs(60);

/// A single node inside this process. Dereferences to [`Node`].
pub struct LocalNode {
    node: Node,
    /// The temporary data directory, if the data are deleted with the node.
    dir: Option<TempDir>,
}

impl LocalNode {
    /// Starts a node with its data in `dir`, or in a temporary folder.
    pub(crate) async fn start(
        dir: Option<&Path>,
        build: impl FnOnce(NodeConfig) -> NodeBuilder,
    ) -> anyhow::Result<Self> {
        let (path, dir) = match dir {
            Some(dir) => (std::path::absolute(dir)?, None),
            None => {
                let dir = TempDir::with_prefix("clinch-").context("creating a temporary data directory")?;
                (dir.path().to_owned(), Some(dir))
            }
        };
        let node = build(NodeConfig::embedded(path)?).start().await?;
        node.ready(READY_MAX).await?;
        Ok(Self { node, dir })
    }

    /// Stops the node like [`Node::stop`], and deletes temporary data.
    pub async fn stop(self) {
        self.node.stop().await;
        drop(self.dir);
    }
}

impl Deref for LocalNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl NodeConfig {
    /// The configuration of a single node without a gateway, with data and certificates in `dir`. Missing certificates
    /// are created. The node accepts Rust clients from this machine only.
    ///
    /// # Errors
    /// When the folder cannot be written, or has certificates of another cluster or node.
    pub fn embedded(dir: impl Into<PathBuf>) -> anyhow::Result<Self> {
        let (dir, node) = (dir.into(), NodeId(1));
        let certs = dir.join("certs");
        let authority = certificates::ensure_authority(&certs, "embedded")?;
        certificates::ensure_node(&certs, &authority, node)?;
        certificates::ensure_client(&certs, &authority, certificates::CLIENT)?;
        Ok(Self {
            cluster: ClusterConfig {
                bootstrap: true,
                replicas: 1,
                ..ClusterConfig::default()
            },
            ..Self::new(node, dir.join("data"), certs, free_address()?)
        })
    }
}

/// A loopback address with a port that is free at the moment.
fn free_address() -> anyhow::Result<SocketAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).context("finding a free port for a local node")?;
    Ok(socket.local_addr()?)
}
