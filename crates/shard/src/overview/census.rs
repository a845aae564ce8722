//! Counts the stored actors of a shard by namespace and type. It reads their records once, a page at a time, and follows each write
//! from then on.
//!
//! Invariant: the numbers are exact for the records up to the position. Nothing is read before somebody asks for the numbers.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::codec;
use tokio::time::Instant;

use crate::Provisional;
use crate::store::keys::ActorRecord;
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

/// Records that one step reads, and the least time between two steps. The shard runs no turn during a step.
const STEP: usize = 2048;
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
enum Position {
    #[default]
    NotAsked,
    /// The last key that was read, and when.
    After(Bytes, Instant),
    End,
}

/// The census of one ownership.
#[derive(Debug, Default)]
pub(crate) struct Census {
    position: Position,
    /// By namespace and stored name. No number is zero.
    counts: BTreeMap<(String, String), u64>,
}

impl Census {
    /// Reads the next records, if they are due. With `begins`, also the first ones.
    pub(crate) fn step(&mut self, store: &Provisional, begins: bool) -> io::Result<()> {
        let all = Prefix::of_kind(RecordKind::Actor);
        let start = match &self.position {
            Position::NotAsked if begins => all.start(),
            Position::After(key, at) if at.elapsed() >= PAUSE => Bound::Excluded(&key[..]),
            Position::NotAsked | Position::After(..) | Position::End => return Ok(()),
        };
        let rows = store.scan(start, all.end(), STEP, false)?;
        for (_, record) in &rows {
            self.change(record, 1);
        }
        self.position = match rows.get(STEP - 1) {
            Some((key, _)) => Position::After(key.clone(), Instant::now()),
            None => Position::End,
        };
        Ok(())
    }

    /// Follows a write that the store does not show yet. `None` is a deletion.
    pub(crate) fn follow(&mut self, store: &Provisional, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let is_counted = RecordKind::Actor.has(key)
            && match &self.position {
                Position::NotAsked => false,
                Position::After(last, _) => key <= &last[..],
                Position::End => true,
            };
        if !is_counted {
            return Ok(());
        }
        if let Some(old) = store.get(key)? {
            self.change(&old, -1);
        }
        if let Some(new) = value {
            self.change(new, 1);
        }
        Ok(())
    }

    fn change(&mut self, record: &[u8], by: i64) {
        let Ok(ActorRecord { namespace, name, .. }) = codec::decode(record) else {
            return;
        };
        let kind = (namespace, name);
        match self.counts.get_mut(&kind) {
            Some(1) if by < 0 => drop(self.counts.remove(&kind)),
            Some(count) => *count = count.saturating_add_signed(by),
            None if by > 0 => drop(self.counts.insert(kind, 1)),
            None => {}
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.position, Position::End)
    }

    /// Namespace, stored name and number of actors.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&str, &str, u64)> {
        let counts = self.counts.iter();
        counts.map(|((namespace, name), count)| (namespace.as_str(), name.as_str(), *count))
    }
}
