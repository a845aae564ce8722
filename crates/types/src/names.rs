//! The names of a call that a turn awaits. A rerun of the turn gives its calls the same names, and their targets recognise them.
//!
//! Not here: deriving them (`clinch-actor`), the answers that are stored under them (`clinch-shard`).

use bincode::{Decode, Encode};

use crate::{RequestId, SessionId, hash_128};

/// The number of a request whose id is the name of a call. No session counts so far.
const OF_NAME: u64 = u64::MAX;

/// See the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct CallNames {
    /// From the turn, the target, the action and its arguments, and from how many equal calls the turn has made before.
    pub content: u128,
    /// From the turn, the target and the action, and from how often the turn has called that action before.
    pub position: u128,
    /// The [`CallNames::namespace_of`] the caller.
    pub namespace: u64,
    /// The same for all callers in one slot of one region of one cluster.
    pub fence: SessionId,
    /// Grows with each ownership of the caller. Calls of an earlier one behind the same fence are refused.
    pub ownership: u64,
    /// Whether a final error is stored too. A rerun could otherwise take another way after a write.
    pub stores_refusal: bool,
}

impl CallNames {
    /// The request id under which the target runs the call with this content.
    pub fn request_of(content: u128) -> RequestId {
        RequestId {
            session: SessionId(content),
            seq: OF_NAME,
        }
    }

    /// The reverse of [`CallNames::request_of`]. `None` for any other request.
    pub fn content_in(request: RequestId) -> Option<u128> {
        (request.seq == OF_NAME).then_some(request.session.0)
    }

    /// The short form of a namespace.
    pub fn namespace_of(name: &str) -> u64 {
        hash_128(&[name.as_bytes()]) as u64
    }
}
