//! The certificates of a node: checks their validity at its start and while it runs, and creates those of nodes on one machine.
//!
//! Invariant: a certificate that is expired or not valid yet does not stop a node; a warning in the log names it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch_gateway::Tls;
use clinch_storage::Storage;
use clinch_transport::{CertBundle, ClusterCa, PeerId, check_identity, reset_key};
use clinch_types::{Clock, NodeId};

use crate::{NodeConfig, SystemClock};

/// The name of the client certificate in the folder of a local cluster.
pub const CLIENT: &str = "local";

/// The key of the reset key in the metadata of the node.
const RESET_KEY: &str = "reset-key";

/// Maximum time between two checks of the gateway's certificate, because the clock may be changed in between.
const LOOK_MAX: Duration = Duration::from_secs(3600);

/// Reads the certificate that the node presents to other nodes and clients.
///
/// # Errors
/// When a file is missing or wrong.
pub(crate) fn load(config: &NodeConfig, clock: &dyn Clock) -> anyhow::Result<CertBundle> {
    let folder = config.cert_dir.display();
    let bundle = CertBundle::load(&config.cert_dir, &PeerId::Node(config.node))
        .with_context(|| format!("certificates in {folder}"))?;
    if let Err(error) = check_identity(&bundle, clock.wall()) {
        crate::warn!(%error, %folder, "other nodes refuse the certificate of this node");
    }
    Ok(bundle)
}

/// Gives a certificate the reset key of the first start. With that of a new private key, peers would notice a restart only when their
/// connections time out.
///
/// # Errors
/// When the disk fails.
pub(crate) fn with_kept_reset_key(bundle: CertBundle, storage: &Storage) -> anyhow::Result<CertBundle> {
    let key = match storage
        .node_meta_get(RESET_KEY)
        .and_then(|kept| kept.try_into().ok())
    {
        Some(kept) => kept,
        None => {
            let key = reset_key(&bundle)?;
            storage.node_meta_put(RESET_KEY, &key)?;
            key
        }
    };
    Ok(bundle.with_reset_key(key))
}

/// Logs a warning as soon as clients refuse the gateway's certificate.
pub(crate) async fn watch(tls: Tls, clock: Arc<dyn Clock>) {
    loop {
        match tls.valid_for(clock.wall()) {
            Ok(left) => tokio::time::sleep(left.clamp(Duration::from_secs(1), LOOK_MAX)).await,
            Err(error) => return crate::warn!("TLS of the gateway: {error}"),
        }
    }
}

/// Loads the certificate authority of a folder, or creates it.
pub fn ensure_authority(certs: &Path, cluster: &str) -> anyhow::Result<ClusterCa> {
    let made = if certs.join("ca.key").exists() {
        ClusterCa::load(certs)
    } else {
        ClusterCa::generate(cluster, SystemClock.wall()).and_then(|ca| ca.save(certs).map(|()| ca))
    };
    made.with_context(|| format!("certificate authority in {}", certs.display()))
}

pub fn ensure_node(certs: &Path, ca: &ClusterCa, node: NodeId) -> anyhow::Result<()> {
    let issue = || ca.issue_node(node, &["127.0.0.1".into(), "::1".into(), "localhost".into()]);
    ensure_bundle(certs, &format!("node-{node}"), &PeerId::Node(node), issue)
}

pub fn ensure_client(certs: &Path, ca: &ClusterCa, name: &str) -> anyhow::Result<()> {
    ensure_bundle(
        certs,
        &format!("client-{name}"),
        &PeerId::Client(name.into()),
        || ca.issue_client(name),
    )
}

fn ensure_bundle(
    certs: &Path,
    stem: &str,
    peer: &PeerId,
    issue: impl FnOnce() -> Result<CertBundle, clinch_transport::IdentityError>,
) -> anyhow::Result<()> {
    // The certificate is written last: if it exists, so does its key.
    if certs.join(format!("{stem}.pem")).exists() {
        CertBundle::load(certs, peer).with_context(|| format!("certificate of {peer}"))?;
        return Ok(());
    }
    issue()
        .and_then(|bundle| bundle.save(certs))
        .with_context(|| format!("certificate for {peer}"))
}
