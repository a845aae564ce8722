//! Decides from the reports of the running nodes whether a group has lost its majority, and which replica goes on.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use clinch_raft::Remains;
use clinch_types::NodeId;

/// A group that cannot go on by itself.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stuck {
    /// Its voters that do not answer.
    pub(super) lost: BTreeSet<NodeId>,
    /// The node with the latest whole replica, and its last entry.
    pub(super) best: Option<(NodeId, (u64, u64))>,
    pub(super) highest: (u64, u64),
}

/// `reports` has each node that answers. `recorded` are the voters by the cluster state.
pub(super) fn judge(recorded: &[NodeId], reports: &BTreeMap<NodeId, Remains>) -> Option<Stuck> {
    let recorded = vec![recorded.iter().map(|node| node.0).collect()];
    let newest = reports.values().filter_map(|report| report.voters.as_ref()).max();
    let sets = newest.map_or(&recorded, |(_, sets)| sets);
    let applied = reports
        .values()
        .filter_map(|report| report.whole.and(report.applied))
        .max();
    let counts = |node: &&u64| {
        reports
            .get(&NodeId(**node))
            .is_some_and(|report| !report.is_doubted && report.needs <= applied)
    };
    let has_majority = sets
        .iter()
        .all(|set| set.iter().filter(counts).count() * 2 > set.len());
    let whole = reports
        .iter()
        .filter_map(|(node, report)| Some((*node, report.whole?)));
    let best = whole.max_by_key(|(node, last)| (*last, Reverse(*node)));
    let highest = reports.values().fold((0, 0), |(term, index), report| {
        (report.highest.0.max(term), report.highest.1.max(index))
    });
    let is_new = highest.1 == 0;
    if has_majority && (best.is_some() || is_new) || reports.values().any(|report| report.leads) {
        return None;
    }
    let voters = sets.iter().flatten().copied().map(NodeId);
    let lost = voters.filter(|node| !reports.contains_key(node)).collect();
    Some(Stuck { lost, best, highest })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(last: (u64, u64), sets: &[&[u64]]) -> Remains {
        let sets = sets.iter().map(|set| set.iter().copied().collect()).collect();
        Remains {
            whole: Some(last),
            applied: Some(last),
            highest: last,
            voters: Some((last, sets)),
            ..Remains::default()
        }
    }

    /// The lost nodes and the best one. The reports are of nodes 1, 2 and so on.
    fn judged(reports: &[Remains]) -> Option<(Vec<u64>, Option<u64>)> {
        let stuck = judge(
            &[1, 2, 3].map(NodeId),
            &(1..).map(NodeId).zip(reports.to_vec()).collect(),
        )?;
        Some((
            stuck.lost.iter().map(|node| node.0).collect(),
            stuck.best.map(|(node, _)| node.0),
        ))
    }

    #[test]
    fn group_is_recovered_only_without_a_majority_and_from_its_latest_whole_replica() {
        let sound = || replica((2, 90), &[&[1, 2, 3]]);
        assert_eq!(judged(&[sound(), sound()]), None);
        assert_eq!(
            judged(&[Remains::default(), Remains::default()]),
            None,
            "it is being created"
        );
        assert_eq!(
            judged(&[Remains {
                leads: true,
                ..sound()
            }]),
            None
        );
        assert_eq!(judged(&[sound()]), Some((vec![2, 3], Some(1))));
        assert_eq!(
            judged(&[
                sound(),
                Remains {
                    is_doubted: true,
                    ..sound()
                }
            ]),
            Some((vec![3], Some(1)))
        );
        let moving = replica((3, 80), &[&[1, 2, 3], &[2, 3, 4]]);
        assert_eq!(judged(&[sound(), moving]), Some((vec![3, 4], Some(2))));
        let damaged = || Remains {
            whole: None,
            needs: Some((2, 90)),
            ..sound()
        };
        assert_eq!(
            judged(&[damaged(), damaged(), sound()]),
            None,
            "they get a snapshot"
        );
        let behind = replica((2, 50), &[&[1, 2, 3]]);
        assert_eq!(
            judged(&[damaged(), behind]),
            Some((vec![3], Some(2))),
            "its snapshot is too old"
        );
        assert_eq!(judged(&[damaged(), damaged(), damaged()]), Some((vec![], None)));
    }
}
