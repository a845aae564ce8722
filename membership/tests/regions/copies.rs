//! Namespaces with a copy in another region, and regions that are lost.

use clinch_membership::NodeChange;

use super::*;

/// `shop` lives in `us`, and has a copy in `eu`.
pub(super) fn copied() -> ClusterState {
    let shop = Command::CreateNamespaceIn {
        name: "shop".to_owned(),
        region: US,
        created: WallMs(7),
    };
    let copy = Command::SetCopy {
        namespace: "shop".to_owned(),
        region: Some(EU),
    };
    two_regions().apply(shop).unwrap().apply(copy).unwrap()
}

#[test]
fn a_copy_takes_over_from_a_lost_region_once() {
    let state = copied();
    assert_eq!(state.homes().copies.to.get("shop"), Some(&EU));
    let take_over = |from| Command::TakeOver {
        namespace: "shop".to_owned(),
        from,
    };
    let wrong = state.apply(take_over(EU)).unwrap_err().to_string();
    assert!(wrong.contains("it lives in region us"), "{wrong}");
    let after = state.apply(take_over(US)).unwrap();
    assert_eq!((after.pinned_to("shop"), after.copies.to.len()), (Some(EU), 0));
    assert_eq!(
        after.apply(take_over(US)).unwrap(),
        after,
        "a repeated command changes nothing"
    );
    let back = Command::SetCopy {
        namespace: "shop".to_owned(),
        region: Some(US),
    };
    let refused = after.apply(back.clone()).unwrap_err().to_string();
    assert!(
        refused.contains("still has data from before it was lost")
            && refused.contains("clinch regions discard --from us --namespace shop"),
        "{refused}"
    );
    let forget = Command::ForgetLost("shop".to_owned(), US);
    let forgotten = after.apply(forget.clone()).unwrap();
    assert_eq!(
        forgotten.apply(forget).unwrap(),
        forgotten,
        "a repeated command changes nothing"
    );
    assert_eq!(
        forgotten.apply(back).unwrap().homes().copies.to.get("shop"),
        Some(&US)
    );
}

#[test]
fn the_actors_of_both_regions_have_copies_and_then_one_home() {
    let name = "default".to_owned();
    let copy = Command::SetCopy {
        namespace: name.clone(),
        region: Some(EU),
    };
    let copied = apply(&two_regions(), copy.clone());
    let homes = copied.homes();
    assert!(homes.has_copy(&name, EU, US) && homes.has_copy(&name, US, EU));
    assert_eq!(homes.copied_from(&name, US), Some(EU));
    assert!(!homes.has_copy(&name, EU, EU) && !homes.has_copy("shop", EU, US));
    // Either region can be lost, whichever was named.
    for (from, left) in [(EU, US), (US, EU)] {
        let namespace = name.clone();
        let after = apply(&copied, Command::TakeOver { namespace, from });
        assert_eq!((after.pinned_to(&name), after.copies.to.len()), (Some(left), 0));
    }
    // With a third region, no region would have all of the others.
    let asia = RegionId(2);
    let with_asia = |state: &ClusterState| {
        apply(
            state,
            Command::Join {
                record: record(7, asia),
            },
        )
    };
    let refused = with_asia(&copied)
        .apply(add(asia, "asia"))
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("clinch namespaces set default --no-copy"),
        "{refused}"
    );
    let three = apply(&with_asia(&two_regions()), add(asia, "asia"));
    let refused = three.apply(copy).unwrap_err().to_string();
    assert!(refused.contains("3 regions have shards"), "{refused}");
}

#[test]
fn a_region_that_was_lost_earlier_is_not_forgotten_with_the_next_loss() {
    let asia = RegionId(2);
    let mut state = copied();
    for id in [7, 8] {
        let record = record(id, asia);
        state = apply(&state, Command::Join { record });
    }
    let shop = || "shop".to_owned();
    let take_over = |from| Command::TakeOver {
        namespace: shop(),
        from,
    };
    let copy = |to| Command::SetCopy {
        namespace: shop(),
        region: Some(to),
    };
    for command in [add(asia, "asia"), take_over(US), copy(asia), take_over(EU)] {
        state = apply(&state, command);
    }
    let lost = |state: &ClusterState| state.copies.lost_with("shop").collect::<Vec<_>>();
    assert_eq!(lost(&state), [EU, US]);
    assert_eq!(
        state.copies.lost_with("sho").count(),
        0,
        "another name with the same beginning"
    );
    assert!(
        state.apply(copy(US)).is_err(),
        "it has old data since the first loss"
    );
    for (from, left) in [(EU, vec![US]), (US, vec![])] {
        state = apply(&state, Command::ForgetLost(shop(), from));
        assert_eq!(lost(&state), left);
        let once = &state.homes().copies.left["shop"];
        assert_eq!(*once, BTreeSet::from([EU, US]), "ids still name these regions");
    }
}

#[test]
fn the_encoded_copies_never_change() {
    let mut state = copied();
    let bytes = state.encode().unwrap();
    assert_eq!(ClusterState::decode(&bytes).as_ref(), Ok(&state));
    let old = codec::decode::<u64>(&bytes).unwrap_err().to_string();
    assert_eq!(old, "unknown format 4, this release reads 1");
    state.copies.lost.insert("old".to_owned(), US);
    let with_regions = ClusterState {
        copies: Default::default(),
        ..state.clone()
    };
    let (bytes, before) = (state.encode().unwrap(), with_regions.encode().unwrap());
    assert_eq!(
        bytes[1..before.len()],
        before[1..],
        "the copies follow the regions"
    );
    let hex: String = bytes[before.len()..].iter().map(|b| format!("{b:02x}")).collect();
    assert_eq!(hex, "010473686f700001036f6c6401");
}

fn set_state(state: &ClusterState, nodes: impl IntoIterator<Item = u64>, to: NodeState) -> ClusterState {
    nodes.into_iter().fold(state.clone(), |state, node| {
        let (node, incarnation) = (NodeId(node), None);
        apply(
            &state,
            Command::SetNodeState {
                node,
                incarnation,
                state: to,
            },
        )
    })
}

#[test]
fn the_dead_nodes_of_a_lost_region_are_removed_after_its_copy_has_taken_over() {
    let (shard, voters) = (ShardId(1 << 16), [4, 5, 6].map(NodeId).to_vec());
    let formed = apply(&copied(), Command::SetActual { shard, voters });
    let splitting = apply(&formed, Command::BeginSplit { shard });
    let take_over = Command::TakeOver {
        namespace: "shop".to_owned(),
        from: US,
    };
    let late = splitting.check_loss(&take_over).unwrap_err().to_string();
    assert!(late.contains("region us is not lost"), "{late}");
    let down = set_state(&splitting, 4..=6, NodeState::Down);
    let remove = |state: &ClusterState, node| state.change_node(NodeId(node), NodeChange::RemoveDead);
    let early = remove(&down, 4).unwrap_err().to_string();
    assert!(
        early.contains("promote --from us --to eu --namespace shop"),
        "{early}"
    );
    let mut state = apply(&down, take_over);
    for node in 4..=6 {
        assert!(!state.is_given_up(US));
        state = apply(&state, remove(&state, node).unwrap().unwrap());
    }
    assert!(state.is_given_up(US) && state.homes().is_given_up(US));
    assert_eq!(state.split, None, "its split would block all others");
    assert!(state.repairs(&BTreeSet::new()).is_empty());
    let old_number = state
        .apply(Command::Join {
            record: record(7, US),
        })
        .unwrap_err();
    assert!(old_number.to_string().contains("was given up"), "{old_number}");
    let record = record(7, RegionId(2));
    let state = apply(&apply(&state, Command::Join { record }), add(RegionId(2), "us"));
    assert_eq!(state.region_named("us"), Some(RegionId(2)));
}

#[test]
fn a_namespace_goes_back_to_old_data_when_its_second_home_is_given_up() {
    let (namespace, from) = ("shop".to_owned(), US);
    let state = apply(&copied(), Command::TakeOver { namespace, from });
    assert_eq!(
        state.losses_without(EU).unwrap().set_back,
        [("shop".to_owned(), US)]
    );
    let state = set_state(
        &set_state(&state, 1..=3, NodeState::Down),
        1..=3,
        NodeState::Replaced,
    );
    assert_eq!((state.pinned_to("shop"), state.directory()), (Some(US), US));
    assert_eq!(
        state.copies.lost_with("shop").count(),
        0,
        "they cannot be discarded any more"
    );
}

#[test]
fn a_recovery_in_the_second_region_keeps_its_copies_for_their_promotion() {
    let default = || "default".to_owned();
    let copy = Command::SetCopy {
        namespace: default(),
        region: Some(EU),
    };
    let state = apply(&copied(), copy)
        .refounded(NodeId(4), ClusterId(8), |_| false)
        .unwrap();
    assert_eq!(state.check_invariants(), Ok(()));
    assert!(state.is_given_up(EU));
    assert_eq!(state.copies.to, [(default(), US)].into());
    assert_eq!(
        state.pinned_to("default"),
        Some(EU),
        "no key gets a new actor meanwhile"
    );
    let (namespace, from) = (default(), EU);
    assert_eq!(
        apply(&state, Command::TakeOver { namespace, from }).pinned_to("default"),
        Some(US)
    );
}

#[test]
fn copy_returns_after_an_import_unless_it_was_dropped_and_its_note_keeps_its_bytes() {
    use clinch_membership::{AccessCommand, BeginImport, Import};

    let (name, version) = (|| "default".to_owned(), clinch_types::Version(9));
    let copy = |region| Command::SetCopy {
        namespace: name(),
        region,
    };
    let state = apply(&two_regions(), copy(Some(US)));
    let begin = BeginImport {
        namespace: name(),
        region: EU,
        now: WallMs(3),
        base: state.version,
        import: Import { image: 7, version },
    };
    let bytes = apply(&state, Command::Access(AccessCommand::BeginImport(begin)))
        .encode()
        .unwrap();
    let note = [&b"\x19copy-after-import/default\x02"[..], &US.0.to_le_bytes()].concat();
    assert!(bytes.windows(note.len()).any(|part| part == note));
    let closed = ClusterState::decode(&bytes).unwrap();
    assert!(closed.copies.to.is_empty() && closed.copied_both_ways().is_some());
    let open = |state| apply(&state, Command::Access(AccessCommand::EndImport(name(), version))).copies;
    assert!(open(apply(&closed, copy(None))).to.is_empty());
    assert_eq!(open(closed), state.copies);
}

#[test]
fn barred_nodes_never_join_again_and_their_copy_can_take_over() {
    let mut state = copied();
    for mut record in copied().nodes_in(US).cloned() {
        let node = record.id;
        record.incarnation.0 += 5000;
        let join = Command::Join { record };
        assert!(state.apply(join.clone()).is_ok() && !state.is_barred(node));
        state = state
            .apply(Command::Record(clinch_membership::Fact::Barred(node)))
            .unwrap();
        assert!(state.barred.contains(&node));
        assert!(state.apply(join).is_err() && state.is_barred(node));
    }
    let (namespace, from) = ("shop".to_owned(), US);
    state.apply(Command::TakeOver { namespace, from }).unwrap();
}

#[test]
fn a_recovery_that_forgets_the_other_regions_keeps_a_promoted_namespace_pinned() {
    let mut state = copied();
    state.copies = Default::default();
    state.regions.homes = [("shop".to_owned(), EU), ("default".to_owned(), US)].into();
    let state = state.refounded(NodeId(1), ClusterId(8), |_| false).unwrap();
    assert_eq!((state.check_invariants(), state.has_regions()), (Ok(()), false));
    assert_eq!(
        ["shop", "default"].map(|name| state.pinned_to(name)),
        [Some(EU), None]
    );
}
