//! Verifies a large state store while its replicas already vote and follow. See decision 090.
//!
//! Invariant: until the store has passed, nothing is written to it, no entry is purged, and no shard can be read. So damage cannot spread,
//! and is repaired from the same data as if it had been found before.
//! Not here: the comparison and the repair (`startup`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clinch_types::{fp, limit};
use tokio::sync::watch;

use super::Digest;
use super::startup::{add_stored_groups, read_group, read_groups};
use crate::machine::applied::Applied;
use crate::machine::keys;
use crate::node_meta::NodeMeta;
use crate::storage::Core;
use crate::{Driver, GroupId, Storage, place, snapshot};

/// The key in the node's metadata that says whether the last run has ended with an orderly stop.
const STOPPED: &str = "stopped-in-order";
/// A store with fewer bytes on the disk is verified first, which takes a fraction of a second.
const LARGE_BYTES: usize = 64 << 20;
/// On a simulated disk, reading the store takes as long as this number of syncs.
const SIMULATED_SYNCS: u32 = 1000;

/// Whether the state store has passed the verification of this start. Clones share it.
#[derive(Debug, Clone)]
pub struct Verification(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// As `outcome`, for each read.
    has_passed: AtomicBool,
    outcome: watch::Sender<Option<Result<(), String>>>,
    /// The bytes in the logs of the shards when it began.
    logged_before: AtomicU64,
}

/// The note of an orderly stop. It names the run, because an earlier release may run in between, and leaves it as it is.
fn note_of(meta: &NodeMeta) -> Vec<u8> {
    [vec![1], meta.get("incarnation").unwrap_or_default()].concat()
}

fn logged_of_shards(core: &Core) -> u64 {
    let groups = core.log.groups().into_iter();
    let shards = groups.filter(|group| *group != GroupId::CONTROL);
    shards.map(|shard| core.log.bytes(shard)).sum()
}

impl Verification {
    pub(crate) fn new(has_passed: bool) -> Self {
        Self(Arc::new(Shared {
            has_passed: has_passed.into(),
            outcome: watch::Sender::new(has_passed.then_some(Ok(()))),
            logged_before: AtomicU64::new(0),
        }))
    }

    /// That of a storage. Without [`crate::StorageOptions::verify_later`] it has passed when the storage is open.
    pub fn of(storage: &Storage) -> Self {
        storage.core.verification.clone()
    }

    /// Whether the store may be read and written.
    pub fn has_passed(&self) -> bool {
        self.0.has_passed.load(Ordering::Acquire)
    }

    /// Whether a group may take further entries. openraft reads them into memory, where they stay until the store has passed.
    pub fn has_room(storage: &Storage, group: GroupId) -> bool {
        let core = &storage.core;
        if core.verification.has_passed() || group == GroupId::CONTROL {
            return true;
        }
        let before = core.verification.0.logged_before.load(Ordering::Relaxed);
        let most = core.options.waiting_bytes_max as usize;
        logged_of_shards(core).saturating_sub(before) / 2 < limit!("verification.log_bytes", most) as u64
    }

    /// Waits for the end.
    ///
    /// # Errors
    /// When the store is damaged. The next opening repairs it.
    pub async fn passed(&self) -> io::Result<()> {
        let mut outcome = self.0.outcome.subscribe();
        let outcome = outcome.wait_for(Option::is_some).await;
        let outcome = outcome.map_err(io::Error::other)?.clone();
        outcome.transpose().map(drop).map_err(io::Error::other)
    }

    /// Waits for the end, and poisons a storage that has not passed, so that its groups stop. Returns whether it has passed.
    pub async fn conclude(storage: &Storage) -> bool {
        let outcome = storage.core.verification.passed().await;
        outcome
            .map_err(|error| storage.core.poison.set(error.to_string()))
            .is_ok()
    }

    /// Notes that the node stops in order, so that its next start may verify later. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn note_stop(storage: &Storage) -> io::Result<()> {
        let core = &storage.core;
        let is_sound = core.verification.has_passed() && core.poison.check().is_ok();
        if !is_sound || !storage.has_peers() || core.condition.stalled().as_secs() > 0 {
            return Ok(());
        }
        core.blocking(|| match core.store.bytes()? {
            bytes if bytes < limit!("storage.large_bytes", LARGE_BYTES) as u64 => Ok(()),
            _ => {
                let note = note_of(&core.meta.lock());
                storage.node_meta_put(STOPPED, &note)
            }
        })
    }

    pub(crate) fn end(&self, outcome: Result<(), String>) {
        self.0.has_passed.store(outcome.is_ok(), Ordering::Release);
        self.0.outcome.send_replace(Some(outcome));
    }

    pub(crate) fn check(&self, group: GroupId) -> io::Result<()> {
        // The control group is always verified first.
        if self.has_passed() || group == GroupId::CONTROL {
            return Ok(());
        }
        let text = format!("the state of group {group} is not verified yet");
        Err(io::Error::new(io::ErrorKind::WouldBlock, text))
    }
}

/// The groups that are left for later.
pub(crate) struct Later(BTreeSet<GroupId>);

impl Later {
    /// Decides whether this start verifies later, and then verifies the control group. A note of an orderly stop counts only once.
    pub(crate) fn decide(core: &Core, is_log_sound: bool) -> io::Result<Option<(Self, Digest)>> {
        let mut meta = core.meta.lock();
        if meta.get(STOPPED) != Some(note_of(&meta)) {
            return Ok(None);
        }
        meta.put_all(&*core.disk, &[(STOPPED, &[])])?;
        let is_usual = core.options.verify
            && core.options.verify_later
            && is_log_sound
            && !core.store.is_damaged()
            && !place::is_copy(&*core.disk)?
            && !snapshot::is_installing(core)?;
        // An error shows again when everything is verified.
        Ok(is_usual.then(|| Self::begin(core).ok()?).flatten())
    }

    /// `None` if a group lacks its applied index or its digest: the start may have to delete or trust it.
    fn begin(core: &Core) -> io::Result<Option<(Self, Digest)>> {
        let mut groups = BTreeSet::new();
        add_stored_groups(&*core.store, &mut groups)?;
        for group in &groups {
            let stored = core.store.get(&keys::applied(*group))?;
            if !stored.is_some_and(|bytes| matches!(Applied::decode_with(&bytes), Ok((_, Some(_))))) {
                return Ok(None);
            }
        }
        if !groups.remove(&GroupId::CONTROL) {
            return Ok(None);
        }
        // A damaged index may hide a group from the scan.
        let in_log = core.log.groups().into_iter();
        groups.extend(in_log.filter(|group| *group != GroupId::CONTROL));
        let control = read_group(&*core.store, GroupId::CONTROL)?;
        Ok(Some((Self(groups), control.digest)))
    }

    /// Verifies the groups beside the other work of the node. Gives up when the storage is dropped.
    pub(crate) fn spawn(self, core: Arc<Core>) -> io::Result<()> {
        fp!("verification.deferred");
        let logged_before = &core.verification.0.logged_before;
        logged_before.store(logged_of_shards(&core), Ordering::Relaxed);
        if core.options.driver == Driver::Thread {
            let (thread, span) = (std::thread::Builder::new(), tracing::Span::current());
            let work = move || span.in_scope(|| self.run(&core));
            return thread.name("clinch-verify".into()).spawn(work).map(drop);
        }
        tokio::spawn(async move {
            for _ in 0..SIMULATED_SYNCS {
                tokio::time::sleep(core.disk.sync_latency()).await;
            }
            self.run(&core);
        });
        Ok(())
    }

    fn run(self, core: &Arc<Core>) {
        let found = read_groups(core, self.0, &|| Arc::strong_count(core) > 1);
        let digests = found.into_iter().map(|(group, found)| match found {
            Ok(sound) => Ok((group, sound.digest)),
            Err(error) => Err(format!("the state of group {group} is damaged: {error}")),
        });
        let digests: Result<BTreeMap<GroupId, Digest>, String> = digests.collect();
        if digests.is_err() {
            fp!("verification.failed");
        }
        core.verification.end(digests.map(|digests| {
            for cell in core.cells() {
                if let Some(digest) = digests.get(&cell.group) {
                    cell.digest.set(Some(*digest));
                }
            }
        }));
    }
}
