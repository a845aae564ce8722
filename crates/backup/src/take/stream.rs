//! What a backup has of one shard: a walk over its records, mixed with the writes of its log since the walk began.
//!
//! Invariant: after the end of the walk, the writes give the records of the shard at the position.

use std::io;
use std::time::Duration;

use clinch_types::{ClusterId, ShardId, limit};

use super::pace::RoundTrips;
use crate::files::data;
use crate::files::manifest::{Run, ShardFiles};
use crate::protocol::{Fed, Position, Read};

/// A shard is walked again when its writes have twice the bytes of its walk, and so many KiB more.
const SLACK_KIB: usize = 1024;
/// It is also walked again when it has so many files or runs since its walk: a restore reads each file, and each manifest has all runs.
const FILES_MAX: u64 = 10_000;
const RUNS_MAX: usize = 500;

/// The writes of one shard, from the beginning of a walk on.
pub(super) struct Stream {
    shard: ShardId,
    position: Option<Position>,
    /// The last key that the walk has reached. `None` after its end.
    walked: Option<Vec<u8>>,
    walk_bytes: u64,
    /// The last run is that of this command.
    runs: Vec<Run>,
    /// The writes that are in no file yet.
    open: Vec<u8>,
    pub(super) round_trips: RoundTrips,
}

impl Stream {
    /// A stream whose walk has not begun. `run` is a new id.
    pub(super) fn new(shard: ShardId, run: String) -> Self {
        Self {
            shard,
            position: None,
            walked: Some(Vec::new()),
            walk_bytes: 0,
            runs: vec![Run {
                id: run,
                ..Run::default()
            }],
            open: Vec::new(),
            round_trips: RoundTrips::default(),
        }
    }

    /// Continues the files of an earlier command.
    pub(super) fn after(files: ShardFiles, run: String) -> Self {
        let mut stream = Self::new(files.shard, run);
        stream.runs.splice(0..0, files.runs);
        (stream.position, stream.walked, stream.walk_bytes) = (Some(files.position), None, files.walk_bytes);
        stream
    }

    /// Whether the walk has ended.
    pub(super) fn is_whole(&self) -> bool {
        self.walked.is_none()
    }

    /// The last entry whose writes the stream has. `None` before the walk begins.
    pub(super) fn index(&self) -> Option<u64> {
        self.position.map(|position| position.index)
    }

    pub(super) fn open_bytes(&self) -> usize {
        self.open.len()
    }

    fn write_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.write_bytes).sum::<u64>() + self.open.len() as u64
    }

    /// Whether a new walk would be much faster to restore.
    pub(super) fn is_long(&self) -> bool {
        let files: u64 = self.runs.iter().map(|run| u64::from(run.files)).sum();
        self.write_bytes() > 2 * self.walk_bytes + 1024 * limit!("backup.slack_kib", SLACK_KIB) as u64
            || files > FILES_MAX + self.walk_bytes / (1024 * super::FILE_KIB as u64)
            || self.runs.len() > RUNS_MAX
    }

    /// The request for the next writes, and for about so many bytes of records.
    pub(super) fn request(&self, cluster: ClusterId, record_bytes: u32, upto: Option<u64>) -> Read {
        Read {
            cluster,
            shard: self.shard,
            after: self.position,
            walked: self.walked.clone(),
            record_bytes,
            upto,
        }
    }

    /// Adds the answer to that request, which has taken this time.
    pub(super) fn add(&mut self, fed: Fed, rows: &[u8], took: Duration) {
        self.round_trips.note(took);
        self.open.extend(rows);
        if !self.is_whole() {
            self.walk_bytes = self.write_bytes();
        }
        (self.position, self.walked) = (Some(fed.position), fed.walked);
    }

    /// The name and the content of a file with the open writes, if there are any.
    pub(super) fn close(&mut self, cluster: ClusterId) -> io::Result<Option<(String, Vec<u8>)>> {
        let rows = std::mem::take(&mut self.open);
        let Some(run) = self.runs.last_mut().filter(|_| !rows.is_empty()) else {
            return Ok(None);
        };
        run.files += 1;
        let name = run.name(self.shard, run.files);
        let file = data::encode(&cluster.to_string(), &name, &rows)?;
        run.bytes += file.len() as u64;
        run.write_bytes += rows.len() as u64;
        Ok(Some((name, file)))
    }

    /// The entry of a manifest. All writes must be in files.
    pub(super) fn files(&self, last_record: Vec<u8>) -> Option<ShardFiles> {
        Some(ShardFiles {
            shard: self.shard,
            position: self
                .position
                .filter(|_| self.is_whole() && self.open.is_empty())?,
            last_record,
            walk_bytes: self.walk_bytes,
            runs: self.runs.iter().filter(|run| run.files > 0).cloned().collect(),
        })
    }
}
