//! Proof that the data of this node are older than what it has sent: another node knows something that this node does
//! not.
//!
//! A node sends a vote, an acknowledgement or its incarnation only after writing it to its disk. So if a node knows
//! less after a start than it has sent before, its data are old. A node that restarts on its latest data is never
//! mistaken for such a node, whatever ended it.
//! Not here: the comparison of incarnations (`ask`).

use super::hearing::{At, Ballot, Standing};

/// Whether the report of the replica on node `peer` proves that the replica on this node has forgotten something. `me`
/// is this node; `vote` and `last` are the vote and the last entry of its replica.
pub(crate) fn is_proof(
    me: u64,
    vote: Option<Ballot>,
    last: Option<At>,
    peer: u64,
    theirs: &Standing,
) -> bool {
    let term = vote.map_or(0, |vote| vote.term);
    let Some(ballot) = theirs.vote else { return false };
    // The peer has voted for this node in a later term than this node knows. This node must have requested that vote.
    if ballot.node == me && ballot.term > term {
        return true;
    }
    // The peer leads, and this node has acknowledged an entry to it that this node does not have. A leader of an
    // earlier term proves nothing: its successor may have made this node drop entries.
    let leads = ballot.node == peer && ballot.has_won;
    let acknowledged = theirs.acknowledged.is_some() && (ballot.term, theirs.acknowledged) > (term, last);
    leads && ballot.term >= term && acknowledged
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: u64 = 3;
    const PEER: u64 = 1;

    fn ballot(term: u64, node: u64, has_won: bool) -> Option<Ballot> {
        Some(Ballot { term, node, has_won })
    }

    fn proves(theirs: Option<Ballot>, acknowledged: Option<At>) -> bool {
        let theirs = Standing {
            vote: theirs,
            last: Some((5, 500)),
            acknowledged,
            ..Standing::default()
        };
        // This node has voted in term 5, and its last entry has index 100 and term 4.
        is_proof(ME, ballot(5, PEER, true), Some((4, 100)), PEER, &theirs)
    }

    #[test]
    fn a_vote_for_this_node_that_it_does_not_know_of_is_proof() {
        assert!(proves(ballot(6, ME, false), None));
        assert!(!proves(ballot(5, ME, false), None));
        assert!(
            !proves(ballot(9, 2, true), None),
            "a vote for another node proves nothing"
        );
    }

    #[test]
    fn an_entry_acknowledged_and_not_there_is_proof() {
        assert!(proves(ballot(5, PEER, true), Some((5, 101))));
        assert!(
            proves(ballot(6, PEER, true), Some((4, 90))),
            "this node does not know the leader's term"
        );
        assert!(!proves(ballot(5, PEER, true), Some((4, 100))));
        assert!(!proves(ballot(5, PEER, true), None));
    }

    #[test]
    fn a_leader_of_the_past_proves_nothing() {
        assert!(!proves(ballot(4, PEER, true), Some((4, 300))));
        assert!(!proves(ballot(6, PEER, false), None));
    }
}
