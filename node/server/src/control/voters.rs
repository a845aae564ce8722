//! Who votes in the control group when a voter has to leave it.
//!
//! Not here: the first voters, and further ones for a growing cluster (`leader`).

use std::collections::BTreeSet;

use clinch_membership::placement::odd;

/// The next step of replacing a voter.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Transfer the leadership to this voter, because this node is the one that leaves.
    Transfer(u64),
    /// Change the voters.
    Voters(BTreeSet<u64>),
}

/// The next step so that `leaving` no longer votes. `me` leads the group, `spare` may become a voter, and `answers` says which
/// voters respond. `wanted` is the number of voters that the remaining nodes should have. `None` if nothing can be done yet.
pub(super) fn replace(
    me: u64,
    voters: &BTreeSet<u64>,
    leaving: u64,
    spare: Option<u64>,
    wanted: usize,
    answers: impl Fn(u64) -> bool,
) -> Option<Step> {
    let mut next = voters.clone();
    if leaving == me {
        if let Some(successor) = voters
            .iter()
            .copied()
            .find(|voter| *voter != me && answers(*voter))
        {
            return Some(Step::Transfer(successor));
        }
        next.insert(spare?);
        return Some(Step::Voters(next));
    }
    next.remove(&leaving);
    match spare {
        Some(spare) => drop(next.insert(spare)),
        // The next voter does not have the log yet.
        None if odd(next.len()) < wanted => return None,
        None => {
            while next.len() > odd(next.len()) {
                let surplus = next.iter().copied().rfind(|voter| *voter != me)?;
                next.remove(&surplus);
            }
        }
    }
    Some(Step::Voters(next))
}

/// Fewer voters, if one is dead and no node can take its vote. They tolerate the loss of one more, as before. Otherwise each node that
/// [moves](clinch_raft::Doubts) would wait for the report of the dead one.
pub(super) fn without_dead(
    me: u64,
    voters: &BTreeSet<u64>,
    is_dead: impl Fn(u64) -> bool,
    is_able: impl Fn(u64) -> bool,
) -> Option<BTreeSet<u64>> {
    let others = voters.iter().copied().filter(|voter| *voter != me);
    let able = Vec::from_iter(
        [me].into_iter()
            .chain(others.clone().filter(|voter| is_able(*voter))),
    );
    let is_due = others.into_iter().any(is_dead) && able.len() >= 3;
    is_due.then(|| able[..odd(able.len())].iter().copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(nodes: &[u64]) -> BTreeSet<u64> {
        nodes.iter().copied().collect()
    }

    #[test]
    fn another_node_takes_the_vote_and_a_leader_first_hands_over() {
        let all = |_| true;
        let three = set(&[1, 2, 3]);
        assert_eq!(
            replace(1, &three, 3, Some(4), 3, all),
            Some(Step::Voters(set(&[1, 2, 4])))
        );
        assert_eq!(replace(3, &three, 3, Some(4), 3, all), Some(Step::Transfer(1)));
        assert_eq!(
            replace(3, &three, 3, Some(4), 3, |node| node != 1),
            Some(Step::Transfer(2))
        );
        assert_eq!(
            replace(1, &three, 3, None, 1, |node| node != 3),
            Some(Step::Voters(set(&[1]))),
            "3 is dead, and was removed"
        );
        assert_eq!(
            replace(1, &three, 3, None, 3, all),
            None,
            "4 does not have the log yet"
        );
    }

    #[test]
    fn dead_voter_is_dropped_only_if_three_others_work() {
        let without =
            |voters, down: &[u64]| without_dead(5, &set(voters), |id| id == 2, |id| !down.contains(&id));
        assert_eq!(without(&[1, 2, 3, 4, 5], &[2]), Some(set(&[1, 3, 5])));
        assert_eq!(without(&[1, 2, 3, 4, 5], &[1, 2]), Some(set(&[3, 4, 5])));
        assert_eq!(without(&[1, 2, 5], &[2]), None);
        assert_eq!(without(&[1, 3, 4, 5, 6], &[1]), None, "it has replicas");
    }

    #[test]
    fn the_number_of_voters_stays_odd() {
        let all = |_| true;
        let five = set(&[1, 2, 3, 4, 5]);
        assert_eq!(
            replace(4, &five, 5, None, 3, all),
            Some(Step::Voters(set(&[1, 2, 4])))
        );
        // One node hands everything to another one.
        assert_eq!(
            replace(1, &set(&[1]), 1, Some(2), 1, all),
            Some(Step::Voters(set(&[1, 2])))
        );
        assert_eq!(
            replace(1, &set(&[1, 2]), 1, None, 1, all),
            Some(Step::Transfer(2))
        );
        assert_eq!(
            replace(2, &set(&[1, 2]), 1, None, 1, all),
            Some(Step::Voters(set(&[2])))
        );
    }
}
