//! The Raft groups of a node: how they are opened, exchange messages over the transport, elect leaders, and recover
//! from old data.
//!
//! Not here: the files of the log and of the state (`clinch-storage`), what each group replicates (`clinch`).

mod any_leader;
mod bandwidth;
mod claim;
mod config;
mod delayed_commits;
mod dispatch;
mod fast_election;
mod fence;
mod followed;
mod group;
mod heartbeats;
pub mod kinds;
mod lagging;
mod log_ends;
mod message;
mod network;
mod progress;
mod rebuild;
mod rejoin;
mod remains;
mod replica;
mod retire;
mod returning;
mod slow_votes;
mod spare_follower;
mod stored;

use clinch_transport::{Inbound, Responder};
use clinch_types::codec;

pub use bandwidth::Pace;
pub use claim::{Belonging, Claim, Claimant};
pub use config::{RaftConfig, Span};
pub use dispatch::RaftDispatcher;
pub use fast_election::{Heard, keep as elect_fast};
pub use fence::Fence;
pub use group::{Founding, Group, GroupParts, Raft, found_closed, open_group};
pub use heartbeats::beat as send_heartbeats;
pub use lagging::GivenUp;
pub use rebuild::rebuild;
pub use rejoin::{Asked, Doubts, WeakDoubts, ask_all, has_twin, recover};
pub use remains::{Remains, refound};
pub(crate) use replica::Replica;
pub use retire::retire;
pub use stored::{STATE_KEY, keep_addresses, kept_addresses, known_addresses, read_state, stored_state};

/// Answers a request from the network with an encoded value.
pub fn respond<T: codec::Encode>(inbound: Inbound, value: &T) {
    respond_to(inbound.responder, value);
}

/// As [`respond`], for a request of which only the responder is kept.
pub fn respond_to<T: codec::Encode>(responder: Responder, value: &T) {
    match codec::encode(value) {
        Ok(bytes) => responder.respond(bytes.into()),
        Err(error) => {
            tracing::error!(%error, "an answer could not be encoded");
            // The caller learns that there is no answer, and that its request may have been executed.
            drop(responder);
        }
    }
}
