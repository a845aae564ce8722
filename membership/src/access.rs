//! Who may use the cluster.

use bincode::{Decode, Encode};

/// What decides about access, beyond the token table.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Access {
    /// Whether the cluster has ever had a token. Its gateways then stay closed.
    pub is_closed: bool,
}
