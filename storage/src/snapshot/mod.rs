//! Snapshots of a group: sending them while writes continue, receiving them into a file, installing them.
//!
//! Invariant: an install is atomic. A marker on disk names the file before the old state is changed, and after a crash
//! the next start repeats the install. Until it is complete the group has no readable state.
//! Not here: when to take a snapshot, and the transport of its chunks.

mod sink;
mod source;
mod stream;

use std::io;
use std::sync::Arc;

use bincode::{Decode, Encode};
use clinch_types::{codec, fp, limit};

pub use self::sink::{ReceivedSnapshot, SnapshotSink};
pub use self::source::SnapshotSource;
#[cfg(feature = "fuzzing")]
pub(crate) use self::stream::records_of;
use self::stream::{CHUNK_HEAD, Decoder, Record};
use crate::digest::{self, Digest, GroupDigest};
use crate::disk::{self, DiskFile};
use crate::machine::applied::Applied;
use crate::machine::cell::{Cell, Phase};
use crate::machine::keys;
use crate::raft::SnapshotMeta;
use crate::storage::Core;
use crate::store::{KeyWrite, delete_group, delete_some, reorder};
use crate::wire::{SnapshotMetaWire, WireError};
use crate::{GroupId, OpenError, metric_names};

/// The folder of received snapshots and of the markers of unfinished installs.
const DIR: &str = "snap";
const MARKER: &str = "install-";
/// Maximum keys and bytes in one batch of an install.
pub(crate) const BATCH_KEYS: usize = 1024;
const BATCH_BYTES: usize = 1 << 20;

/// The content of a snapshot, beside its metadata.
#[derive(Debug)]
pub enum SnapshotData {
    /// A snapshot of this node, to be sent chunk by chunk.
    Walk(SnapshotSource),
    /// A snapshot from another node, to be installed.
    Received(ReceivedSnapshot),
}

impl SnapshotData {
    /// The chunks to send.
    ///
    /// # Errors
    /// For a received snapshot: those are not forwarded.
    pub fn into_source(self) -> io::Result<SnapshotSource> {
        match self {
            Self::Walk(source) => Ok(source),
            Self::Received(_) => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "a received snapshot cannot be forwarded",
            )),
        }
    }
}

/// The content of an install's marker.
#[derive(Debug, Encode, Decode)]
struct Marker {
    file: String,
    meta: SnapshotMetaWire,
}

/// Decodes a marker without its checksum: the snapshot's file and metadata.
pub(crate) fn read_marker(body: &[u8]) -> Result<(String, SnapshotMeta), WireError> {
    let marker: Marker = codec::decode(body)?;
    Ok((marker.file, marker.meta.try_into()?))
}

pub(crate) fn write_marker(file: &str, meta: &SnapshotMeta) -> Result<Vec<u8>, WireError> {
    let marker = Marker {
        file: file.to_owned(),
        meta: meta.into(),
    };
    Ok(codec::encode(&marker)?)
}

fn marker_name(group: GroupId) -> String {
    format!("{DIR}/{MARKER}{}", group.0)
}

/// Replaces the state of a group by a snapshot.
pub(crate) async fn install(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    meta: &SnapshotMeta,
    data: SnapshotData,
) -> io::Result<()> {
    let mut received = match data {
        SnapshotData::Received(received) => received,
        SnapshotData::Walk(source) => receive_locally(core, cell.group, source).await?,
    };
    if received.group != cell.group || received.meta != *meta {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "the snapshot does not match its metadata",
        ));
    }
    core.verification.passed().await?;
    let before = loop {
        let idle = cell.idle.notified();
        {
            let mut state = cell.state.write();
            cell.poison.check()?;
            if meta.last_log_id < state.applied.log_id {
                let text = format!(
                    "group {}: a snapshot older than the state is not installed",
                    cell.group
                );
                return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
            }
            let before = state.phase;
            if cell.enter(&mut state, Phase::Installing) {
                break before;
            }
        }
        idle.await;
    };
    let purged = core.log.purged(cell.group);
    if before == Phase::Lost && meta.last_log_id < purged {
        cell.state.write().phase = before;
        cell.idle.notify_waiters();
        let text = format!(
            "group {}: the log starts after {purged:?}, a newer snapshot is needed",
            cell.group
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    if before == Phase::Lost
        && let Some(last) = meta.last_log_id
    {
        core.log.drop_contradiction(cell.group, last)?;
    }
    received.kept = true;
    // From here on the old state is lost. After an error the group has no state to serve.
    let applied = cell.guard(replace_state(core, cell, &received).await)?;
    let mut state = cell.state.write();
    cell.waiting.moved(state.overlay.cost(), 0);
    state.overlay.clear();
    state.applied = applied.clone();
    state.flushed = applied;
    state.phase = Phase::Idle;
    drop(state);
    cell.idle.notify_waiters();
    metrics::counter!(metric_names::SNAPSHOT_INSTALLS).increment(1);
    Ok(())
}

async fn receive_locally(
    core: &Arc<Core>,
    group: GroupId,
    mut source: SnapshotSource,
) -> io::Result<ReceivedSnapshot> {
    let mut sink = SnapshotSink::new(core, group, source.meta().clone())?;
    while let Some(chunk) = source.next_chunk()? {
        sink.write_chunk(chunk)?;
        tokio::task::yield_now().await;
    }
    match sink.finish()? {
        SnapshotData::Received(received) => Ok(received),
        SnapshotData::Walk(_) => unreachable!("a sink gives what it received"),
    }
}

async fn replace_state(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    received: &ReceivedSnapshot,
) -> io::Result<Applied> {
    // Entries that contradict the new state were truncated. After a power failure a log that still contained them would
    // be below this state, so the truncation must be durable first.
    core.log.barrier().await?;
    let body = write_marker(&received.name, &received.meta).map_err(io::Error::other)?;
    let mut bytes = crc32c::crc32c(&body).to_le_bytes().to_vec();
    bytes.extend_from_slice(&body);
    let marker = marker_name(cell.group);
    core.blocking(|| disk::replace(&*core.disk, &marker, &bytes))?;
    fp!("snapshot.marked");
    let mut install = Install::new(core.disk.open(&received.name, false)?, &received.meta);
    let applied = loop {
        if let Some(applied) = core.in_background(|| install.step(cell)).await? {
            break applied;
        }
        fp!("snapshot.part_installed");
    };
    fp!("snapshot.installed");
    core.blocking(|| finish_install(core, &marker, &received.name))?;
    Ok(applied)
}

/// Cleans up after the new state is durable. The marker is removed first, so that it never names a missing file.
fn finish_install(core: &Core, marker: &str, file: &str) -> io::Result<()> {
    core.disk.remove(marker)?;
    fp!("snapshot.unmarked");
    core.disk.sync_dir(DIR)?;
    core.disk.remove(file)
}

/// An install, one batch at a time. It can always be restarted from the beginning.
struct Install {
    file: Arc<dyn DiskFile>,
    at: u64,
    decoder: Decoder,
    meta: SnapshotMeta,
    wiped: bool,
    digest: Digest,
}

impl Install {
    fn new(file: Arc<dyn DiskFile>, meta: &SnapshotMeta) -> Self {
        Self {
            file,
            at: 0,
            decoder: Decoder::default(),
            meta: meta.clone(),
            wiped: false,
            digest: Digest::default(),
        }
    }

    /// Installs one batch. After the last one, returns the group's new applied state.
    fn step(&mut self, cell: &Cell) -> io::Result<Option<Applied>> {
        if !self.wiped {
            self.wiped = delete_some(&*cell.store, cell.group)?;
            return Ok(None);
        }
        let (mut batch, mut bytes) = (Vec::<KeyWrite>::new(), 0);
        while batch.len() < limit!("snapshot.batch_keys", BATCH_KEYS) && bytes < BATCH_BYTES {
            match self.next_record()? {
                Record::Head { .. } => {}
                Record::Pair { key, value } => {
                    bytes += key.len() + value.len();
                    self.digest.add(&key, &value);
                    batch.push((keys::data(cell.group, &key), Some(value)));
                }
                Record::Trailer { end, .. } => {
                    let (log_id, membership) = (self.meta.last_log_id, self.meta.last_membership.clone());
                    let applied = Applied {
                        log_id,
                        membership,
                        fuzzy_end: end,
                    };
                    cell.digest.set(Some(self.digest));
                    reorder(&mut batch);
                    batch.push(digest::record(cell, &applied)?);
                    cell.store.apply(batch)?;
                    cell.store.flush()?;
                    return Ok(Some(applied));
                }
            }
        }
        reorder(&mut batch);
        cell.store.apply(batch)?;
        Ok(None)
    }

    fn next_record(&mut self) -> io::Result<Record> {
        loop {
            if let Some(record) = self.decoder.next()? {
                return Ok(record);
            }
            let mut head = [0; CHUNK_HEAD];
            disk::read_exact_at(&*self.file, self.at, &mut head)?;
            let mut chunk = vec![0; self.decoder.chunk_len(head)?];
            disk::read_exact_at(&*self.file, self.at, &mut chunk)?;
            self.decoder.feed(&chunk)?;
            self.at += chunk.len() as u64;
        }
    }
}

/// Whether the disk has the marker of an install.
pub(crate) fn is_installing(core: &Core) -> io::Result<bool> {
    Ok(core.disk.list(DIR)?.iter().any(|name| name.starts_with(MARKER)))
}

/// At start: finishes installs that a crash interrupted, and removes unused files. Returns the groups of these installs.
pub(crate) fn recover(core: &Core) -> Result<Vec<GroupId>, OpenError> {
    let mut redone = Vec::new();
    let listed = core.disk.list(DIR).map_err(OpenError::io("list the snapshots"))?;
    for name in &listed {
        let group = name.strip_prefix(MARKER).and_then(|group| group.parse().ok());
        if let Some(group) = group.map(GroupId) {
            redo(core, group)?;
            redone.push(group);
        }
    }
    for name in core.disk.list(DIR).map_err(OpenError::io("list the snapshots"))? {
        let name = format!("{DIR}/{name}");
        core.disk
            .remove(&name)
            .map_err(OpenError::io(format!("remove {name}")))?;
    }
    Ok(redone)
}

fn redo(core: &Core, group: GroupId) -> Result<(), OpenError> {
    let name = marker_name(group);
    let failed = |source| OpenError::Io {
        action: format!("redo the install of {name}"),
        source,
    };
    let file = core.disk.open(&name, false).map_err(failed)?;
    let bytes = disk::read_all(&*file).map_err(failed)?;
    let checked = bytes
        .split_first_chunk::<4>()
        .filter(|(crc, body)| u32::from_le_bytes(**crc) == crc32c::crc32c(body));
    let Some((received, meta)) = checked.and_then(|(_, body)| read_marker(body).ok()) else {
        // An install deletes the applied index first, and writes it last. So a state that has one is complete.
        tracing::error!(%group, "the marker of a snapshot being installed is damaged: a peer sends the snapshot again");
        if core.store.get(&keys::applied(group)).map_err(failed)?.is_none() {
            delete_group(&*core.store, group).map_err(failed)?;
        }
        return Ok(());
    };
    let cell = Cell::new(
        group,
        core.options.driver,
        Arc::clone(&core.store),
        core.poison.clone(),
        Arc::clone(&core.waiting),
        (Applied::default(), GroupDigest::new(None, false)),
        false,
    );
    tracing::info!(%group, "finishing the install of a snapshot that a crash interrupted");
    let result = core.disk.open(&received, false).and_then(|file| {
        let mut install = Install::new(file, &meta);
        while install.step(&cell)?.is_none() {}
        Ok(())
    });
    match result {
        Ok(()) => {}
        Err(error) if is_damage(&error) => {
            // A part of the old state is deleted and the new one is unreadable. Delete the rest, and rebuild the group
            // from a peer.
            tracing::error!(%group, %error, "the snapshot being installed is damaged: the group must be rebuilt");
            delete_group(&*core.store, group).map_err(failed)?;
        }
        Err(error) => return Err(failed(error)),
    }
    core.disk.remove(&name).map_err(failed)?;
    core.disk.sync_dir(DIR).map_err(failed)
}

fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    matches!(
        error.kind(),
        Kind::InvalidData | Kind::UnexpectedEof | Kind::NotFound
    )
}
