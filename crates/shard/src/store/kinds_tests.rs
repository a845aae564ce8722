//! The table of record kinds keeps the letters that are on disk, and its answers agree with each other.

use super::kinds::{OnCompare, OnDestroy, OnDiscard, OnMove, OnSplit, Owner, RecordKind};

fn letters(kinds: impl Iterator<Item = RecordKind>) -> String {
    kinds.map(|kind| char::from(kind.letter())).collect()
}

#[test]
fn record_kinds_keep_their_letters() {
    assert_eq!(
        letters(RecordKind::all()),
        "AKSsBWVdpqITQHOfzCLEXDkRFPMUJNZYybxGijv"
    );
    assert_eq!(
        letters(RecordKind::in_key_order()),
        "ABCDEFGHIJKLMNOPQRSTUVWXYZbdfijkpqsvxyz"
    );
    for kind in RecordKind::all() {
        assert_eq!(RecordKind::of(kind.prefix()), Some(kind));
    }
}

#[test]
fn record_kinds_that_an_operation_finds_by_id_have_it_after_their_letter() {
    for kind in RecordKind::all().filter(|kind| *kind != RecordKind::Directory) {
        let is_found_by_id = !matches!(kind.on_destroy(), OnDestroy::DeleteByPart | OnDestroy::Keep)
            || matches!(
                kind.on_move(),
                OnMove::SendOne | OnMove::SendAll | OnMove::SendWithConnections
            )
            || kind.on_discard() == OnDiscard::DeleteAll
            || kind.on_compare() == OnCompare::Hash && kind != RecordKind::Schedule;
        assert!(!is_found_by_id || kind.owner() == Owner::Actor, "{kind:?}");
    }
}

#[test]
fn record_kinds_follow_a_slot_if_they_have_one() {
    for kind in RecordKind::all() {
        let has_slot = !matches!(kind.owner(), Owner::Caller | Owner::Shard);
        assert_eq!(kind.on_split() == OnSplit::FollowSlot, has_slot, "{kind:?}");
    }
}

/// The old region keeps the records of an actor that has moved as its copy, and a comparison can only see what the copy has.
#[test]
fn record_kinds_that_are_moved_or_compared_are_copied() {
    for kind in RecordKind::all() {
        let is_moved = matches!(
            kind.on_move(),
            OnMove::SendOne | OnMove::SendAll | OnMove::SendWithIndex | OnMove::SendByKey
        );
        let is_compared = kind.on_compare() != OnCompare::Ignore;
        assert!(kind.is_copied() || !(is_moved || is_compared), "{kind:?}");
    }
}
