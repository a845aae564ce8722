//! Stores the patched pages of a database whole and deletes its dictionary, in steps between the turns of its storage actor. Pure.
//!
//! Invariant: no step changes a page, and a generation may begin after any of them. While one has a place, the dictionary is its own.
//! Not here: writing the steps (`clinch-shard`), the same for a generation (`patches`).

use clinch_actor::Error;
use clinch_actor::database::pack;
use clinch_actor::stored::{HostedUnpatcher, IdleKv, UnpatchedKv};
use clinch_types::codec;

use super::keys::{DICTIONARY_HEAD, Numbered, number_of};
use super::patches::{Head, is_patch};
use super::{Record, page_entries};

pub(crate) const UNPATCHER: HostedUnpatcher = HostedUnpatcher(step);

/// Pages in one step.
const STEP_PAGES: usize = 64;

fn step(state: &[u8], from: &[u8], kv: &dyn IdleKv) -> Result<UnpatchedKv, Error> {
    let mut step = UnpatchedKv::default();
    let (first, end) = (Numbered::Patch.key(0), Numbered::Patch.end());
    if from < &end[..] {
        let patches = kv.keys(from.max(&first[..]), &end, STEP_PAGES)?;
        for key in &patches {
            let place = Numbered::Page.key(number_of(key));
            if let (Some(base), Some(patch)) = (kv.get(&place)?, kv.get(key)?)
                && let Some(base) = page_entries::rebased(&base, &patch)
            {
                step.writes.insert(place.to_vec(), Some(base.into()));
                step.writes.insert(key.clone(), None);
            }
        }
        if let Some(last) = patches.last() {
            step.next = Some([&last[..], &[0]].concat());
            return Ok(step);
        }
    }
    let end = Numbered::Dictionary.end();
    if kv.keys(&DICTIONARY_HEAD, &end, 1)?.is_empty() {
        return Ok(step);
    }
    let record: Record = ciborium::from_reader(state).map_err(Error::internal)?;
    step.is_in_use = record.place.is_some();
    // Staged pages may need the dictionary, and an import writes as a generation does.
    if step.is_in_use || record.database.is_untidy() || record.is_being_imported() {
        return Ok(step);
    }
    step.next = Some(DICTIONARY_HEAD.to_vec());
    let mut head: Head = match kv.get(&DICTIONARY_HEAD)? {
        Some(head) => codec::decode(&head).map_err(Error::internal)?,
        None => Head::default(),
    };
    if head.patched.is_empty() {
        // The head is the first key. Pages that are left without it are overwritten, or deleted with the next dictionary.
        let keys = kv.keys(&DICTIONARY_HEAD, &end, STEP_PAGES)?;
        step.writes.extend(keys.into_iter().map(|key| (key, None)));
        return Ok(step);
    }
    for number in std::iter::from_fn(|| head.patched.pop_first()).take(STEP_PAGES) {
        let place = Numbered::Page.key(number);
        if kv.get(&place)?.is_some_and(|stored| is_patch(&stored)) {
            let page = record.page(number, |key| kv.get(key))?;
            step.writes.insert(place.to_vec(), Some(pack(&page).into()));
        }
    }
    let head = codec::encode(&head).map_err(Error::internal)?;
    step.writes.insert(DICTIONARY_HEAD.to_vec(), Some(head.into()));
    Ok(step)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use clinch_actor::database::{PAGE, patching};
    use clinch_types::NodeId;

    use super::*;
    use crate::storage::{Place, SocketId};

    const PAGES: u32 = 300;

    #[derive(Default)]
    struct Memory(BTreeMap<Vec<u8>, Bytes>);

    impl IdleKv for Memory {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
            Ok(self.0.get(key).cloned())
        }

        fn keys(&self, start: &[u8], end: &[u8], most: usize) -> Result<Vec<Vec<u8>>, Error> {
            let entries = self.0.range(start.to_vec()..end.to_vec());
            Ok(entries.take(most).map(|(key, _)| key.clone()).collect())
        }
    }

    /// Odd pages are copies from the dictionary, and even ones have a patch.
    fn patched() -> Memory {
        let (mut kv, mut head) = (Memory::default(), Head::default());
        let mut put = |key: &[u8], value: Vec<u8>| drop(kv.0.insert(key.to_vec(), value.into()));
        for number in 1..=PAGES {
            let mut page = vec![0; PAGE];
            page[..1000].fill(100 + (number % 100) as u8);
            if number % 2 == 1 {
                let [low, high] = (number as u16).to_le_bytes();
                put(&Numbered::Dictionary.key(number), page);
                put(&Numbered::Page.key(number), vec![2, 0, 0, low, high, 0, 0, 0, 16]);
                head.patched.insert(number);
            } else {
                let mut base = pack(&page);
                page[1000] = 9;
                let patch = patching::patch_of(&base, &pack(&page)).unwrap();
                base[0] = 3;
                put(&Numbered::Patch.key(number), patch);
                put(&Numbered::Page.key(number), base);
            }
        }
        put(&DICTIONARY_HEAD, codec::encode(&head).unwrap());
        kv
    }

    #[test]
    fn no_step_changes_a_page_and_only_a_running_actor_keeps_its_dictionary() {
        for is_running in [false, true] {
            let (mut kv, mut record) = (patched(), Record::default());
            record.database.replace(PAGES);
            record.place = is_running.then_some(Place {
                node: NodeId(1),
                socket: SocketId(1),
                runner: None,
                is_durable: true,
            });
            let pages = |kv: &Memory| {
                Vec::from_iter((1..=PAGES).map(|number| record.page(number, |key| kv.get(key)).unwrap()))
            };
            let (state, before) = (clinch_actor::encode(&record).unwrap(), pages(&kv));
            let (mut next, mut is_in_use) = (Some(Vec::new()), false);
            while let Some(from) = next {
                let taken = step(&state, &from, &kv).unwrap();
                for (key, value) in taken.writes {
                    match value {
                        Some(value) => kv.0.insert(key, value),
                        None => kv.0.remove(&key),
                    };
                }
                assert!(pages(&kv) == before);
                (next, is_in_use) = (taken.next, taken.is_in_use);
            }
            let has = |kind: Numbered| kv.0.keys().any(|key| kind.has(key));
            assert!(!has(Numbered::Patch));
            assert_eq!([has(Numbered::Dictionary), is_in_use], [is_running; 2]);
        }
    }
}
