//! Searches the actors of a shard for types that this node has no code for, once after each take-over, and logs them.
//!
//! A renamed type causes no error anywhere else: its callers get new, empty actors.
//! Not here: listing such actors on request (`page`).

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_types::codec;
use tokio::time::{Duration, Instant};

use crate::Context;
use crate::store::commit::Commit;
use crate::store::keys::ActorRecord;
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

/// Records that one step reads, and the pause between two steps.
const STEP: usize = 256;
const PAUSE: Duration = Duration::from_millis(200);

/// The search of one ownership.
#[derive(Debug, Default)]
pub(crate) struct TypeSearch {
    /// The last key that was read, and when.
    last: Option<(Bytes, Instant)>,
    /// The number of actors of each type without code.
    found: BTreeMap<String, u64>,
    is_done: bool,
}

impl TypeSearch {
    /// Reads the next records, if they are due. Logs the result after the last one.
    pub(crate) fn step(&mut self, commit: &Commit, context: &Context) -> io::Result<()> {
        if self.is_done || self.last.as_ref().is_some_and(|(_, at)| at.elapsed() < PAUSE) {
            return Ok(());
        }
        let all = Prefix::of_kind(RecordKind::Actor);
        let start = self
            .last
            .as_ref()
            .map_or(all.start(), |(key, _)| Bound::Excluded(key));
        let rows = commit.scan(start, all.end(), STEP)?;
        let records = rows
            .iter()
            .filter_map(|(_, record)| codec::decode::<ActorRecord>(record).ok());
        for record in records.filter(|record| context.registry.get(&record.name).is_none()) {
            *self.found.entry(record.name).or_default() += 1;
        }
        self.last = rows.get(STEP - 1).map(|(key, _)| (key.clone(), Instant::now()));
        self.is_done = self.last.is_none();
        if self.is_done {
            for (name, actors) in std::mem::take(&mut self.found) {
                tracing::warn!(
                    shard = %context.id, name, actors,
                    "stored actors have a type that this program has no code for; if the type was renamed, give it its old name with \
                     `#[clinch::actor(name = \"..\")]`"
                );
            }
        }
        Ok(())
    }
}
