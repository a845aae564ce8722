//! Adds to the span of a traced request how long it has waited for the start of its actor, and its answer for the commit.

use std::collections::BTreeMap;
use std::time::Duration;

use clinch_actor::trace::{Phase, phase};
use clinch_types::TraceContext;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::protocol::TunnelId;

/// Requests that are remembered. One that is broken off may leave its entry behind.
const REQUESTS_MAX: usize = 1024;
/// A shorter wait gets no span here. The node of the caller adds one for each request.
const QUEUE_MIN: Duration = Duration::from_millis(1);

/// The traced requests of one generation, with the time at which each came or went to the runner.
#[derive(Default)]
pub(super) struct Phases(Mutex<BTreeMap<TunnelId, (TraceContext, Instant)>>);

impl Phases {
    pub(super) fn arrived(&self, id: TunnelId, trace: Option<TraceContext>) {
        let Some(trace) = trace else { return };
        let mut all = self.0.lock();
        if all.len() == REQUESTS_MAX {
            all.clear();
        }
        all.insert(id, (trace, Instant::now()));
    }

    pub(super) fn passed_on(&self, id: TunnelId) {
        if let Some((trace, since)) = self.0.lock().get_mut(&id) {
            let waited = std::mem::replace(since, Instant::now()).elapsed();
            if waited >= QUEUE_MIN {
                phase(*trace, Phase::Queued, Duration::ZERO, waited);
            }
        }
    }

    pub(super) fn forget(&self, id: TunnelId) {
        self.0.lock().remove(&id);
    }

    /// The answer leaves. It has waited for its confirmation since `asked`, and for the last commit if that has ended during the request.
    pub(super) fn answered(&self, id: TunnelId, asked: Instant, commit: Option<(Instant, Instant)>) {
        if let Some((trace, since)) = self.0.lock().remove(&id) {
            let own = commit.map(|(began, ended)| ended.saturating_duration_since(began.max(since)));
            phase(
                trace,
                Phase::Commit,
                Duration::ZERO,
                own.unwrap_or_default() + asked.elapsed(),
            );
        }
    }
}
