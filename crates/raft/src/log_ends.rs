//! Where the logs of the other replicas end, as their votes report it.
//!
//! A new leader's openraft looks for the last entry that it shares with a follower by halving, with one round trip for each
//! step. The steps before the reported end are answered here, without the follower.
//! Invariant: an answer from here says only that openraft may go on with its search. No entry is committed before the follower
//! itself has acknowledged the first entry of the new leader, and with it all before.

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_storage::raft::{LogId, term_of};
use clinch_types::NodeId;
use parking_lot::Mutex;

/// What the last election of one group has reported to this node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct LogEnds(Arc<Mutex<Election>>);

#[derive(Default)]
struct Election {
    term: u64,
    /// The end of the log of this node.
    own: Option<LogId>,
    /// `None` after the search: what has happened to the follower's log since its vote is not known.
    searches: BTreeMap<NodeId, Option<Search>>,
}

/// The search for the last entry that is shared with one follower.
struct Search {
    /// The follower shares this entry, and all before it.
    end: LogId,
    /// The last step that was answered.
    answered: Option<LogId>,
}

impl LogEnds {
    /// This node asks for votes in a term, with a log that ends at `own`.
    pub(crate) fn ask(&self, term: u64, own: Option<LogId>) {
        let mut election = self.0.lock();
        if election.term != term {
            *election = Election {
                term,
                own,
                searches: BTreeMap::new(),
            };
        }
    }

    /// A replica has answered, and has said where its log ends.
    pub(crate) fn learn(&self, term: u64, from: NodeId, end: Option<LogId>) {
        let mut election = self.0.lock();
        let (Some(own), Some(end)) = (election.own, end) else {
            return;
        };
        // Two logs with an entry of the same term are equal up to it. Entries of an older term may not be the leader's.
        if election.term == term && term_of(&end) == term_of(&own) {
            let search = Search {
                end: end.min(own),
                answered: None,
            };
            election.searches.entry(from).or_insert(Some(search));
        }
    }

    /// Answers a step of the search, which sends the entries after `previous` up to `last`. Returns the entry that is shared. `None`
    /// means that the follower must answer this step.
    pub(crate) fn answer(
        &self,
        term: u64,
        follower: NodeId,
        previous: Option<LogId>,
        last: LogId,
    ) -> Option<LogId> {
        let mut election = self.0.lock();
        if election.term != term {
            return None;
        }
        let is_before_end = Some(last) <= election.own;
        match election.searches.get_mut(&follower) {
            // At its end, the search repeats a step.
            Some(Some(step)) if last <= step.end && previous > step.answered => {
                step.answered = previous;
                return previous;
            }
            Some(search) => *search = None,
            // Its vote may still arrive.
            None if is_before_end => {}
            None => {
                election.searches.insert(follower, None);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use clinch_storage::raft::log_id;

    use super::*;

    const NODE: NodeId = NodeId(2);

    /// A leader of term 7 whose log ends at 900 of term 6, and a follower whose log ends at `end`.
    fn elected(end: Option<LogId>) -> LogEnds {
        let ends = LogEnds::default();
        ends.ask(7, Some(log_id(6, 900)));
        ends.learn(7, NODE, end);
        ends
    }

    /// Whether the step that sends eight entries after `previous` is answered.
    fn steps(ends: &LogEnds, previous: u64) -> bool {
        let (previous, last) = (Some(log_id(6, previous)), log_id(6, previous + 8));
        let answer = ends.answer(7, NODE, previous, last);
        assert!(answer.is_none() || answer == previous);
        answer.is_some()
    }

    #[test]
    fn steps_up_to_the_reported_end_need_no_follower() {
        let ends = elected(Some(log_id(6, 880)));
        assert!(steps(&ends, 500) && steps(&ends, 700) && steps(&ends, 872));
        assert!(!steps(&ends, 873), "it sends an entry that the follower lacks");
        assert!(
            !steps(&ends, 874) && !steps(&ends, 500),
            "the follower answers the rest"
        );
    }

    #[test]
    fn a_step_that_is_repeated_goes_to_the_follower() {
        let ends = elected(Some(log_id(6, 950)));
        assert!(steps(&ends, 500) && steps(&ends, 700) && !steps(&ends, 700));
        ends.learn(7, NODE, Some(log_id(6, 950)));
        assert!(!steps(&ends, 800), "the search has ended");
    }

    #[test]
    fn a_vote_that_arrives_during_the_search_shortens_the_rest() {
        let ends = LogEnds::default();
        ends.ask(7, Some(log_id(6, 900)));
        assert!(!steps(&ends, 500));
        ends.learn(7, NODE, Some(log_id(6, 900)));
        assert!(steps(&ends, 700));
        let ends = elected(None);
        assert!(!steps(&ends, 895));
        ends.learn(7, NODE, Some(log_id(6, 900)));
        assert!(!steps(&ends, 700), "the follower has entries of the new leader");
    }

    #[test]
    fn log_end_answers_only_for_entries_that_both_logs_share() {
        let other_term = elected(Some(log_id(5, 890)));
        let empty = elected(None);
        let longer = elected(Some(log_id(6, 990)));
        assert!(!steps(&other_term, 500) && !steps(&empty, 500) && !steps(&longer, 895));
        let later = elected(Some(log_id(6, 880)));
        assert_eq!(later.answer(8, NODE, Some(log_id(6, 500)), log_id(6, 508)), None);
        later.ask(8, None);
        later.learn(7, NODE, Some(log_id(6, 880)));
        assert_eq!(later.answer(8, NODE, Some(log_id(6, 500)), log_id(6, 508)), None);
    }
}
