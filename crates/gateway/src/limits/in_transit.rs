//! The bytes of a streamed response that have arrived from another node or a runner, and wait in buffers.
//!
//! The gateway cannot see how many they are. So a body counts with its whole window for as long as its client lags behind. A client that
//! keeps up costs nothing: the gateway then waits for the next piece now and then. A small window counts only while the node is short of
//! memory, because `http.max-sockets` allows far more streams than the limit has windows.
//! Not here: the limit (`backlog`).

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio_util::task::TaskTracker;

use super::backlog::Backlog;
use crate::MemoryCheck;

/// How long a client may not have caught up before its body counts.
const LAG_MAX: Duration = Duration::from_secs(1);
/// The largest window within a region.
const SMALL_WINDOW: usize = clinch_runner::WINDOW as usize;

/// Marks a response whose body may have bytes waiting in this process.
#[derive(Clone)]
pub(crate) struct InTransit {
    /// How many at most.
    pub(crate) window: usize,
    pub(crate) memory: MemoryCheck,
}

#[derive(Default)]
struct Progress {
    /// Whether the gateway waits for the next piece.
    is_waiting: AtomicBool,
    /// Whether it has waited since the last check.
    has_waited: AtomicBool,
}

impl InTransit {
    /// Counts a body as unread whenever its client lags behind.
    pub(crate) fn watch(self, body: Body, backlog: Backlog, tracker: &TaskTracker) -> Body {
        let length = body
            .size_hint()
            .upper()
            .and_then(|length| usize::try_from(length).ok());
        let bytes = length.map_or(self.window, |length| length.min(self.window));
        let progress = Arc::<Progress>::default();
        let counts = move || self.window > SMALL_WINDOW || (self.memory)(usize::MAX).is_some();
        tracker.spawn(count(Arc::downgrade(&progress), backlog, bytes, counts));
        Body::new(Watched { body, progress })
    }
}

/// Runs until the body is dropped.
async fn count(progress: Weak<Progress>, backlog: Backlog, bytes: usize, counts: impl Fn() -> bool) {
    let mut held = None;
    loop {
        tokio::time::sleep(LAG_MAX).await;
        let Some(progress) = progress.upgrade() else {
            return;
        };
        let has_waited = progress.has_waited.swap(false, Ordering::Relaxed);
        let keeps_up = has_waited || progress.is_waiting.load(Ordering::Relaxed);
        held = (!keeps_up && counts()).then(|| held.take().unwrap_or_else(|| backlog.hold(bytes)));
    }
}

struct Watched {
    body: Body,
    progress: Arc<Progress>,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        self.progress
            .is_waiting
            .store(polled.is_pending(), Ordering::Relaxed);
        self.progress
            .has_waited
            .fetch_or(polled.is_pending(), Ordering::Relaxed);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{FutureExt as _, StreamExt as _, stream};

    use super::super::backlog::Backlogs;
    use super::*;
    use crate::config::GatewayConfig;

    #[tokio::test(start_paused = true)]
    async fn only_clients_that_lag_behind_share_the_limit() {
        assert_eq!(closed(8 << 20, false).await, (0, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn streams_within_a_region_are_closed_only_while_memory_is_short() {
        assert_eq!(closed(1 << 20, false).await, (0, 0));
        assert_eq!(closed(1 << 20, true).await, (0, 3));
    }

    /// How many of five idle streams and of five that lag are closed, if the limit has two windows.
    async fn closed(window: usize, is_short: bool) -> (usize, usize) {
        let shortage = is_short.then_some(clinch_types::MemoryShortage {
            used_mib: 9,
            budget_mib: 9,
        });
        let backlogs = Backlogs::new(&GatewayConfig {
            max_unread_bytes: 2 * window,
            ..GatewayConfig::default()
        });
        let tracker = TaskTracker::new();
        let open = |pieces: usize| {
            let pieces = stream::iter(vec![Ok::<_, Infallible>("piece"); pieces]).chain(stream::pending());
            let backlog = backlogs.enter();
            let memory = Arc::new(move |_| shortage);
            let body =
                InTransit { window, memory }.watch(Body::from_stream(pieces), backlog.clone(), &tracker);
            let mut body = body.into_data_stream();
            let _first = body.next().now_or_never();
            (backlog, body)
        };
        let (idle, behind) = ([0; 5].map(open), [9; 5].map(open));
        tokio::time::sleep(LAG_MAX * 3).await;
        let closed = |all: &[(Backlog, _)]| {
            all.iter()
                .filter(|(backlog, _)| backlog.full().is_cancelled())
                .count()
        };
        (closed(&idle), closed(&behind))
    }
}
