//! Namespaces that switch to their copy, or are unpinned.

use clinch_membership::{SwitchAction, SwitchCommand, Switches};

use super::copies::copied;
use super::*;

fn command(state: &ClusterState, action: SwitchAction) -> Command {
    let after = Switches(state).of("shop").map_or(0, |switch| switch.step);
    Command::Switch(SwitchCommand {
        namespace: "shop".to_owned(),
        after,
        now: WallMs(20),
        action,
    })
}

fn after(state: &ClusterState, action: SwitchAction) -> ClusterState {
    let next = state.apply(command(state, action)).unwrap();
    next.check_invariants().unwrap();
    next
}

/// `shop` is about to leave `us`.
fn closing() -> ClusterState {
    let state = copied();
    after(&after(&state, SwitchAction::To(EU)), SwitchAction::Advance)
}

#[test]
fn switch_swaps_home_and_copy_and_keeps_its_bytes() {
    let state = closing();
    assert!(
        state
            .encode()
            .unwrap()
            .ends_with(&[&b"\x0bswitch/shop\x07"[..], &[1, 20, 21, 1, 1, 1, 0]].concat())
    );
    let split = state
        .apply(Command::BeginSplit { shard: ShardId(0) })
        .unwrap_err();
    assert!(split.to_string().contains("is changing its regions"), "{split}");
    let state = after(&state, SwitchAction::Advance);
    let cancelled = after(&state, SwitchAction::Cancel);
    let early = cancelled
        .apply(command(&cancelled, SwitchAction::Unpin))
        .unwrap_err();
    assert!(early.to_string().contains("regions discard --from us"), "{early}");
    let state = state.apply(Command::ForgetLost("shop".to_owned(), US)).unwrap();
    let state = after(&state, SwitchAction::Advance);
    assert_eq!((state.pinned_to("shop"), state.copies.to["shop"]), (Some(EU), US));
}

#[test]
fn switch_ends_with_a_cancellation_a_promotion_or_a_backup() {
    let state = closing();
    let promotion = Command::TakeOver {
        namespace: "shop".to_owned(),
        from: US,
    };
    for (ended, home) in [
        (after(&state, SwitchAction::Cancel), US),
        (state.apply(promotion).unwrap(), EU),
    ] {
        assert_eq!(
            (Switches(&ended).under_way(), ended.pinned_to("shop")),
            (None, Some(home))
        );
        assert_eq!(
            ended.apply(command(&state, SwitchAction::Advance)).unwrap(),
            ended,
            "a late step"
        );
    }
    let mut saved = state.for_backup(&Default::default());
    saved.layouts.0.insert(9, WallMs(2));
    let saved = saved.encode().unwrap();
    assert_eq!(saved[0], 9, "no earlier release reads this format");
    assert_eq!(Switches(&ClusterState::decode(&saved).unwrap()).under_way(), None);
}
