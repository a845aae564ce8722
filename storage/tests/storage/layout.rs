//! The layout of a data directory keeps earlier releases away.

use std::sync::Arc;

use clinch_storage::{Driver, Engine, FileDisk, FileStore, MemStore, Storage};

use crate::util::small_options;

#[tokio::test]
async fn a_directory_of_a_cluster_with_regions_stays_one() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let disk = FileDisk::open(dir.path()).unwrap();
        Storage::open(
            small_options(Driver::Thread),
            Arc::new(disk),
            Arc::new(MemStore::default()),
        )
        .unwrap()
    };
    let layout = || std::fs::read_to_string(dir.path().join("layout")).unwrap();
    let storage = open();
    assert_eq!((layout().as_str(), storage.may_have_regions()), ("2", false));
    storage.mark_split().unwrap();
    assert_eq!((layout().as_str(), storage.may_have_regions()), ("3", false));
    storage.mark_regions().unwrap();
    storage.mark_split().unwrap();
    assert_eq!((layout().as_str(), storage.may_have_regions()), ("4", true));
    let closed = storage.closed();
    drop(storage);
    closed.await;
    let again = open();
    again.mark_split().unwrap();
    assert_eq!((layout().as_str(), again.may_have_regions()), ("4", true));
}

#[tokio::test]
async fn a_new_number_keeps_the_format_of_the_state_store() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FileDisk::open(dir.path()).unwrap();
    let store = FileStore::open_with(&disk, Some(Engine::Redb), 1 << 20).unwrap();
    let storage = Storage::open(small_options(Driver::Thread), Arc::new(disk), Arc::new(store)).unwrap();
    storage.mark_split().unwrap();
    assert_eq!(
        std::fs::read_to_string(dir.path().join("layout")).unwrap(),
        "3 redb"
    );
}

#[tokio::test]
async fn layout_6_keeps_the_mark_for_splits_and_implies_no_regions() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
        Storage::open(small_options(Driver::Thread), disk, Arc::new(MemStore::default())).unwrap()
    };
    let layout = || std::fs::read_to_string(dir.path().join("layout")).unwrap();
    let storage = open();
    storage.mark_split().unwrap();
    storage.mark_runners().unwrap();
    storage.mark_layout(6).unwrap();
    let closed = storage.closed();
    drop(storage);
    closed.await;
    let again = open();
    assert_eq!(
        (layout().as_str(), again.may_have_regions()),
        ("6 splits runners", false)
    );
    again.mark_copies().unwrap();
    again.mark_layout(6).unwrap();
    assert_eq!(
        (layout().as_str(), again.may_have_regions()),
        ("6 copies runners", true)
    );
    again.mark_layout(7).unwrap();
    again.mark_layout(6).unwrap();
    assert_eq!(layout(), "7 copies runners", "the number never falls");
}
