//! Tuning options of a node's storage.

use crate::OpenError;

/// Tuning options of a node's storage. [`StorageOptions::validate`] checks every value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageOptions {
    /// Size of a log segment, in bytes. Default: 64 MiB.
    pub segment_bytes: u64,
    /// Maximum bytes that the log writes before one sync. Default: 4 MiB.
    pub batch_bytes: usize,
    /// Bytes of log entries kept in memory, over all groups. Older entries are read from the segments. Default: 8 MiB.
    pub cache_bytes: usize,
    /// Bytes of a group's log kept below its checkpoint, so that a slightly slow follower needs no snapshot. Default:
    /// 16 MiB.
    pub retain_bytes: u64,
    /// More of a group's log is kept, up to this multiple of its state, within half of `log_bytes_max`. A longer log would take a follower
    /// longer than a snapshot. Default: 2.
    pub retain_factor: u64,
    /// Maximum bytes of log on disk. Above three quarters of it, `retain_bytes` does not count. Default: 2 GiB.
    pub log_bytes_max: u64,
    /// Maximum bytes of entries that one read for replication returns (at least one entry). Default: 1 MiB.
    pub read_bytes_max: u64,
    /// Maximum free segments kept for reuse. Further ones are deleted. Default: 2.
    pub free_segments_max: usize,
    /// Maximum keys that a checkpoint passes to the state store in one call. Default: 2,048.
    pub checkpoint_keys: usize,
    /// Maximum bytes of applied writes that wait for a checkpoint, over all groups. A key counts as at least 128 bytes. From three quarters
    /// of it, entries are applied only as fast as a checkpoint proceeds. Default: 128 MiB.
    pub waiting_bytes_max: u64,
    /// Whether the state store is read and compared with its digests when it is opened. Default: true.
    pub verify: bool,
    /// Whether, after an orderly stop, a large store is verified while its groups are open. See [`crate::Verification`]. Default: false.
    pub verify_later: bool,
    /// Lets a repair of the log give up entries that no peer can replace. This key and value are first stored in the metadata of the
    /// node, and must keep it from serving until it is recovered. Default: `None`.
    pub lose_log_with: Option<(&'static str, Vec<u8>)>,
    /// How the log writer runs. Default: a thread.
    pub driver: Driver,
}

/// How the log writer runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// As a thread of the operating system. For production.
    Thread,
    /// As a tokio task of the runtime in which [`crate::Storage::open`] is called. The disk's sync latency becomes
    /// tokio time. For simulation.
    Task,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            batch_bytes: 4 << 20,
            cache_bytes: 8 << 20,
            retain_bytes: 16 << 20,
            retain_factor: 2,
            log_bytes_max: 2 << 30,
            read_bytes_max: 1 << 20,
            free_segments_max: 2,
            checkpoint_keys: 2048,
            waiting_bytes_max: 128 << 20,
            verify: true,
            verify_later: false,
            lose_log_with: None,
            driver: Driver::Thread,
        }
    }
}

impl StorageOptions {
    /// Minimum segment size: room for its head and a few frames.
    const SEGMENT_MIN: u64 = 4 << 10;
    /// Maximum segment size: a segment is read into memory as a whole at start.
    const SEGMENT_MAX: u64 = 1 << 30;

    /// Sets the maximum size of the log on disk, and reduces the segment size to fit it.
    #[must_use]
    pub fn with_log_of(self, log_bytes_max: u64) -> Self {
        Self {
            segment_bytes: self.segment_bytes.min(log_bytes_max / 8).max(Self::SEGMENT_MIN),
            log_bytes_max,
            ..self
        }
    }

    /// Checks every value and the relations between them.
    ///
    /// # Errors
    /// [`OpenError::Options`] naming the values.
    pub fn validate(&self) -> Result<(), OpenError> {
        let bad = |text: String| Err(OpenError::Options(text));
        if !(Self::SEGMENT_MIN..=Self::SEGMENT_MAX).contains(&self.segment_bytes) {
            return bad(format!(
                "segment_bytes is {}, must be from {} to {}",
                self.segment_bytes,
                Self::SEGMENT_MIN,
                Self::SEGMENT_MAX
            ));
        }
        if self.log_bytes_max < 2 * self.segment_bytes {
            // One segment is always being written, so a smaller limit would force purges all the time.
            return bad(format!(
                "log_bytes_max is {}, must be at least twice segment_bytes ({})",
                self.log_bytes_max, self.segment_bytes
            ));
        }
        if self.batch_bytes == 0
            || self.read_bytes_max == 0
            || self.checkpoint_keys == 0
            || self.waiting_bytes_max == 0
        {
            return bad(
                "batch_bytes, read_bytes_max, checkpoint_keys and waiting_bytes_max must not be 0".into(),
            );
        }
        Ok(())
    }
}
