//! A crash after a new leader's entries were committed by the others, and before they have replaced the entries in this log.

use std::time::Duration;

use clinch_storage::raft::{Entry, Vote, log_id};
use clinch_storage::{GroupId, GroupLog, SimDisk, Storage, TypeConfig};
use openraft::StorageHelper;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};

use crate::machine::on;
use crate::util::{append, apply, entries, get, put};

const A: GroupId = GroupId(1);

/// The terms of the entries that the cluster has committed.
const COMMITTED: [u64; 4] = [1, 1, 3, 3];
/// Entries that each store their term.
fn of_terms(terms: &[u64]) -> Vec<Entry> {
    let entry = |(index, term): (u64, &u64)| put(*term, index, &[("term", Some(&term.to_string()))]);
    (0..).zip(terms).map(entry).collect()
}

async fn log_with(storage: &Storage, terms: &[u64]) -> GroupLog {
    let (mut log, ..) = storage.group(A).unwrap();
    log.save_vote(&Vote::new_committed(5, 2)).await.unwrap();
    append(&mut log, of_terms(terms)).await.unwrap();
    log
}

/// A disk whose state store has the committed entries, and whose log has entries of these terms, committed up to an index.
async fn crashed(terms: &[u64], known: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let storage = on(&disk);
    let mut log = log_with(&storage, terms).await;
    let known = log_id(terms[known as usize], known);
    log.save_committed(Some(known)).await.unwrap();
    storage.sync_log().await.unwrap();
    let (_, mut machine, _) = storage.group(A).unwrap();
    apply(&mut machine, of_terms(&COMMITTED)).await.unwrap();
    storage.checkpoint_blocking().unwrap();
    disk.crash();
    disk
}

/// Reads the group as openraft does at its start. Returns the log and the term in the state.
async fn start(storage: &Storage) -> (GroupLog, Option<String>) {
    let (mut log, mut machine, reader) = storage.group(A).unwrap();
    let mut helper = StorageHelper::<TypeConfig, _, _>::new(&mut log, &mut machine);
    helper.get_initial_state().await.unwrap();
    (log, get(&reader, "term"))
}

#[tokio::test(start_paused = true)]
async fn entries_stay_if_they_agree_with_the_state_or_are_committed() {
    for (terms, known) in [([1, 1, 3, 3, 4], 1), ([1, 1, 2, 2, 2], 3), ([1, 1, 4, 4, 4], 2)] {
        let disk = crashed(&terms, known).await;
        let (mut log, ..) = on(&disk).group(A).unwrap();
        assert_eq!(entries(&mut log).await.unwrap(), of_terms(&terms));
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_replica_is_recovered_from_a_state_that_is_ahead_of_its_log() {
    for terms in [&[1, 1][..], &[1, 1, 2, 2, 2], &[1, 1, 4]] {
        let disk = crashed(terms, 1).await;
        let storage = on(&disk);
        storage.refound(A, 1, None).await.unwrap();
        let (_, _, reader) = storage.group(A).unwrap();
        assert_eq!(reader.applied(), Some(log_id(6, 4)), "{terms:?}");
        assert_eq!(start(&storage).await.1.as_deref(), Some("3"), "{terms:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_contradicts_committed_entries_stops_the_node_and_changes_nothing() {
    for (term, index) in [(6, 2), (6, 3), (2, 1), (2, 3), (2, 9)] {
        let disk = crashed(&[1, 1, 3, 3, 4], 1).await;
        let storage = on(&disk);
        let check = |term, ids: &[_]| storage.check_leader(A, Vote::new_committed(term, 3), ids.to_vec());
        check(6, &[log_id(1, 1), log_id(3, 3), log_id(6, 4)])
            .expect("it replaces only what is not committed");
        check(4, &[log_id(term, index)]).expect("Raft refuses a deposed leader");
        let error = check(6, &[log_id(term, index)]).unwrap_err().to_string();
        assert!(storage.sync_log().await.is_err());
        disk.crash();
        let storage = on(&disk);
        assert!(error.contains(&storage.diverged().unwrap().unwrap()), "{error}");
        assert_eq!(
            entries(&mut start(&storage).await.0).await.unwrap(),
            of_terms(&[1, 1, 3, 3, 4])
        );
        storage.forget_diverged().unwrap();
        assert_eq!(storage.diverged().unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_opens_again_only_after_its_last_machine_has_ended() {
    let storage = on(&SimDisk::new(1));
    let (_, mut machine, _) = storage.open_group(A).await.unwrap();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(1)).await;
        apply(&mut machine, of_terms(&COMMITTED)).await.unwrap();
    });
    let (.., reader) = storage.open_group(A).await.unwrap();
    assert_eq!(reader.applied(), Some(log_id(3, 3)));
}

#[tokio::test(start_paused = true)]
async fn a_group_that_was_closed_between_a_snapshot_and_its_purge_continues_after_the_snapshot() {
    let (_, mut leader, _) = on(&crashed(&COMMITTED, 3).await).group(A).unwrap();
    let snapshot = leader.get_current_snapshot().await.unwrap().unwrap();
    let storage = on(&SimDisk::new(2));
    let (_, mut machine, _) = storage.open_group(A).await.unwrap();
    log_with(&storage, &[1, 1, 4]).await;
    machine
        .install_snapshot(&snapshot.meta, snapshot.snapshot)
        .await
        .unwrap();
    drop(machine);
    storage.open_group(A).await.unwrap();
    start(&storage).await;
    assert_eq!(storage.standing(A).1, Some(log_id(3, 3)));
}

#[tokio::test(start_paused = true)]
async fn a_later_snapshot_shows_by_its_terms_whether_it_continues_the_state() {
    for (terms, continues) in [([1, 1, 3, 3, 6, 6], true), ([1, 1, 3, 6, 6, 6], false)] {
        let leader = on(&SimDisk::new(2));
        log_with(&leader, &terms).await.purge(log_id(6, 5)).await.unwrap();
        let checked = on(&crashed(&COMMITTED, 3).await).check_leader(
            A,
            Vote::new_committed(6, 3),
            leader.purged_terms(A),
        );
        assert_eq!(checked.is_ok(), continues, "{terms:?}");
    }
}
