//! Reads and replaces the database of a hosted actor outside of its turns.
//!
//! Invariant: entries come in the order of their keys, so patches and the dictionary are known before the pages, and a stage comes
//! after them.

use std::collections::BTreeMap;

use clinch_actor::stored::StoredDatabase;

use super::keys::{DICTIONARY_HEAD, Numbered, number_of};
use super::{Record, page_entries, patches};

/// See the module.
#[derive(Default)]
pub struct HostedDatabase {
    record: Record,
    dictionary: BTreeMap<u32, Vec<u8>>,
    /// The patches of the pages that are still to come.
    patches: BTreeMap<u32, Vec<u8>>,
}

impl StoredDatabase for HostedDatabase {
    fn read_state(&mut self, state: &[u8]) -> Result<(), String> {
        self.record = ciborium::from_reader(state).map_err(|error| error.to_string())?;
        match self.record.has_pages() {
            true => Ok(()),
            false => Err(
                "the actor has not run with RivetKit 2.3 or later yet: call it once with such a runner"
                    .to_owned(),
            ),
        }
    }

    fn has(&self, key: &[u8]) -> bool {
        key == DICTIONARY_HEAD
            || [
                Numbered::Patch,
                Numbered::Dictionary,
                Numbered::Page,
                Numbered::Staged,
            ]
            .into_iter()
            .any(|kind| kind.has(key))
    }

    fn read_entry(&mut self, key: &[u8], value: &[u8]) -> Result<Option<(u32, Vec<u8>)>, String> {
        let (number, database) = (number_of(key), &self.record.database);
        if Numbered::Patch.has(key) {
            self.patches.insert(number, value.to_vec());
        }
        if Numbered::Dictionary.has(key) {
            self.dictionary.insert(number, value.to_vec());
        }
        let counts = Numbered::Page.has(key) || (Numbered::Staged.has(key) && database.has_finished_stage());
        if !counts || number > database.size() {
            return Ok(None);
        }
        let stored = page_entries::joined(value, self.patches.remove(&number).as_deref());
        let page = patches::restore(number, &stored, &self.dictionary).map_err(|error| error.to_string())?;
        Ok(Some((number, page)))
    }

    fn count(&self) -> u32 {
        self.record.page_count()
    }

    fn state_with(&mut self, count: u32) -> Result<Vec<u8>, String> {
        self.record.database.replace(count);
        clinch_actor::encode(&self.record).map_err(|error| error.to_string())
    }

    fn key_of(&self, number: u32) -> Vec<u8> {
        Numbered::Page.key(number).to_vec()
    }
}
