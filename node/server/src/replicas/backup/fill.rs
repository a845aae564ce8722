//! Writes the next part of a backup to a shard that this node leads.
//!
//! Invariant: a part is written in the term in which its offset was compared with the progress of the shard, and one at a time. So a late
//! copy of an earlier part never overwrites a later one. A part that was written in half is written again.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_backup::protocol::{Fill, Filled, Waiting};
use clinch_backup::rows;
use clinch_raft::Group;
use clinch_shard::backup::{self, Counted};
use clinch_storage::{Batch, BatchBuilder, Storage};
use clinch_types::{WallMs, limit};
use openraft::ReadPolicy;
use openraft::impls::ProgressResponder;
use tokio::time::Instant;

use super::Backups;

/// KiB after which an entry is full.
const ENTRY_KIB: usize = 256;
/// How long a part waits for a purge of a log that is near its limit, and how often it looks.
const PURGE_MAX: Duration = Duration::from_secs(2);
const PURGE_LOOK: Duration = Duration::from_millis(20);

pub(super) async fn fill(backups: &Backups, head: &Fill, rows: &[u8]) -> anyhow::Result<Filled> {
    let state = backups.control.state().context("it has no cluster state")?;
    let is_restored = state
        .restore
        .as_ref()
        .is_some_and(|restore| restore.cut == head.cut);
    ensure!(is_restored, "it does not know of the restore yet");
    let group = backups.group(head.shard)?;
    let filling = backups.filling.lock().entry(head.shard).or_default().clone();
    let _filling = filling.lock().await;
    let leader = group
        .raft
        .as_leader()
        .ok()
        .context("it does not lead the shard")?
        .to_committed_leader_id();
    let confirmed = group.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
    ensure!(confirmed.is_ok(), "it does not reach a majority of the replicas");
    let end = head.offset + rows.len() as u64;
    let progress = match (backup::progress(&group.reader)?, &head.last_record) {
        (None, _) => return Ok(Filled::Whole(waiting(&group, backups.clock.wall()).await?)),
        (Some(has), _) if has < head.offset || has > end => return Ok(Filled::Upto(has)),
        (Some(has), None) if has == end => return Ok(Filled::Upto(has)),
        (Some(_), None) => backup::progress_record(end),
        (Some(_), Some(last)) => last.clone(),
    };
    wait_for_room(&backups.storage).await?;
    let mut receipts = Vec::new();
    for entry in entries(rows, &progress)? {
        let (responder, receipt) = ProgressResponder::complete_only();
        group
            .raft
            .write(entry)
            .responder(responder)
            .with_leader(leader)
            .await?;
        receipts.push(receipt);
    }
    for receipt in receipts {
        receipt.await??;
    }
    Ok(match head.last_record {
        Some(_) => Filled::Whole(waiting(&group, backups.clock.wall()).await?),
        None => Filled::Upto(end),
    })
}

/// The entries of a part. The last one has the progress.
fn entries(mut rows: &[u8], progress: &[u8]) -> anyhow::Result<Vec<Batch>> {
    let (mut entries, mut entry) = (Vec::new(), BatchBuilder::default());
    while let Some((key, value)) = rows::next(&mut rows)? {
        if entry.len_bytes() >= limit!("restore.entry_kib", ENTRY_KIB) << 10 && !entry.is_empty() {
            entries.push(std::mem::take(&mut entry).finish());
        }
        match value {
            Some(value) => entry.put(key, value),
            None => entry.delete(key),
        }
    }
    entry.put(&backup::progress_key(), progress);
    entries.push(entry.finish());
    Ok(entries)
}

/// A leader never refuses a proposal because its log is full.
async fn wait_for_room(storage: &Storage) -> anyhow::Result<()> {
    let until = Instant::now() + PURGE_MAX;
    while storage.log_presses() && Instant::now() < until {
        tokio::time::sleep(PURGE_LOOK).await;
    }
    ensure!(
        !storage.log_is_full(),
        "its log is at its limit (`storage.log-mib`)"
    );
    Ok(())
}

async fn waiting(group: &Group, now: WallMs) -> std::io::Result<Waiting> {
    let count = |counted| backup::count(&group.reader, counted);
    Ok(Waiting {
        actors: count(Counted::Actors).await?,
        schedules: count(Counted::Schedules(now)).await?,
        sends: count(Counted::Sends).await?,
        running: count(Counted::Running).await?,
        connections: count(Counted::Connections).await?,
    })
}
