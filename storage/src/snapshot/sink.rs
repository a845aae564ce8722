//! Receiving a snapshot into a file.
//!
//! Invariant: a [`ReceivedSnapshot`] is complete, checked and durable. If it is not installed, its file is removed when
//! it is dropped, or at the next start.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use clinch_types::fp;

use super::stream::{CHUNK_HEAD, Decoder, Record};
use super::{DIR, SnapshotData};
use crate::GroupId;
use crate::disk::{Disk, DiskFile};
use crate::raft::SnapshotMeta;
use crate::storage::{Core, Storage};

/// Synced at once. One sync of a large file would hold up those of the log.
const SYNC_EVERY: u64 = 8 << 20;
/// Disk space that the state store takes for each byte of a snapshot.
const INSTALL_COST: u64 = 2;

/// Receives the chunks of one snapshot.
#[derive(Debug)]
pub struct SnapshotSink {
    received: ReceivedSnapshot,
    file: Arc<dyn DiskFile>,
    len: u64,
    synced: u64,
    decoder: Decoder,
    /// The start of an incomplete chunk.
    partial: BytesMut,
}

/// A completely received snapshot.
#[derive(Debug)]
pub struct ReceivedSnapshot {
    core: Arc<Core>,
    pub(super) group: GroupId,
    pub(super) meta: SnapshotMeta,
    pub(super) name: String,
    /// Whether an install has taken over the file.
    pub(super) kept: bool,
}

impl SnapshotSink {
    /// Starts to receive a snapshot of a group.
    ///
    /// # Errors
    /// When the disk fails. The storage is not poisoned.
    pub fn begin(storage: &Storage, group: GroupId, meta: SnapshotMeta) -> io::Result<Self> {
        Self::new(storage.core(), group, meta)
    }

    pub(super) fn new(core: &Arc<Core>, group: GroupId, meta: SnapshotMeta) -> io::Result<Self> {
        core.poison.check()?;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        // Two transfers may overlap, so the index alone is not a unique file name.
        let name = format!("{DIR}/{}-{index}-{}.tmp", group.0, core.next_number());
        let file = core.disk.open(&name, true)?;
        let received = ReceivedSnapshot {
            core: Arc::clone(core),
            group,
            meta,
            name,
            kept: false,
        };
        file.set_len(0)?;
        Ok(Self {
            received,
            file,
            len: 0,
            synced: 0,
            decoder: Decoder::default(),
            partial: BytesMut::new(),
        })
    }

    /// Takes the next bytes of the chunks. They may be split anywhere, since a network does not keep the chunks
    /// together.
    ///
    /// # Errors
    /// As [`SnapshotSink::write_chunk`].
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.partial.extend_from_slice(bytes);
        while let Some(head) = self.partial.first_chunk::<CHUNK_HEAD>() {
            // The length is checked before the rest of the chunk is awaited.
            let len = self.decoder.chunk_len(*head)?;
            if self.partial.len() < len {
                break;
            }
            let chunk = self.partial.split_to(len).freeze();
            self.write_chunk(chunk)?;
        }
        Ok(())
    }

    /// Takes the next complete chunk.
    ///
    /// # Errors
    /// `InvalidData` when the chunk is damaged, out of order, or belongs to another snapshot: start again. Any other
    /// error comes from the disk.
    pub fn write_chunk(&mut self, chunk: Bytes) -> io::Result<()> {
        self.decoder.feed(&chunk)?;
        while let Some(record) = self.decoder.next()? {
            if let Record::Head { group, meta } = record
                && (group != self.received.group || meta != self.received.meta)
            {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the chunks are of another snapshot",
                ));
            }
        }
        self.check_room()?;
        let core = &self.received.core;
        core.blocking(|| self.file.write_at(self.len, &chunk))?;
        fp!("snapshot.chunk_received");
        self.len += chunk.len() as u64;
        if self.len - self.synced >= SYNC_EVERY {
            core.blocking(|| self.file.sync_data())?;
            self.synced = self.len;
        }
        Ok(())
    }

    /// Fails unless the disk also has room to install what has arrived. An install cannot be given up.
    fn check_room(&self) -> io::Result<()> {
        let ReceivedSnapshot { core, group, .. } = &self.received;
        let growth = self.len.saturating_sub(core.cell(*group)?.digest.bytes());
        let (volume, needed) = (
            core.condition.volume(),
            INSTALL_COST * growth + core.condition.reserve() / 4,
        );
        let is_full =
            core.condition.space() >= crate::Space::Critical || volume.size > 0 && volume.free < needed;
        if !is_full || *group == GroupId::CONTROL {
            return Ok(());
        }
        let text = format!(
            "the disk is too full for a snapshot: it has {} MiB free, and the install needs at least {}. Enlarge it",
            volume.free >> 20,
            needed.div_ceil(1 << 20)
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }

    /// Bytes received so far.
    pub fn len_bytes(&self) -> u64 {
        self.len
    }

    /// Makes the file durable after all chunks have been written.
    ///
    /// # Errors
    /// `InvalidData` when chunks are missing. Any other error comes from the disk.
    pub fn finish(self) -> io::Result<SnapshotData> {
        if !self.decoder.is_complete() || !self.partial.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot is not complete",
            ));
        }
        let mut received = self.received;
        let core = Arc::clone(&received.core);
        core.blocking(|| {
            self.file.sync_data()?;
            let done = format!("{}.snap", received.name.trim_end_matches(".tmp"));
            core.disk.rename(&received.name, &done)?;
            fp!("snapshot.received");
            received.name = done;
            core.disk.sync_dir(DIR)?;
            Ok(SnapshotData::Received(received))
        })
    }
}

impl ReceivedSnapshot {
    /// The group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Last log id and membership.
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }
}

impl Drop for ReceivedSnapshot {
    fn drop(&mut self) {
        if !self.kept
            && let Err(error) = remove_quietly(&*self.core.disk, &self.name)
        {
            tracing::warn!(name = %self.name, %error, "cannot remove an unused snapshot file");
        }
    }
}

fn remove_quietly(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
