//! Reads the replicas and the log of this node again and again, so that damage is found before the data are needed.
//!
//! Not here: the comparison with the digest, which each walk makes, and which stops the node if it fails (`clinch-storage`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use clinch_storage::{Storage, Walk};
use tokio::time::Instant;

use super::LocalReplicas;
use crate::telemetry::metric_names::SCRUB_PASSES;

/// Pause before each pass. The start has just verified everything.
const PAUSE_S: usize = 60;
/// After each page, the scrub pauses at least this many times longer than the page took.
const PAUSE_PER_WORK: u32 = 49;
/// Most passes between two checks of the files. Each writes a copy of them.
const FILES_EVERY: u64 = 64;

/// Runs until the node stops.
pub(super) async fn run(replicas: Arc<LocalReplicas>) {
    if replicas.scrub_rate == 0 {
        return;
    }
    let mut are_files_due = false;
    for pass in 1_u64.. {
        tokio::time::sleep(Duration::from_secs(
            clinch_types::limit!("scrub.pause_s", PAUSE_S) as u64,
        ))
        .await;
        are_files_due |= pass.is_power_of_two() || pass.is_multiple_of(FILES_EVERY);
        // Checkpoints wait while the files are copied. With a large backlog, calls would wait with them.
        if are_files_due && !replicas.parts.storage.is_backlog_large() {
            are_files_due = false;
            // A failure stops the node, which logs the reason.
            if replicas.parts.storage.check_files().is_err() {
                return;
            }
        }
        read_log(&replicas.parts.storage, pass, replicas.scrub_rate).await;
        let shards = replicas.open_groups().into_iter().map(|(_, group)| group.reader);
        let readers: Vec<_> = shards.chain([replicas.control.group().reader]).collect();
        for reader in readers {
            if let Err(error) = read(reader.walk(), replicas.scrub_rate).await {
                crate::debug!(group = %reader.group(), %error, "a replica was not scrubbed");
            }
        }
        metrics::counter!(SCRUB_PASSES).increment(1);
    }
}

/// Reads the newest segment, which alone has the latest votes, and one of the others in turn.
async fn read_log(storage: &Storage, pass: u64, bytes_per_second: u64) {
    let mut segments = storage.log_segments();
    let newest = segments.pop();
    let older = (pass as usize).checked_rem(segments.len()).map(|at| segments[at]);
    for segment in newest.into_iter().chain(older) {
        let (mut offset, mut begun) = (0, Instant::now());
        while let Some(next) = storage.scrub_log(segment, offset) {
            pause(begun, next - offset, bytes_per_second).await;
            (offset, begun) = (next, Instant::now());
        }
    }
}

async fn pause(begun: Instant, bytes: u64, bytes_per_second: u64) {
    let by_rate = Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
    tokio::time::sleep(by_rate.max(begun.elapsed() * PAUSE_PER_WORK)).await;
}

async fn read(mut walk: Walk, bytes_per_second: u64) -> io::Result<()> {
    loop {
        let begun = Instant::now();
        let bytes: usize = walk
            .page()?
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        if bytes == 0 {
            return Ok(());
        }
        pause(begun, bytes as u64, bytes_per_second).await;
    }
}
