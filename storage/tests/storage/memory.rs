//! Memory use of the production store.

use bytes::Bytes;
use clinch_storage::{Engine, FileDisk, FileStore, KeyWrite, StateStore};

use crate::util::folder_for_sled;

/// Number of batches, and keys per batch. Without freeing, these writes would leave about 90 MiB in memory.
const BATCHES: u64 = 20;
const KEYS: u64 = 2048;
/// The store's cache size.
const CACHE: u64 = 1 << 20;
/// Allowed growth: the cache, and several times the pages being written.
const GROWTH_MAX: u64 = 40 << 20;

/// Memory of this process that is not backed by a file.
fn own_memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let kib = status.lines().find_map(|line| {
        line.strip_prefix("RssAnon:")?
            .strip_suffix("kB")?
            .trim()
            .parse::<u64>()
            .ok()
    });
    kib.expect("a field of every kernel since 4.5") << 10
}

#[test]
fn values_replaced_by_large_batches_leave_memory() {
    if clinch_test_support::has_run_alone() {
        return;
    }
    let folder = folder_for_sled();
    let disk = FileDisk::open(folder.path()).unwrap();
    let store = FileStore::open(&disk, CACHE).unwrap();
    let before = own_memory();
    for batch in 0..BATCHES {
        let write = |n: u64| -> KeyWrite {
            // Distributed over the key space, so that each batch changes pages of all others.
            let key = (n * BATCHES + batch).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            (
                Bytes::copy_from_slice(&key.to_be_bytes()),
                Some(Bytes::from_static(&[7; 32])),
            )
        };
        let mut writes: Vec<KeyWrite> = (0..KEYS).map(write).collect();
        writes.sort();
        store.apply(writes).unwrap();
    }
    let grown = own_memory().saturating_sub(before);
    assert!(grown < GROWTH_MAX, "{} MiB", grown >> 20);
}

#[test]
fn large_values_do_not_stay_in_the_memory_of_sled() {
    large_values_do_not_stay_in_memory(Engine::Sled);
}

#[test]
fn large_values_do_not_stay_in_the_memory_of_redb() {
    large_values_do_not_stay_in_memory(Engine::Redb);
}

/// Writes and reads 128 MiB.
fn large_values_do_not_stay_in_memory(engine: Engine) {
    if clinch_test_support::has_run_alone() {
        return;
    }
    let folder = folder_for_sled();
    let disk = FileDisk::open(folder.path()).unwrap();
    let store = FileStore::open_with(&disk, Some(engine), CACHE).unwrap();
    let before = own_memory();
    let keys =
        (0..KEYS).map(|n| Bytes::copy_from_slice(&n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()));
    let keys: Vec<Bytes> = keys.collect();
    let value = Some(Bytes::from(vec![7; 64 << 10]));
    for part in keys.chunks(64) {
        store
            .apply(part.iter().map(|key| (key.clone(), value.clone())).collect())
            .unwrap();
    }
    store.flush().unwrap();
    assert!(keys.iter().all(|key| store.get(key).unwrap() == value));
    let grown = own_memory().saturating_sub(before);
    assert!(grown < GROWTH_MAX, "{} MiB", grown >> 20);
}
