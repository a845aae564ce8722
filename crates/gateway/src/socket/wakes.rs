//! Most wake-ups of a connection's task are for a request or an event. This spares it the polls of its other sources, which take locks and miss the cache.
//!
//! Invariant: a source is skipped only if its last poll was pending, and no source has been woken since. So a source must keep its waker
//! when its future is dropped, and all polls must be by one task.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

#[derive(Clone, Copy)]
pub(crate) enum Source {
    Input = 1,
    Backlog = 2,
    Interrupts = 4,
    Pings = 8,
}

#[derive(Default)]
pub(crate) struct Wakes {
    /// The sources that need no poll.
    pending: AtomicU8,
    task: OnceLock<Waker>,
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.pending.store(0, Ordering::SeqCst);
        self.task.get().into_iter().for_each(Waker::wake_by_ref);
    }
}

impl Wakes {
    pub(crate) fn is_pending(&self, source: Source) -> bool {
        self.pending.load(Ordering::SeqCst) & source as u8 != 0
    }

    pub(crate) fn poll<T>(
        self: &Arc<Self>,
        source: Source,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if self.is_pending(source) {
            return Poll::Pending;
        }
        self.task.get_or_init(|| cx.waker().clone());
        self.pending.fetch_or(source as u8, Ordering::SeqCst);
        let polled = poll(&mut Context::from_waker(&self.clone().into()));
        if polled.is_ready() {
            self.pending.fetch_and(!(source as u8), Ordering::SeqCst);
        }
        polled
    }

    pub(crate) fn of<F: Future + Unpin>(
        self: &Arc<Self>,
        source: Source,
        mut future: F,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| self.poll(source, cx, |cx| std::pin::Pin::new(&mut future).poll(cx)))
    }
}
