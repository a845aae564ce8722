//! What the parts of this crate know of one open replica.

use clinch_transport::Transport;

use crate::heartbeats::Unheard;
use crate::{Raft, Span};

/// This node's replica of a group.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) raft: Raft,
    pub(crate) unheard: Unheard,
    pub(crate) transport: Transport,
    pub(crate) span: Span,
}
