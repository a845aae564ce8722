//! The keys that an owner has written since a copy of its records began.
//!
//! Invariant: a key is here only when its write is applied, so the copy that takes the key finds the new value in the store.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Most keys that wait to be copied again. With more, the copy begins anew.
const CHANGES_MAX: usize = 1 << 20;

/// The keys written since a copy began. Dropping it ends the recording.
#[derive(Debug, Default)]
pub struct Changes(Mutex<Keys>);

#[derive(Debug, Default)]
struct Keys {
    keys: BTreeSet<Vec<u8>>,
    /// Some keys are missing, because there were too many.
    is_incomplete: bool,
}

impl Changes {
    /// Takes all keys written since the last time. `None` if there were too many to remember.
    pub fn take(&self) -> Option<BTreeSet<Vec<u8>>> {
        let mut changes = self.0.lock();
        let keys = std::mem::take(&mut changes.keys);
        (!changes.is_incomplete).then_some(keys)
    }

    pub(crate) fn add(&self, keys: Vec<Vec<u8>>) {
        let mut changes = self.0.lock();
        if changes.keys.len() + keys.len() > CHANGES_MAX {
            changes.is_incomplete = true;
            changes.keys.clear();
        }
        if !changes.is_incomplete {
            changes.keys.extend(keys);
        }
    }
}
