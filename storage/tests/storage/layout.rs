//! The layout of a data directory keeps earlier releases away.

use std::path::Path;
use std::sync::Arc;

use clinch_storage::{Driver, FileDisk, FileStore, MemStore, Storage};

use crate::util::small_options;

/// Opens the directory, and returns the text of its layout afterwards, and whether it is marked for regions.
async fn after(dir: &Path, work: impl FnOnce(&Storage)) -> (String, bool) {
    let disk = Arc::new(FileDisk::open(dir).unwrap());
    let storage = Storage::open(small_options(Driver::Thread), disk, Arc::new(MemStore::default())).unwrap();
    work(&storage);
    let (has_regions, closed) = (storage.regions_mark().is_set(), storage.closed());
    drop(storage);
    closed.await;
    let [text, copy] = ["layout", "layout.copy"].map(|name| std::fs::read_to_string(dir.join(name)).unwrap());
    assert_eq!(text, copy);
    (text, has_regions)
}

#[tokio::test]
async fn older_directory_gets_layout_9_with_its_flags_also_after_a_kill_at_each_step() {
    for (old, new, has_regions) in [
        ("", "9", false),
        ("2 large-values redb", "9 large-values redb", false),
        ("3", "9 splits", false),
        ("4 redb", "9 regions redb", true),
        ("5", "9 copies", true),
        ("8 regions runners", "9 regions runners", true),
        ("10 splits", "10 splits", false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("layout"), old).unwrap();
        for _again in 0..2 {
            // As after a kill before a rename.
            for draft in ["layout.tmp", "layout.copy.tmp"] {
                std::fs::write(dir.path().join(draft), "9 regions large-values redb runn").unwrap();
            }
            assert_eq!(after(dir.path(), |_| {}).await, (new.to_owned(), has_regions));
            std::fs::write(dir.path().join("layout.copy"), old).unwrap();
        }
    }
}

#[test]
fn older_directory_gets_layout_9_before_its_state_store_is_written() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("layout"), "2").unwrap();
    let _store = FileStore::open(&FileDisk::open(dir.path()).unwrap(), 1 << 20).unwrap();
    assert_eq!(std::fs::read_to_string(dir.path().join("layout")).unwrap(), "9");
}

#[tokio::test]
async fn marks_stay_and_the_number_never_falls() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("layout"), "3 runners").unwrap();
    let marked = after(dir.path(), |storage| storage.mark_regions().unwrap()).await;
    assert_eq!(marked, ("9 regions runners".to_owned(), true));
    for layout in [10, 9] {
        let marked = after(dir.path(), |storage| storage.mark_layout(layout).unwrap()).await;
        assert_eq!(marked, ("10 regions runners".to_owned(), true));
    }
}
