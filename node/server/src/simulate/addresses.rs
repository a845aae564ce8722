//! Nodes that start with other addresses, and clones. Only for the tests of Clinch itself.

use super::Simulation;
use crate::NodeConfig;

impl Simulation {
    /// The configuration for the next start of a node.
    #[doc(hidden)]
    pub fn config_mut(&mut self, node: usize) -> &mut NodeConfig {
        &mut self.nodes[node].config
    }

    /// Gives a spare the id, the certificate and an image of the disk of another node.
    #[doc(hidden)]
    pub fn clone_node(&mut self, original: usize, spare: usize) {
        let from = &self.nodes[original];
        let (id, identity, image) = (from.config.node, from.identity.clone(), from.disk.image());
        self.put_back(spare, &image);
        let clone = &mut self.nodes[spare];
        (clone.config.node, clone.identity) = (id, identity);
        // The random numbers of a process come from its id and this count.
        clone.boots += 1 << 16;
    }
}
