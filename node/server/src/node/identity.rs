//! The identity of a node, as its data directory keeps it.

use clinch_seams::NodeRng;
use clinch_storage::Storage;
use clinch_types::{Clock, ClusterId, Incarnation, NodeId, codec};

use crate::control::Barred;

/// The key that marks a recovery under way (`recovery`).
pub(crate) const RECOVERING: &str = "recovering";

/// The starts that another copy of the directory may have had, if the clock is behind an earlier incarnation.
const FORGOTTEN_MAX: u64 = 1000;

/// The identity of a node, as stored in its data directory.
pub(crate) struct Identity {
    pub(crate) storage_id: u128,
    pub(crate) incarnation: Incarnation,
    pub(crate) cluster: Option<ClusterId>,
}

impl Identity {
    /// Reads the identity from the data directory, and creates it in a new one. Each call begins a new incarnation.
    pub(crate) fn load(storage: &Storage, node: NodeId, rng: &NodeRng) -> anyhow::Result<Self> {
        check_owner(storage, node)?;
        if let Some(reason) = storage.superseded()?.or(storage.diverged()?) {
            return Err(Barred::Refused.because(reason));
        }
        let read = |key: &str| storage.node_meta_get(key);
        let is_cut_off = read(RECOVERING).is_some_and(|bytes| codec::decode(&bytes).unwrap_or(true));
        anyhow::ensure!(
            !is_cut_off,
            "a recovery of this data directory was cut off: run `clinch shards recover` again"
        );
        if read("node").is_none() {
            storage.node_meta_put("node", &codec::encode(&node)?)?;
        }
        let storage_id = match read("storage-id") {
            Some(bytes) => codec::decode(&bytes)?,
            None => {
                let drawn = rng.u128();
                storage.node_meta_put("storage-id", &codec::encode(&drawn)?)?;
                drawn
            }
        };
        let last: Incarnation = read("incarnation").map_or(Ok(Incarnation(0)), |b| codec::decode(&b))?;
        let incarnation = Incarnation(last.0 + 1);
        storage.node_meta_put("incarnation", &codec::encode(&incarnation)?)?;
        let cluster = read("cluster").map(|b| codec::decode(&b)).transpose()?;
        Ok(Self {
            storage_id,
            incarnation,
            cluster,
        })
    }

    /// Raises the incarnation above every number that the cluster may know, because this directory has forgotten some
    /// starts.
    pub(crate) fn outrun(&mut self, storage: &Storage, clock: &dyn Clock) -> anyhow::Result<()> {
        self.raise_to(storage, self.above_forgotten(clock))
    }

    /// The incarnation after [`Self::outrun`].
    pub(crate) fn above_forgotten(&self, clock: &dyn Clock) -> Incarnation {
        // A node starts less than once per millisecond, so the time is always higher than the number of its starts.
        Incarnation(clock.wall().0.max(self.incarnation.0 + FORGOTTEN_MAX))
    }

    pub(crate) fn raise_to(&mut self, storage: &Storage, incarnation: Incarnation) -> anyhow::Result<()> {
        self.incarnation = incarnation;
        storage.node_meta_put("incarnation", &codec::encode(&self.incarnation)?)?;
        Ok(())
    }
}

/// Refuses the data directory of another node.
///
/// # Errors
/// Names both nodes.
pub(crate) fn check_owner(storage: &Storage, node: NodeId) -> anyhow::Result<()> {
    let owner: Option<NodeId> = storage
        .node_meta_get("node")
        .map(|bytes| codec::decode(&bytes))
        .transpose()?;
    let owner = owner.unwrap_or(node);
    if owner != node {
        let text = format!("this data directory belongs to node {owner}, not to node {node}");
        return Err(Barred::Refused.because(text));
    }
    Ok(())
}

/// Makes the node a member of another cluster.
///
/// # Errors
/// When the disk fails.
pub(crate) fn change_cluster(storage: &Storage, cluster: ClusterId) -> anyhow::Result<()> {
    storage.node_meta_put("cluster", &codec::encode(&cluster)?)?;
    Ok(())
}
