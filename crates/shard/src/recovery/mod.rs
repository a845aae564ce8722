//! Prepares the records of a shard that goes on without its last writes, before any owner sees them.
//!
//! Invariant: nothing that others remember of the lost writes is used again or contradicted. Targets remember the numbers of sends,
//! gateways the events, runners their generations, other shards the slots of a split, and other regions the homes of keys (`claims`).
//! It writes only ordinary records, and may be repeated from the start.
//! Not here: applying the batches, and asking the other regions (`clinch-server`).

mod claims;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use clinch_storage::{Batch, GroupReader};
use clinch_types::{Slot, WallMs, codec};

pub use self::claims::{Claims, ClaimsPage};
use crate::connections::records::ConnRecord;
use crate::images::generations::end_generations;
use crate::images::versions::above_lost;
use crate::regions::copies::Inheritance;
use crate::regions::moves::MovedRecords;
use crate::split::slots::Given;
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::{Provisional, SlotSet};

/// Records that one batch changes, and about how many bytes.
const STEP_MAX: usize = 8192;
const STEP_BYTES: usize = 2 << 20;

/// See the module.
pub struct Rewrite {
    slots: Option<SlotSet>,
    claims: Option<Claims>,
    now: WallMs,
    /// For each kind that is left: the last key that was read.
    walks: Vec<Bytes>,
}

impl Rewrite {
    /// `slots` are those of the shard.
    pub fn new(slots: SlotSet, claims: Option<Claims>, now: WallMs) -> Self {
        let kinds = [RecordKind::State, RecordKind::Connection, RecordKind::MoveIn];
        let mut walks = kinds.map(|kind| Bytes::from_static(kind.prefix())).to_vec();
        // First the states that are served from a promoted copy leave it.
        walks.push(keys::copied(RecordKind::State.prefix()).into());
        Self {
            slots: Some(slots),
            claims,
            now,
            walks,
        }
    }

    /// The next writes, or `None` at the end. Those before must be applied.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn next_batch(&mut self, reader: &GroupReader) -> io::Result<Option<Batch>> {
        let mut commit = Commit::new(Arc::default(), Arc::new(Provisional::new(reader.clone())));
        Inheritance::attach(commit.store(), reader)?;
        let inheritance = commit.store().inheritance().cloned();
        if let Some(slots) = self.slots.take() {
            let mut given = Given::load(reader)?;
            given
                .slots
                .extend((0..Slot::COUNT).map(Slot).filter(|slot| !slots.contains(*slot)));
            given.is_cleared = false;
            commit.put_encoded(keys::given_slots(), codec::encode(&given), "the slots given away");
        }
        if let Some(claims) = &mut self.claims {
            while commit.pending_bytes() < STEP_BYTES && claims.apply_next(&mut commit)? {}
        }
        while !commit.has_pending()
            && let Some(after) = self.walks.pop()
        {
            let is_copy = RecordKind::Copy.has(&after);
            if is_copy && inheritance.is_none() {
                continue;
            }
            let mut rows = reader.page(&after, STEP_MAX, STEP_BYTES)?;
            rows.retain(|(key, _)| key.starts_with(&after[..=usize::from(is_copy)]));
            self.walks.extend(rows.last().map(|(key, _)| key.clone()));
            for (key, value) in rows {
                if is_copy && let Some(inheritance) = &inheritance {
                    inheritance.take(&mut commit, &key[1..])?;
                    continue;
                }
                let Some(value) = self.changed(&key, &value) else {
                    continue;
                };
                commit.put(key.to_vec(), value.into());
                if RecordKind::State.has(&key) {
                    end_generations(&mut commit, keys::parse_actor(&key)?)?;
                }
            }
        }
        match commit.take_fault() {
            Some(fault) => Err(io::Error::other(fault.to_string())),
            None => Ok(commit.has_pending().then(|| commit.cut())),
        }
    }

    /// The new value of a record. One that cannot be read stays, and does not prevent the recovery of the others.
    fn changed(&self, key: &[u8], value: &Bytes) -> Option<Vec<u8>> {
        match RecordKind::of(key)? {
            RecordKind::State => above_lost(value, self.now).ok(),
            RecordKind::Connection => {
                codec::encode(&codec::decode::<ConnRecord>(value).ok()?.after_loss()).ok()
            }
            // The actor may have arrived and run.
            RecordKind::MoveIn => {
                let mut moved: MovedRecords = codec::decode(value).ok()?;
                for (key, value) in &mut moved.rows {
                    if let Some(changed) = self.changed(key, &Bytes::copy_from_slice(value)) {
                        *value = changed;
                    }
                }
                codec::encode(&moved).ok()
            }
            _ => None,
        }
    }
}
