//! Reading many keys of a group, page by page.

use std::sync::Arc;

use bytes::Bytes;
use clinch_storage::{Driver, FileDisk, FileStore, GroupId, SimDisk};

use crate::machine::on;
use crate::util::{apply, open, put};

const A: GroupId = GroupId(1);

#[tokio::test(start_paused = true)]
async fn a_page_of_large_values_ends_early_and_the_pages_together_have_every_key() {
    let storage = on(&SimDisk::new(1));
    let (_, mut machine, reader) = storage.group(A).unwrap();
    let value = "v".repeat(10_000);
    let keys: Vec<String> = (10..40).map(|n| n.to_string()).collect();
    for (index, key) in (1..).zip(&keys) {
        apply(&mut machine, vec![put(1, index, &[(key, Some(&value))])])
            .await
            .unwrap();
        if index == 15 {
            // The rest is not in the state store yet.
            storage.checkpoint_blocking().unwrap();
        }
    }
    let (mut after, mut found, mut pages) = (Bytes::new(), Vec::new(), 0);
    loop {
        let page = reader.page(&after, 20, 50_000).unwrap();
        let Some((last, _)) = page.last() else { break };
        assert!(page.len() <= 5, "{} values of 10,000 bytes", page.len());
        after = last.clone();
        found.extend(page.into_iter().map(|(key, _)| key));
        pages += 1;
    }
    assert_eq!(found, keys);
    assert_eq!((reader.page(b"", 3, usize::MAX).unwrap().len(), pages), (3, 6));
}

#[cfg(target_os = "linux")]
#[tokio::test(start_paused = true)]
async fn a_page_of_one_large_value_reads_no_further_values_from_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let store = FileStore::open(&FileDisk::open(dir.path()).unwrap(), 1 << 20).unwrap();
    let storage = open(Driver::Task, SimDisk::new(1).mount(), Arc::new(store)).unwrap();
    let (_, mut machine, reader) = storage.group(A).unwrap();
    let value = "v".repeat(500_000);
    for index in 1..=32 {
        let entry = put(1, index, &[(&format!("{index:02}"), Some(&value))]);
        apply(&mut machine, vec![entry]).await.unwrap();
    }
    storage.checkpoint_blocking().unwrap();
    let before = crate::util::thread_bytes("rchar");
    assert_eq!(reader.page(b"", 20, 1000).unwrap().len(), 1);
    let read = crate::util::thread_bytes("rchar") - before;
    assert!(read < 3 * value.len(), "{read} bytes were read for one value");
}
