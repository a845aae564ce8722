//! Exits the process if a node that cannot go on does not stop in time. Its threads may wait for a disk that never answers.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use super::Node;

const STOP_MAX: Duration = Duration::from_secs(7);

/// Exits with status 1, unless it is dropped within `STOP_MAX`.
pub struct ExitDeadline {
    _running: Sender<()>,
}

impl ExitDeadline {
    /// A deadline for a node that is about to stop, if its disk has failed or stalls.
    pub fn of(node: &Node) -> Option<Self> {
        let stalls = || {
            node.parts
                .backend
                .health
                .is_disk_stalled()
                .then(|| "its disk does not complete writes".into())
        };
        let failure = node.storage().poisoned().borrow().clone().or_else(stalls)?;
        Some(Self::start(format!(
            "this node exits without an orderly stop: {failure}"
        )))
    }

    fn start(reason: String) -> Self {
        let (_running, dropped) = channel();
        let wait = move || {
            if dropped.recv_timeout(STOP_MAX) == Err(RecvTimeoutError::Timeout) {
                crate::telemetry::log::write_line(&format!("clinch: {reason}"));
                std::process::exit(1);
            }
        };
        if let Err(error) = std::thread::Builder::new().name("clinch-exit".into()).spawn(wait) {
            crate::warn!(%error, "the stop of this node has no deadline");
        }
        Self { _running }
    }
}
