//! The limit of unread bytes: responses and events in memory that clients have not read yet.
//!
//! Invariant: beyond the limit the connections with the most unread bytes are closed, until the others are within it. A
//! response is the result of a call that took effect, so it is too late to refuse the request. Clients that read keep
//! their connection.
//! Not here: how long a client may take to read anything at all (`http::write_timeout`).

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use metrics::Counter;
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use super::connection_limit::PendingRequest;
use crate::config::GatewayConfig;
use crate::metric_names;

/// Largest HTTP response that is not counted, in bytes. Nearly all responses are smaller, and a connection needs more
/// for itself.
const SMALL: usize = 4 << 10;

/// The backlogs of all connections of a gateway.
#[derive(Debug)]
pub(crate) struct Backlogs {
    max: usize,
    bytes: AtomicUsize,
    next: AtomicU64,
    open: Mutex<HashMap<u64, Weak<Shared>>>,
    /// For bytes that several connections wait for, by their address and length: how many do.
    sharers: Mutex<HashMap<(usize, usize), usize>>,
    closed: Counter,
}

impl Backlogs {
    pub(crate) fn new(config: &GatewayConfig) -> Arc<Self> {
        Arc::new(Self {
            max: config.max_unread_bytes,
            bytes: AtomicUsize::new(0),
            next: AtomicU64::new(0),
            open: Mutex::default(),
            sharers: Mutex::default(),
            closed: metric_names::unread(),
        })
    }

    fn open(&self) -> MutexGuard<'_, HashMap<u64, Weak<Shared>>> {
        self.open.lock()
    }

    /// The backlog of a new connection.
    pub(crate) fn enter(self: &Arc<Self>) -> Backlog {
        let shared = Arc::new(Shared {
            all: self.clone(),
            id: self.next.fetch_add(1, Ordering::Relaxed),
            bytes: AtomicUsize::new(0),
            full: CancellationToken::new(),
        });
        self.open().insert(shared.id, Arc::downgrade(&shared));
        Backlog(shared)
    }

    /// Closes the connections with the most unread bytes, until the others are within the limit.
    fn relieve(&self) {
        // Dropped after the lock is released: dropping the last reference to a connection removes it from the table.
        let open: Vec<_> = self.open().values().filter_map(Weak::upgrade).collect();
        let mut held: Vec<_> = open
            .iter()
            .filter(|connection| !connection.full.is_cancelled())
            .map(|connection| (connection.bytes.load(Ordering::Relaxed), connection))
            .collect();
        // If others share the bytes of a closed connection, its end frees less. Then this runs again.
        let closing = open.iter().filter(|connection| connection.full.is_cancelled());
        let closing = closing
            .map(|connection| connection.bytes.load(Ordering::Relaxed))
            .sum();
        let mut sum = self.bytes.load(Ordering::Relaxed).saturating_sub(closing);
        if sum <= self.max {
            return;
        }
        held.sort_unstable_by_key(|(bytes, _)| *bytes);
        while sum > self.max
            && let Some((bytes @ 1.., connection)) = held.pop()
        {
            sum = sum.saturating_sub(bytes);
            connection.full.cancel();
            self.closed.increment(1);
            tracing::warn!(
                bytes,
                limit = self.max,
                "closed the connection with the most unread bytes: all connections together exceed http.max-unread-bytes"
            );
        }
    }
}

/// The unread bytes of one connection.
#[derive(Debug, Clone)]
pub(crate) struct Backlog(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    all: Arc<Backlogs>,
    id: u64,
    bytes: AtomicUsize,
    full: CancellationToken,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.all.open().remove(&self.id);
        if self.full.is_cancelled() && self.all.bytes.load(Ordering::Relaxed) > self.all.max {
            self.all.relieve();
        }
    }
}

impl Backlog {
    /// Counts bytes as unread until the result is dropped. This may close this connection or another.
    pub(crate) fn hold(&self, bytes: usize) -> Unread {
        self.hold_shared(&[], bytes)
    }

    /// As [`Backlog::hold`], with `content` that other connections may wait for, too. The gateway counts that once.
    pub(crate) fn hold_shared(&self, content: &[u8], bytes: usize) -> Unread {
        let Shared { all, bytes: own, .. } = &*self.0;
        let (shared, mut new) = ((content.as_ptr().addr(), content.len()), bytes);
        if !content.is_empty() {
            *all.sharers.lock().entry(shared).or_insert_with(|| {
                new += content.len();
                0
            }) += 1;
        }
        own.fetch_add(bytes + content.len(), Ordering::Relaxed);
        if all.bytes.fetch_add(new, Ordering::Relaxed) + new > all.max {
            all.relieve();
        }
        Unread {
            of: self.0.clone(),
            bytes,
            shared,
        }
    }

    /// Fires when the connection has to close.
    pub(crate) fn full(&self) -> &CancellationToken {
        &self.0.full
    }

    /// Counts the body of a response until it is written, and keeps its request pending for as long. A streamed body is
    /// not in memory here, and keeps its request pending itself.
    pub(crate) fn count(&self, response: Response, request: PendingRequest) -> Response {
        let len = response.body().size_hint().exact().unwrap_or_default();
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        if len <= SMALL || response.extensions().get::<Streamed>().is_some() {
            return response;
        }
        let held = Arc::new((self.hold(len), request));
        response.map(|body| Body::new(Counted { body, held }))
    }
}

/// Bytes that count as unread until this is dropped.
#[derive(Debug)]
pub(crate) struct Unread {
    of: Arc<Shared>,
    bytes: usize,
    /// The address and length of further ones, which others may share.
    shared: (usize, usize),
}

impl Drop for Unread {
    fn drop(&mut self) {
        let (all, len, mut freed) = (&self.of.all, self.shared.1, self.bytes);
        if len > 0
            && let Entry::Occupied(mut sharers) = all.sharers.lock().entry(self.shared)
        {
            *sharers.get_mut() -= 1;
            if *sharers.get() == 0 {
                sharers.remove();
                freed += len;
            }
        }
        all.bytes.fetch_sub(freed, Ordering::Relaxed);
        self.of.bytes.fetch_sub(self.bytes + len, Ordering::Relaxed);
    }
}

/// Marks a response whose body is not in memory, whatever its length.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Streamed;

/// A body in memory, counted until the last piece of it is written.
struct Counted {
    body: Body,
    held: Arc<(Unread, PendingRequest)>,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let held = self.held.clone();
        Pin::new(&mut self.body)
            .poll_frame(cx)
            .map_ok(|frame| frame.map_data(|bytes| Bytes::from_owner(Piece { bytes, _held: held })))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Bytes that hyper drops when they are written.
struct Piece {
    bytes: Bytes,
    _held: Arc<(Unread, PendingRequest)>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::super::connection_limit::ConnectionLimit;
    use super::*;
    use http_body_util::BodyExt;

    fn backlogs(max: usize) -> Arc<Backlogs> {
        Backlogs::new(&GatewayConfig {
            max_unread_bytes: max,
            ..GatewayConfig::default()
        })
    }

    #[test]
    fn beyond_the_limit_only_the_connection_with_the_most_unread_is_closed() {
        let all = backlogs(100);
        let (small, most, late) = (all.enter(), all.enter(), all.enter());
        let _some = small.hold(30);
        let many = [most.hold(30), most.hold(40)];
        assert!(!most.full().is_cancelled(), "100 are allowed");
        let _one = late.hold(1);
        let closed = [&small, &most, &late].map(|one| one.full().is_cancelled());
        assert_eq!(closed, [false, true, false]);
        // The bytes of a closed connection stay until its task ends, and close no other connection.
        let _more = late.hold(60);
        assert!(!late.full().is_cancelled());
        drop(many);
        assert_eq!(all.bytes.load(Ordering::Relaxed), 91);
        drop((most, small));
        assert_eq!(all.open().len(), 2, "one is dropped, one still has unread bytes");
    }

    #[test]
    fn shared_bytes_count_once_and_close_their_connections_until_they_are_free() {
        let (all, event) = (backlogs(100), [7; 90]);
        let mut held: Vec<_> = (0..3).map(|_| all.enter().hold_shared(&event, 1)).collect();
        assert!(held.iter().all(|unread| !unread.of.full.is_cancelled()));
        let other = all.enter().hold(20);
        while let Some(closed) = held.iter().position(|unread| unread.of.full.is_cancelled()) {
            held.remove(closed);
        }
        assert_eq!(
            (all.bytes.load(Ordering::Relaxed), other.of.full.is_cancelled()),
            (20, false)
        );
    }

    #[tokio::test]
    async fn a_body_counts_until_its_bytes_are_dropped() {
        let all = backlogs(1 << 20);
        let one = all.enter();
        let slot = ConnectionLimit::new(1).admit().unwrap();
        let request = || slot.requests().begin();
        let held = || all.bytes.load(Ordering::Relaxed);
        let answer = |len| Response::new(Body::from(vec![7; len]));
        let small = one.count(answer(SMALL), request());
        let mut streamed = answer(SMALL + 1);
        streamed.extensions_mut().insert(Streamed);
        let streamed = one.count(streamed, request());
        assert_eq!(held(), 0);
        let mut counted = one.count(answer(SMALL + 1), request());
        assert_eq!(held(), SMALL + 1);
        assert_eq!(counted.body().size_hint().exact(), Some(SMALL as u64 + 1));
        let bytes = counted
            .body_mut()
            .frame()
            .await
            .unwrap()
            .unwrap()
            .into_data()
            .unwrap();
        drop((counted, small, streamed));
        assert_eq!((held(), bytes.len()), (SMALL + 1, SMALL + 1));
        drop(bytes);
        assert_eq!(held(), 0);
    }
}
