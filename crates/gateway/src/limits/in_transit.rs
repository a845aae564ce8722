//! The bytes of a streamed response that have arrived from another node or a runner, and wait in buffers.
//!
//! The gateway cannot see how many they are. So a body counts with its whole window for as long as its client lags behind. A client that
//! keeps up costs nothing: the gateway then waits for the next piece now and then.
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

/// How long a client may not have caught up before its body counts.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Marks a response whose body may have so many bytes waiting in this process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct InTransit(pub(crate) usize);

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
        let bytes = length.map_or(self.0, |length| length.min(self.0));
        let progress = Arc::<Progress>::default();
        tracker.spawn(count(Arc::downgrade(&progress), backlog, bytes));
        Body::new(Watched { body, progress })
    }
}

/// Runs until the body is dropped.
async fn count(progress: Weak<Progress>, backlog: Backlog, bytes: usize) {
    let mut held = None;
    loop {
        tokio::time::sleep(LAG_MAX).await;
        let Some(progress) = progress.upgrade() else {
            return;
        };
        let has_waited = progress.has_waited.swap(false, Ordering::Relaxed);
        let keeps_up = has_waited || progress.is_waiting.load(Ordering::Relaxed);
        held = (!keeps_up).then(|| held.take().unwrap_or_else(|| backlog.hold(bytes)));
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
        const WINDOW: usize = 8 << 20;
        let backlogs = Backlogs::new(&GatewayConfig {
            max_unread_bytes: 2 * WINDOW,
            ..GatewayConfig::default()
        });
        let tracker = TaskTracker::new();
        let open = |pieces: usize| {
            let pieces = stream::iter(vec![Ok::<_, Infallible>("piece"); pieces]).chain(stream::pending());
            let backlog = backlogs.enter();
            let body = InTransit(WINDOW).watch(Body::from_stream(pieces), backlog.clone(), &tracker);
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
        assert_eq!((closed(&idle), closed(&behind)), (0, 3));
    }
}
