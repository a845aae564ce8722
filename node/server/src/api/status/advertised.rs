//! The address that a node gives to the others, and whether the node answers there.
//!
//! The node dials the address itself. A failure is only a warning: some networks do not lead a machine back to its own outer address.

use std::time::Duration;

use bytes::Bytes;
use clinch_raft::kinds;
use clinch_transport::{Class, Transport, TransportError};
use parking_lot::Mutex;

/// Timeout of one attempt.
const ATTEMPT: Duration = Duration::from_secs(3);
/// Attempts before the warning: the name of a new container may be late.
const ATTEMPTS: u32 = 2;

/// The advertised address of this node.
pub(crate) struct Advertised {
    pub(crate) address: String,
    problem: Mutex<Option<String>>,
}

impl Advertised {
    pub(crate) fn new(address: String) -> Self {
        Self {
            address,
            problem: Mutex::default(),
        }
    }

    /// Why the address may be wrong.
    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Dials the address until this node answers there.
    pub(crate) async fn watch(&self, transport: &Transport) {
        let address = &self.address;
        for attempt in 1_u32.. {
            let asked = transport.call_addr(address, Class::Control, kinds::STATUS, Bytes::new(), ATTEMPT);
            let cause = match asked.await {
                Ok((peer, _)) if peer != *transport.identity() => format!("{peer} answers there"),
                Ok(_) | Err(TransportError::Refused { .. }) => break,
                Err(error) => error.to_string(),
            };
            if attempt == ATTEMPTS {
                let problem = format!(
                    "this node does not reach itself at {address}, its setting `advertise` ({cause}). Other nodes and Rust clients dial \
                     this address over UDP: correct it, unless they can reach it"
                );
                crate::warn!("{problem}");
                *self.problem.lock() = Some(problem);
            }
            tokio::time::sleep(ATTEMPT * attempt.min(20)).await;
        }
        *self.problem.lock() = None;
    }
}
