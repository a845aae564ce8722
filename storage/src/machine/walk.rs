//! Reads all data of a group page by page, while entries are applied.
//!
//! Invariant: only checkpoints wait while the store is read, and the reading does not occupy a thread of the runtime. So a large group on a
//! slow disk delays no call. The pages contain everything up to the checkpoint before the walk, and some of what was applied later.
//! A walk reaches its end only if the records match their digest, so a snapshot cannot spread damage.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::cell::{Cell, State};
use super::keys::{self, PREFIX};
use crate::blocking::blocking;
use crate::digest::startup::read_page;

/// Pairs per page, initially and at most. The initial number is small because values may be large.
const PAIRS_MIN: usize = 16;
const PAIRS_MAX: usize = 1024;
/// Size of a page, in bytes, up to which the next one may have more pairs.
const PAGE_SMALL: usize = 128 << 10;

/// Reads all data of a group; see the module.
#[derive(Debug)]
pub struct Walk {
    cell: Arc<Cell>,
    /// How often the state had been replaced before.
    replaced: u64,
    next: Bound<Bytes>,
    pairs: usize,
    /// The number under which the digest follows this walk.
    number: Option<u64>,
}

impl Walk {
    pub(crate) fn new(cell: Arc<Cell>, state: &State) -> Self {
        Self {
            next: Bound::Included(keys::data(cell.group, &[])),
            replaced: state.replaced,
            pairs: PAIRS_MIN,
            number: None,
            cell,
        }
    }

    /// The next pairs, in ascending order of keys. Empty after the last one.
    ///
    /// # Errors
    /// When the storage is poisoned or not verified yet, or the state was replaced during the walk. Damage poisons the storage.
    pub fn page(&mut self) -> io::Result<Vec<(Bytes, Bytes)>> {
        let cell = &self.cell;
        let (_, end) = keys::data_range(cell.group, Bound::Unbounded, Bound::Unbounded);
        self.check()?;
        let read = || read_page(&*cell.store, (&self.next, &end), self.pairs);
        let found = blocking(cell.driver, || cell.digest.read_page(&mut self.number, read));
        // First, because a state that is being replaced looks like a damaged one.
        self.check()?;
        let differs = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "its records do not match their digest",
            )
        };
        let found = found.and_then(|page| page.ok_or_else(differs));
        let found = cell.guard(found.map_err(|error| cell.store.note_damage(error)))?;
        let bytes: usize = found.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.pairs = if bytes <= PAGE_SMALL {
            (self.pairs * 2).min(PAIRS_MAX)
        } else {
            (self.pairs / 2).max(1)
        };
        if let Some((last, _)) = found.last() {
            self.next = Bound::Excluded(last.clone());
        }
        let pairs = found.into_iter();
        Ok(pairs.map(|(key, value)| (key.slice(PREFIX..), value)).collect())
    }

    fn check(&self) -> io::Result<()> {
        let state = self.cell.state.read();
        self.cell.check_verified(&state)?;
        if state.replaced == self.replaced {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the state of group {} was replaced while it was read",
            self.cell.group
        )))
    }
}

impl Drop for Walk {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            blocking(self.cell.driver, || self.cell.digest.end_walk(number));
        }
    }
}
