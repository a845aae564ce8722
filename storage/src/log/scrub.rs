//! Checks the segments of a running node, which otherwise only a start reads.
//!
//! Invariant: the writer leaves a damaged segment. The head of the next one has all votes, and the next checkpoint all applied entries, so
//! the next start needs nothing of it (`recovery`).

use std::io;

use super::frame::{self, HEADER};
use super::segment;
use super::state::{Live, Op};
use crate::disk::{Disk, read_exact_at};
use crate::wire::le_u32;
use crate::{Storage, metric_names};

/// Bytes that one call reads, unless a frame is longer.
const PAGE: u64 = 256 << 10;

impl Storage {
    /// The numbers of the log's segments, oldest first.
    pub fn log_segments(&self) -> Vec<u64> {
        self.core
            .log
            .shared
            .state
            .lock()
            .segments
            .keys()
            .copied()
            .collect()
    }

    /// A segment in use in which [`Self::scrub_log`] has found damage.
    pub fn damaged_log_file(&self) -> Option<String> {
        let state = self.core.log.shared.state.lock();
        state
            .segments
            .iter()
            .find(|(_, live)| live.is_damaged)
            .map(|(seq, _)| segment::name(*seq))
    }

    /// Checks the next frames of a segment, beginning with offset 0. Returns the next offset, or `None` when nothing is left to check.
    /// Damage is logged and counted once.
    pub fn scrub_log(&self, seq: u64, offset: u64) -> Option<u64> {
        let shared = &self.core.log.shared;
        let live = shared.state.lock().segments.get(&seq)?.clone();
        if offset >= live.synced || live.is_damaged {
            return None;
        }
        let error = match self.core.blocking(|| check(&*self.core.disk, &live, offset)) {
            Ok(next) => return Some(next),
            Err(error) => error,
        };
        let mut state = shared.state.lock();
        // Meanwhile the segment may have been freed, or reported by another call.
        state
            .segments
            .get_mut(&seq)
            .filter(|live| !live.is_damaged)?
            .is_damaged = true;
        state.queue.push_back(Op::Leave { seq });
        drop(state);
        shared.wake();
        let file = segment::name(seq);
        tracing::error!(file, offset, %error, "the log is damaged: the state store replaces this part of it. Check the disk");
        metrics::counter!(metric_names::REPAIRS).increment(1);
        None
    }
}

fn check(disk: &dyn Disk, live: &Live, offset: u64) -> io::Result<u64> {
    let (segment, end) = (&live.segment, live.synced);
    // The open file outlives its name. Other errors, such as a lack of file descriptors, say nothing about it.
    if let Err(error) = disk.open(&segment::name(segment.seq), false)
        && error.kind() == io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut head = [0; HEADER];
    read_exact_at(&*segment.file, offset, &mut head)?;
    if live.dropped.contains(&offset) {
        return Ok(offset + u64::from(le_u32(&head, 0)).max(1));
    }
    let mut bytes = vec![0; PAGE.max(le_u32(&head, 0).into()).min(end - offset) as usize];
    read_exact_at(&*segment.file, offset, &mut bytes)?;
    let (seed, mut at) = (frame::seed(segment.seq), 0);
    while let Some((header, _)) = frame::parse(&bytes[at..], seed) {
        at += header.len;
    }
    if at == 0 {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "wrong checksum"));
    }
    Ok(offset + at as u64)
}
