//! The bytes of Raft's messages are those of the releases: a change here breaks rolling upgrades.

use std::collections::{BTreeMap, BTreeSet};

use clinch_storage::messages::{Appended, Candidacy, Message, decode, encode};
use clinch_storage::raft::{
    Entry, EntryPayload, LeaderId, Membership, RaftNode, SnapshotMeta, StoredMembership, Vote, log_id,
};
use clinch_storage::{BatchBuilder, TypeConfig};
use openraft::raft::{
    AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};

const VOTE: &[u8] = &[5, 1, 9, 1];
const MEMBERSHIP: &[u8] = &[1, 2, 1, 2, 2, 1, 1, b'a', 2, 1, b'b'];

fn vote() -> Vote {
    let leader_id = LeaderId {
        term: 5,
        voted_for: 9,
    };
    Vote {
        leader_id,
        committed: true,
    }
}

fn membership() -> Membership {
    let nodes = [(1, "a"), (2, "b")].map(|(id, addr)| (id, RaftNode { addr: addr.into() }));
    Membership::new(vec![BTreeSet::from([1, 2])], BTreeMap::from(nodes)).unwrap()
}

#[track_caller]
fn check<M: Message>(message: &M, parts: &[&[u8]]) {
    let released = parts.concat();
    assert_eq!(encode(message).unwrap(), released);
    assert_eq!(encode(&decode::<M>(&released).unwrap()).unwrap(), released);
}

#[test]
fn appends_keep_their_bytes() {
    let mut batch = BatchBuilder::new();
    batch.put(b"k", b"v");
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(batch.finish()),
        EntryPayload::Membership(membership()),
    ];
    let entries = (7..).zip(payloads).map(|(index, payload)| Entry {
        log_id: log_id(5, index),
        payload,
    });
    let append = AppendEntriesRequest::<TypeConfig> {
        vote: vote(),
        prev_log_id: Some(log_id(4, 258)),
        entries: entries.collect(),
        leader_commit: None,
    };
    let (previous, batch) = ([1, 4, 251, 2, 1], [5, 8, 1, 6, 1, 1, 1, 1, b'k', b'v']);
    check(
        &append,
        &[
            VOTE,
            &previous,
            &[3, 5, 7, 0],
            &batch,
            &[5, 9, 2],
            MEMBERSHIP,
            &[0],
        ],
    );
    check(&Appended::All, &[&[0]]);
    check(&Appended::UpTo(Some(log_id(4, 6))), &[&[1, 1, 4, 6]]);
    check(&Appended::Conflict, &[&[2]]);
    check(&Appended::HigherVote(vote()), &[&[3], VOTE]);
}

#[test]
fn votes_and_transfers_keep_their_bytes() {
    let last = Some(log_id(4, 6));
    let mut request = VoteRequest::<TypeConfig>::new(vote(), last);
    check(&Candidacy::from(request.clone()), &[VOTE, &[1, 4, 6, 0]]);
    request.leadership_transfer_from = Some(Vote::new_committed(4, 2));
    check(&Candidacy::from(request), &[VOTE, &[1, 4, 6, 1]]);
    check(
        &VoteResponse::<TypeConfig>::new(vote(), None, true),
        &[VOTE, &[1, 0]],
    );
    check(
        &TransferLeaderRequest::<TypeConfig>::new(vote(), 3, last),
        &[VOTE, &[3, 1, 4, 6]],
    );
    type Transferred = TransferLeaderResponse<TypeConfig>;
    check::<Transferred>(&Ok(()), &[&[0]]);
    let (expected, actual) = (vote(), Vote::new(6, 2));
    let changed = TransferLeaderError::VoteChanged { expected, actual };
    check::<Transferred>(&Err(changed), &[&[1, 0], VOTE, &[6, 1, 2, 0]]);
    let (expected, actual) = (last, None);
    let behind = TransferLeaderError::LogNotFlushed { expected, actual };
    check::<Transferred>(&Err(behind), &[&[1, 1, 1, 4, 6, 0]]);
    assert!(decode::<Vote>(&[5, 0, 1]).is_err(), "a vote without a node");
}

#[test]
fn the_description_of_a_snapshot_keeps_its_bytes() {
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(4, 6)),
        last_membership: StoredMembership::new(Some(log_id(1, 2)), membership()),
    };
    check(&meta, &[&[1, 4, 6, 1, 1, 2], MEMBERSHIP, &[0]]);
    check(&SnapshotMeta::default(), &[&[0, 0, 0, 0, 0]]);
}

#[test]
fn transfer_overrides_only_the_lease_of_the_leader_that_asked_for_it() {
    let overridden = |is_transfer: u8, own: Vote| {
        // Node 9 stands in term 5.
        let candidacy: Candidacy = decode(&[5, 1, 9, 0, 0, is_transfer]).unwrap();
        candidacy.for_voter(own).leadership_transfer_from
    };
    let leader = Vote::new_committed(4, 2);
    assert_eq!(overridden(1, leader), Some(leader));
    assert_eq!(overridden(0, leader), None);
    assert_eq!(overridden(1, Vote::new(4, 3)), None);
    for term in [3, 5, u64::MAX] {
        assert_eq!(overridden(1, Vote::new_committed(term, 2)), None);
    }
}
