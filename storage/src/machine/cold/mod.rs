//! Reads of a group whose files are not in memory. Such a group is *cold*.
//!
//! Invariant: while a group is cold, the runtime replaces a thread that reads its store. A scan first reads its pairs into the caches
//! without the lock of the group, and then again with it.
//! Not here: which records a call needs (`clinch-shard`).

mod ahead;
mod recent;
mod times;

use std::io;
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::ahead::{PART_BYTES, PART_PAIRS, Runs};
use self::recent::Recent;
use self::times::ReadTimes;
use super::cell::{Cell, Scan};
use super::keys::{self, PREFIX};
use crate::Driver;
use crate::blocking::blocking;
use crate::store::is_empty_range;

/// Pairs that a cold scan reads at once: a page of sled.
const STEP: usize = 16;

/// The threads of this process that preload. More would fill the queue of a cloud volume, in which the writes of the log wait too.
static THREADS: Semaphore = Semaphore::const_new(8);
/// The threads of this process that search. They are apart from those above, so that no call waits for a search.
pub(super) static SEARCH_THREADS: Semaphore = Semaphore::const_new(2);
/// The threads of this process that read logs for feeds. Those of a search pause beside writes.
pub(super) static FEED_THREADS: Semaphore = Semaphore::const_new(2);

/// What a group knows of its reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    pub(super) times: ReadTimes,
    recent: Mutex<Recent>,
    runs: Mutex<Runs>,
}

/// The stored value of a key that the overlay lacked at this [`State::store_version`](super::cell::State::store_version).
pub(super) fn get(cell: &Cell, key: &[u8], version: u64) -> io::Result<Option<Bytes>> {
    let Reads { times, recent, .. } = &cell.reads;
    let read = || times.measure(|| cell.guard(cell.store.get(&keys::data(cell.group, key))));
    if !times.is_cold() {
        return read().0;
    }
    if let Some(value) = recent.lock().get(key, version) {
        return Ok(value);
    }
    let value = blocking(cell.driver, || {
        let (value, has_waited) = read();
        read_ahead(cell, key, 1, has_waited);
        value
    })?;
    recent.lock().insert(key, version, value.as_ref());
    Ok(value)
}

/// Brings the pairs of a scan into the caches of the engine and the system.
pub(super) fn prepare_scan(cell: &Cell, scan: Scan<'_>) -> io::Result<()> {
    if is_empty_range(scan.start, scan.end) {
        return Ok(());
    }
    let (mut low, mut high) = keys::data_range(cell.group, scan.start, scan.end);
    let (mut pairs, mut bytes) = (0, 0);
    while pairs < scan.limit && bytes < scan.bytes_max {
        let (start, end, most) = (
            keys::as_slice(&low),
            keys::as_slice(&high),
            STEP.min(scan.limit - pairs),
        );
        let (found, has_waited) = cell
            .reads
            .times
            .measure(|| cell.store.scan(start, end, most, scan.reverse));
        let found = cell.guard(found)?;
        let Some((last, _)) = found.get(most - 1) else {
            break;
        };
        read_ahead(cell, &last[PREFIX..], most, has_waited);
        (pairs, bytes) = (pairs + most, bytes + size(&found));
        *(if scan.reverse { &mut high } else { &mut low }) = Bound::Excluded(last.clone());
    }
    Ok(())
}

fn size(pairs: &[(Bytes, Bytes)]) -> usize {
    pairs.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Notes a read of some pairs up to this key. If the reader goes in one direction, reads the next pairs on several threads.
fn read_ahead(cell: &Cell, key: &[u8], pairs: usize, has_waited: bool) {
    let Some(parts) = cell.reads.runs.lock().note(key, pairs, has_waited) else {
        return;
    };
    let read = |(start, end): &(Vec<u8>, Vec<u8>)| {
        let (start, end) = (keys::data(cell.group, start), keys::data(cell.group, end));
        let range = (Bound::Included(&start[..]), Bound::Included(&end[..]));
        // Always forward, because only then the system reads ahead too.
        let found = cell
            .guard(cell.store.scan_bytes(range, PART_PAIRS, PART_BYTES, false))
            .unwrap_or_default();
        (found.len(), size(&found))
    };
    let found: Vec<(usize, usize)> = std::thread::scope(|scope| {
        let start = |part| {
            std::thread::Builder::new()
                .spawn_scoped(scope, move || read(part))
                .ok()
        };
        let threads: Vec<_> = parts.iter().filter_map(start).collect();
        threads
            .into_iter()
            .filter_map(|thread| thread.join().ok())
            .collect()
    });
    cell.reads
        .times
        .expect_fast(found.iter().map(|(pairs, _)| pairs).sum());
    cell.reads.runs.lock().has_read(key, &found);
}

/// See [`GroupReader::preload`](super::GroupReader::preload).
pub(super) async fn preload(driver: Driver, reads: impl FnOnce() + Send + 'static) {
    let _only_a_hint = on_thread(driver, &THREADS, reads).await;
}

/// Runs reads on one of these threads. `None` if they panic.
pub(super) async fn on_thread<T: Send + 'static>(
    driver: Driver,
    threads: &'static Semaphore,
    reads: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if driver == Driver::Task {
        // Entries are applied both before and after the reads.
        let half = times::simulated_latency().unwrap_or_default() / 2;
        tokio::time::sleep(half).await;
        let read = reads();
        tokio::time::sleep(half).await;
        return Some(read);
    }
    let permit = threads.acquire().await;
    #[expect(clippy::disallowed_methods, reason = "a simulation has returned above")]
    let thread = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        reads()
    });
    thread.await.ok()
}
