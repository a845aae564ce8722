//! The message by which a cluster tells a node that it counts it as a member. A node that has lost its data learns from it that its
//! cluster exists.
//!
//! Not here: when it is sent, and what the receiver does (`clinch`, `control/rivals.rs`).

use clinch_types::codec::{Decode, Encode};
use clinch_types::{ClusterId, NodeId, WallMs};

/// The body of [`crate::kinds::CLAIM`]. The answer is the [`Belonging`] of the receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Claim {
    /// The cluster of the sender.
    pub cluster: ClusterId,
    /// When that cluster was created.
    pub created: WallMs,
}

/// The cluster of a node that has received a [`Claim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Belonging {
    /// It has none yet.
    None,
    /// That of the sender.
    Same,
    /// Another one.
    Other,
}

/// A node that counts this one as a member of a cluster to which it does not belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claimant {
    /// The node.
    pub node: NodeId,
    /// `None` if the node has only sent entries.
    pub claim: Option<Claim>,
}
