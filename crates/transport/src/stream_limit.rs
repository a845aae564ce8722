//! How many exchanges a connection may have open.
//!
//! QUIC needs memory for each stream that a peer may open, used or not. So a connection begins with room for [`FIRST_EXCHANGES`], and
//! its acceptor raises the limit as they are used. It announces that with a second, empty stream after its welcome.
//!
//! Invariant: raw HTTP requests never take the streams of feeds, backups, copies and runners.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use clinch_types::kind;
use parking_lot::Mutex;
use quinn::VarInt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Class;
use crate::config::TransportConfig;

/// The exchanges that each node allows from the start.
const FIRST_EXCHANGES: u32 = 1024;
/// Clients send no kind from this one on.
const FIRST_KIND_OF_NODES: u8 = 32;

/// The exchanges that a new connection has room for.
pub(crate) fn first(config: &TransportConfig) -> u32 {
    config.exchanges_max.min(FIRST_EXCHANGES)
}

/// QUIC's limit for so many exchanges. It is twice as high: some are reserved, and the dialler learns of ended streams in batches of
/// an eighth of the limit.
pub(crate) fn streams_for(exchanges: u32) -> VarInt {
    VarInt::from_u32(Class::ALL.len() as u32 + 2 * exchanges)
}

/// Does not wait.
fn succeeds<T, E>(operation: impl Future<Output = Result<T, E>>) -> bool {
    matches!(
        pin!(operation).poll(&mut Context::from_waker(Waker::noop())),
        Poll::Ready(Ok(_))
    )
}

/// The acceptor's side.
pub(crate) struct Granted {
    /// Each open stream has a copy.
    open: Arc<()>,
    exchanges: u32,
    max: u32,
    is_announced: bool,
}

impl Granted {
    pub(crate) fn new(config: &TransportConfig) -> Self {
        Self {
            open: Arc::default(),
            exchanges: first(config),
            max: config.exchanges_max,
            is_announced: false,
        }
    }

    /// Counts a stream until the result is dropped.
    pub(crate) fn count(&mut self, connection: &quinn::Connection, stream: quinn::StreamId) -> Arc<()> {
        if !self.is_announced
            && self.max > FIRST_EXCHANGES
            && stream.index() >= u64::from(FIRST_EXCHANGES / 2)
        {
            // Dropping the stream finishes it.
            self.is_announced = succeeds(connection.open_uni());
        }
        if Arc::strong_count(&self.open) > self.exchanges as usize && self.exchanges < self.max {
            self.exchanges = self.max.min(2 * self.exchanges);
            connection.set_max_concurrent_bi_streams(streams_for(self.exchanges));
        }
        self.open.clone()
    }
}

/// The dialler's side.
#[derive(Debug)]
pub(crate) struct Allowed {
    free: Arc<Semaphore>,
    /// Further ones for the work of the nodes.
    reserved: Arc<Semaphore>,
    limit: Mutex<u32>,
    max: u32,
}

impl Allowed {
    pub(crate) fn new(config: &TransportConfig) -> Self {
        let limit = first(config);
        Self {
            free: Arc::new(Semaphore::new(limit as usize)),
            reserved: Arc::new(Semaphore::new(limit as usize / 4)),
            limit: Mutex::new(limit),
            max: config.exchanges_max,
        }
    }

    /// A permit for one more exchange, or the limit that is reached.
    pub(crate) fn take(
        &self,
        connection: &quinn::Connection,
        kind: u8,
    ) -> Result<OwnedSemaphorePermit, usize> {
        let take = |permits: &Arc<Semaphore>| permits.clone().try_acquire_owned().ok();
        let reserved = (kind >= FIRST_KIND_OF_NODES || kind == kind::FEED).then_some(&self.reserved);
        if let Some(permit) = reserved.and_then(take).or_else(|| take(&self.free)) {
            return Ok(permit);
        }
        let mut limit = self.limit.lock();
        if succeeds(connection.accept_uni()) {
            self.free.add_permits((self.max - *limit) as usize);
            *limit = self.max;
        }
        take(&self.free).ok_or(*limit as usize)
    }
}
