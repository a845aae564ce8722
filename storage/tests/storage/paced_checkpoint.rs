//! A checkpoint that pauses does not keep other work waiting.

use std::sync::Arc;

use clinch_storage::{Driver, GroupId, MemStore, SimDisk};

use crate::util::{apply, open, put};

#[tokio::test]
async fn a_checkpoint_pauses_no_more_once_a_digest_waits_for_it() {
    let group = GroupId(1);
    let storage = open(Driver::Task, SimDisk::new(1).mount(), Arc::new(MemStore::new())).unwrap();
    let (_, mut machine, _) = storage.group(group).unwrap();
    let keys = Vec::from_iter((0..9000).map(|number| format!("{number:04}")));
    let writes = Vec::from_iter(keys.iter().map(|key| (&key[..], Some("value"))));
    for (index, is_verified, expected) in [(0, true, 1), (1, false, 4)] {
        apply(&mut machine, vec![put(1, index, &writes)]).await.unwrap();
        let mut pauses = 0;
        let mut pause = |_| {
            pauses += 1;
            assert!(!is_verified || storage.digest_at(group, index).unwrap().is_none());
        };
        storage.checkpoint_paced(&mut pause).unwrap();
        assert_eq!(pauses, expected);
        assert!(storage.digest_at(group, index).unwrap().is_some());
    }
}
