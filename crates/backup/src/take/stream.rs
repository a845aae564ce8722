//! What a backup has of one shard: a walk over its records, mixed with the writes of its log since the walk began.
//!
//! Before the walk, the owner stores the shard without patches, because their bases have overwritten values.
//! Invariant: after the end of the walk, the writes give the records of the shard at the position.

use std::io;
use std::time::Duration;

use clinch_types::{ClusterId, ShardId, WallMs, limit};

use super::pace::RoundTrips;
use crate::files::data;
use crate::files::manifest::{Began, Run, ShardFiles};
use crate::protocol::{Fed, Position, Read, Request, Unpatched};

/// A shard is walked again when its writes have twice the bytes of its walk, and so many KiB more.
const SLACK_KIB: usize = 1024;
/// It is also walked again when it has so many files or runs since its walk: a restore reads each file, and each manifest has all runs.
const FILES_MAX: u64 = 10_000;
const RUNS_MAX: usize = 500;

/// The writes of one shard, from the beginning of a walk on.
pub(super) struct Stream {
    shard: ShardId,
    began: Began,
    /// The key at which the owner goes on to store the shard without patches. `None` afterwards.
    patched: Option<Vec<u8>>,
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
    pub(super) fn new(shard: ShardId, run: String, now: WallMs) -> Self {
        Self {
            shard,
            began: Began { at: now, index: 0 },
            patched: Some(Vec::new()),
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
        let mut stream = Self::new(files.shard, run, files.began.at);
        (stream.began, stream.patched) = (files.began, None);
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

    pub(super) fn began(&self) -> WallMs {
        self.began.at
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

    /// Whether the files may have erased data, and the walk is older than `keep`. A clock that was far ahead delays nothing.
    pub(super) fn is_outdated(&self, keep: Option<Duration>, now: WallMs) -> bool {
        let age = Duration::from_millis(now.0.abs_diff(self.began.at.0));
        keep.is_some_and(|keep| age > keep) && self.index() > Some(self.began.index)
    }

    /// What the names of the files of this command begin with.
    pub(super) fn prefix(&self) -> Option<String> {
        self.runs.last().map(|run| run.prefix(self.shard))
    }

    /// The request for the next step before the walk, if there is one.
    pub(super) fn unpatch(&self, cluster: ClusterId) -> Option<Request> {
        Some(Request::Unpatch {
            cluster,
            shard: self.shard,
            from: self.patched.clone()?,
        })
    }

    /// Adds the answer to that request. `None` if the shard keeps its patches.
    pub(super) fn add_unpatched(&mut self, step: Option<Unpatched>) {
        let is_first = self.patched.take().is_some_and(|from| from.is_empty());
        let Some(step) = step else {
            self.began.index = 0;
            return;
        };
        // After an actor was left out, the shard is copied again even if it stays idle.
        if is_first || step.before == 0 {
            self.began.index = step.before;
        }
        self.patched = step.next;
        // A follower that is behind still has the patches.
        let (index, digest) = (step.after, None);
        self.position = self.patched.is_none().then_some(Position { index, digest });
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
            began: self.began,
            runs: self.runs.iter().filter(|run| run.files > 0).cloned().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_is_outdated_when_it_is_older_than_keep_and_its_shard_has_changed() {
        let keep = Some(Duration::from_secs(5));
        for (unpatched_at, index, now, is_outdated) in [
            (Some(7), 8, 15_001, true),
            (Some(7), 8, 15_000, false),
            (Some(7), 7, 99_000, false),
            (Some(7), 8, 1, true),
            (None, 7, 15_001, true),
        ] {
            let mut stream = Stream::new(ShardId(0), String::new(), WallMs(10_000));
            stream.add_unpatched(unpatched_at.map(|before| Unpatched {
                next: None,
                bytes: 0,
                before,
                after: index,
            }));
            stream.position = Some(Position { index, digest: None });
            assert_eq!(stream.is_outdated(keep, WallMs(now)), is_outdated);
            assert!(!stream.is_outdated(None, WallMs(now)));
        }
    }

    #[test]
    fn a_walk_of_an_idle_shard_becomes_outdated_if_any_step_has_left_an_actor_out() {
        for befores in [[7, 7, 7], [0, 7, 7], [7, 0, 7], [7, 7, 0]] {
            let mut stream = Stream::new(ShardId(0), String::new(), WallMs(0));
            for (before, next) in befores.into_iter().zip([Some(vec![1]), Some(vec![2]), None]) {
                stream.add_unpatched(Some(Unpatched {
                    next,
                    bytes: 0,
                    before,
                    after: 7,
                }));
            }
            let is_outdated = stream.is_outdated(Some(Duration::from_secs(5)), WallMs(9000));
            assert_eq!(is_outdated, befores.contains(&0));
        }
    }
}
