//! What the other voters of a group have reported, and whether it is enough for a replica in doubt.
//!
//! Invariants, for a replica whose log and vote may be older than what it has sent:
//! - It follows a leader only after enough other voters have reported: each majority that this replica was ever part of
//!   contains one of them. So the highest of their votes is at least that of the last leader that this replica helped
//!   to elect.
//! - It votes, and stands for election, only after all other voters have reported. So the last entry that any of them
//!   has (`last`) is at least the last one that was committed with an acknowledgement of this replica. That holds even
//!   for a leader that still counts this acknowledgement.
//!
//! Not here: the requests to the other voters (`ask`), what the replica does next (`keep`).

use std::collections::{BTreeMap, BTreeSet};

use clinch_storage::raft::{LogId, Vote};
use clinch_types::codec::{Decode, Encode};

/// Term and index of an entry, in the order in which Raft compares logs.
pub(crate) type At = (u64, u64);

/// The term and index of this entry.
pub(crate) fn at(id: LogId) -> At {
    (id.leader_id.term, id.index)
}

/// A vote: its term, the candidate, and whether the candidate has won.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub(crate) struct Ballot {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) has_won: bool,
}

impl Ballot {
    pub(crate) fn of(vote: Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            node: vote.leader_id.voted_for,
            has_won: vote.committed,
        }
    }
}

/// The voters of a group: one set, or two while the membership changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub(crate) struct Voters {
    /// The entry that contains this membership.
    pub(crate) since: Option<At>,
    pub(crate) sets: Vec<BTreeSet<u64>>,
}

/// What a node reports about its replica of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub(crate) struct Standing {
    pub(crate) vote: Option<Ballot>,
    /// The last entry. If the replica is in doubt and may vote, entries that were reported to it count as well.
    pub(crate) last: Option<At>,
    /// `None` if the replica is not open, or does not know the voters yet.
    pub(crate) voters: Option<Voters>,
    /// If this replica leads: the last entry that the asking node has acknowledged to it.
    pub(crate) acknowledged: Option<At>,
    /// Whether this replica is in doubt as well.
    pub(crate) is_doubted: bool,
}

/// What a replica in doubt may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Silent,
    Follows,
    /// The replica accepts entries, and votes for candidates that have the last reported entry.
    Votes,
}

/// The reports about one group, by node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub(crate) struct Hearing(BTreeMap<u64, Standing>);

impl Hearing {
    pub(crate) fn note(&mut self, node: u64, standing: Standing) {
        self.0.insert(node, standing);
    }

    /// The report of a node.
    pub(super) fn of(&self, node: u64) -> Option<&Standing> {
        self.0.get(&node)
    }

    /// The sets of voters without this node, according to the newest membership that any node knows.
    pub(super) fn others(&self, me: u64, own: &Voters) -> Vec<BTreeSet<u64>> {
        let heard = self.0.values().filter_map(|standing| standing.voters.as_ref());
        let newest = heard.chain([own]).max_by_key(|voters| voters.since);
        let sets = newest.map_or(&[][..], |voters| &voters.sets).iter();
        sets.map(|set| set.iter().copied().filter(|voter| *voter != me).collect())
            .collect()
    }

    /// The voters that have not reported yet. The replica may vote only when there are none.
    pub(crate) fn missing(&self, me: u64, own: &Voters) -> BTreeSet<u64> {
        let others = self.others(me, own).into_iter().flatten();
        others.filter(|voter| !self.0.contains_key(voter)).collect()
    }

    pub(crate) fn stage(&self, me: u64, own: &Voters) -> Stage {
        if self.missing(me, own).is_empty() {
            return Stage::Votes;
        }
        let is_sure = |voter: &u64| self.0.get(voter).is_some_and(|standing| !standing.is_doubted);
        let enough = |others: &BTreeSet<u64>| {
            // Of N voters, N / 2 + 1 are a majority. Any N - majority + 1 other voters include a member of each
            // majority that this replica is part of.
            let voters = others.len() + 1;
            others.iter().filter(|voter| is_sure(voter)).count() > voters - (voters / 2 + 1)
        };
        if self.others(me, own).iter().all(enough) {
            Stage::Follows
        } else {
            Stage::Silent
        }
    }

    /// The highest term in which any of the nodes has voted.
    pub(crate) fn term(&self) -> u64 {
        let votes = self.0.values().filter_map(|standing| standing.vote);
        votes.map(|vote| vote.term).max().unwrap_or(0)
    }

    /// The last entry that any of the nodes has.
    pub(crate) fn last(&self) -> Option<At> {
        self.0.values().filter_map(|standing| standing.last).max()
    }

    /// The nodes that have reported and are in doubt themselves.
    pub(crate) fn doubted(&self) -> impl Iterator<Item = u64> {
        let doubted = self.0.iter().filter(|(_, standing)| standing.is_doubted);
        doubted.map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(sets: &[&[u64]]) -> Voters {
        Voters {
            since: Some((1, 1)),
            sets: sets.iter().map(|set| set.iter().copied().collect()).collect(),
        }
    }

    fn standing(term: u64, last: At, is_doubted: bool) -> Standing {
        Standing {
            vote: Some(Ballot {
                term,
                node: 1,
                has_won: false,
            }),
            last: Some(last),
            is_doubted,
            ..Standing::default()
        }
    }

    #[test]
    fn of_three_both_others_must_be_heard_before_anything() {
        let three = voters(&[&[1, 2, 3]]);
        let mut hearing = Hearing::default();
        assert_eq!(hearing.stage(3, &three), Stage::Silent);
        hearing.note(1, standing(4, (4, 100), false));
        assert_eq!(hearing.stage(3, &three), Stage::Silent);
        assert_eq!(hearing.missing(3, &three), [2].into());
        hearing.note(2, standing(7, (3, 900), false));
        assert_eq!(hearing.stage(3, &three), Stage::Votes);
        assert_eq!((hearing.term(), hearing.last()), (7, Some((4, 100))));
    }

    #[test]
    fn of_five_three_others_allow_to_follow_and_only_all_to_vote() {
        let five = voters(&[&[1, 2, 3, 4, 5]]);
        let mut hearing = Hearing::default();
        for (node, is_doubted, stage) in [
            (1, false, Stage::Silent),
            (2, true, Stage::Silent),
            (3, false, Stage::Silent),
            (2, false, Stage::Follows),
            (4, true, Stage::Votes),
        ] {
            hearing.note(node, standing(1, (1, 1), is_doubted));
            assert_eq!(hearing.stage(5, &five), stage, "after node {node}");
        }
        assert_eq!(hearing.doubted().collect::<Vec<_>>(), [4]);
    }

    #[test]
    fn restored_replicas_of_all_nodes_continue_with_their_combined_data() {
        let three = voters(&[&[1, 2, 3]]);
        let mut hearing = Hearing::default();
        hearing.note(1, standing(1, (1, 1), true));
        hearing.note(2, standing(1, (1, 2), true));
        assert_eq!(hearing.stage(3, &three), Stage::Votes);
    }

    #[test]
    fn a_single_voter_has_no_other_voter_to_ask() {
        assert_eq!(Hearing::default().stage(1, &voters(&[&[1]])), Stage::Votes);
    }

    #[test]
    fn voters_that_came_later_than_the_copy_are_asked_too() {
        let mut hearing = Hearing::default();
        let newer = Voters {
            since: Some((2, 9)),
            ..voters(&[&[1, 2, 3], &[1, 2, 3, 4]])
        };
        hearing.note(
            1,
            Standing {
                voters: Some(newer),
                ..standing(2, (2, 9), false)
            },
        );
        assert_eq!(hearing.missing(2, &voters(&[&[1, 2]])), [3, 4].into());
    }
}
