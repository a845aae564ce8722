//! What the notes about crashes mean for later turns.
//!
//! Invariant: a turn that has ended one node runs again only while the shard can lose another node. A turn that has ended two
//! nodes is refused for a while. All other turns of its actor run as usual. When a noted turn ends without a crash, its notes
//! are deleted.
//! Not here: writing the notes (`notes`).

use std::io;
use std::time::Duration;

use clinch_actor::{Error, Turn};
use clinch_types::{ActorId, Epoch, NodeId, WallMs, code, codec, group};
use rustc_hash::FxHashMap;

use crate::crashes::notes::{CrashRecord, name_of, text_of};
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::{Context, Replicas};

/// How long a turn that has ended two nodes is refused. Doubles with each further crash.
const REFUSED_MIN: Duration = Duration::from_secs(60);
/// Longest such time.
const REFUSED_MAX: Duration = Duration::from_secs(3600);
/// After this time, a crash is ignored.
const FORGOTTEN: Duration = Duration::from_secs(3 * 3600);
/// How long a call waits for a replica to come back before it is refused.
const REPLICA_WAIT: Duration = Duration::from_secs(5);

/// What to do with a turn that has ended nodes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Run,
    /// It may run when more replicas are up.
    Wait(String),
    Refuse(String),
}

impl Verdict {
    /// The error for a turn that may not run here.
    pub(crate) fn refusal(self) -> Option<Error> {
        match self {
            Self::Run => None,
            Self::Wait(reason) | Self::Refuse(reason) => {
                Some(Error::new(group::ACTOR, code::CRASHED_PROCESS, reason))
            }
        }
    }
}

/// The crashes of a shard's turns, by the identity of the turn.
#[derive(Debug, Default)]
pub(crate) struct CrashedTurns(FxHashMap<u128, Vec<(Epoch, CrashRecord)>>);

impl CrashedTurns {
    /// Loads the notes about crashes of earlier owners.
    pub(crate) fn load(&mut self, commit: &mut Commit, context: &Context) -> io::Result<()> {
        let now = context.clock.wall();
        let mut is_any_old = false;
        for (key, value) in commit.scan_all(RecordKind::Crash)? {
            let place = keys::parse_crash(&key);
            let (name, epoch) = place.ok_or_else(|| io::Error::other("malformed key of a crash"))?;
            let record: CrashRecord = codec::decode(&value).map_err(io::Error::other)?;
            if record.at.after(FORGOTTEN) < now {
                commit.delete(key.to_vec());
                is_any_old = true;
                continue;
            }
            tracing::warn!(
                shard = %context.id, node = %record.node, turn = record.what,
                "the process of a node ended during this turn"
            );
            self.0.entry(name).or_default().push((epoch, record));
        }
        if is_any_old {
            commit.end(ActorId::default());
        }
        Ok(())
    }

    /// Whether a turn may run here.
    pub(crate) fn judge(&self, turn: &Turn, context: &Context) -> Verdict {
        match self.suspect(turn) {
            Some(name) => self.verdict(name, context.clock.wall(), &(context.replicas)()),
            None => Verdict::Run,
        }
    }

    /// Deletes the notes about a turn that has ended without a crash.
    pub(crate) fn survived(&mut self, commit: &mut Commit, turn: &Turn) {
        let Some(name) = self.suspect(turn) else { return };
        let Some(crashes) = self.0.remove(&name) else {
            return;
        };
        for (epoch, _) in crashes {
            commit.delete(keys::crash(name, epoch));
        }
        commit.end(ActorId::default());
    }

    /// The identity of a turn, if one like it has crashed. Hashing the arguments of all other turns would cost too much.
    pub(crate) fn suspect(&self, turn: &Turn) -> Option<u128> {
        if self.0.is_empty() {
            return None;
        }
        let text = text_of(turn);
        let mut crashes = self.0.values().flatten();
        crashes
            .any(|(_, crash)| crash.what == text)
            .then(|| name_of(turn))
    }

    fn verdict(&self, name: u128, now: WallMs, replicas: &Replicas) -> Verdict {
        let Some(crashes) = self.0.get(&name) else {
            return Verdict::Run;
        };
        let Some((_, last)) = crashes.iter().max_by_key(|(_, crash)| crash.at) else {
            return Verdict::Run;
        };
        let nodes: Vec<String> = crashes.iter().map(|(_, crash)| crash.node.to_string()).collect();
        let since = Duration::from_millis(now.0.saturating_sub(last.at.0));
        let ended = format!(
            "{} ended the process of node {}",
            last.what,
            nodes.join(", then of node ")
        );
        match crashes.len() {
            1 if !last.is_certain => Verdict::Run,
            1 => {
                // A connection to the crashed node that is older than the crash is not detected as broken yet.
                let is_up = |(node, age): &&(NodeId, Duration)| *node != last.node || *age < since;
                let (up, all) = (replicas.up.iter().filter(is_up).count(), replicas.all);
                // A majority remains if one more node ends.
                if up > all / 2 + 1 {
                    return Verdict::Run;
                }
                let reason = format!(
                    "{ended}; it runs again when the shard can lose another node, and {up} of its {all} replicas are up"
                );
                if since < REPLICA_WAIT {
                    Verdict::Wait(reason)
                } else {
                    Verdict::Refuse(reason)
                }
            }
            count => {
                let doubled = u32::try_from(count - 2).unwrap_or(u32::MAX).min(16);
                let refused = REFUSED_MIN.saturating_mul(1 << doubled).min(REFUSED_MAX);
                match refused.checked_sub(since) {
                    Some(left) if !left.is_zero() => {
                        let left = left.as_secs() + 1;
                        Verdict::Refuse(format!("{ended}; it is refused for another {left} s"))
                    }
                    _ => Verdict::Run,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(nodes: &[u64], all: usize) -> Replicas {
        // Connected for two seconds.
        let up = nodes.iter().map(|node| (NodeId(*node), Duration::from_secs(2)));
        let up = up.collect();
        Replicas { up, all }
    }

    fn crashes(times: &[u64]) -> CrashedTurns {
        let crash = |(node, at): (usize, &u64)| {
            let record = CrashRecord {
                at: WallMs(*at),
                node: NodeId(node as u64 + 1),
                is_certain: true,
                what: "`boom` of actor bomb/a".into(),
            };
            (Epoch(node as u64), record)
        };
        let crashes = times.iter().enumerate().map(crash).collect();
        CrashedTurns(FxHashMap::from_iter([(7, crashes)]))
    }

    #[test]
    fn turn_that_ended_one_node_runs_again_only_if_the_shard_can_lose_another() {
        let turns = crashes(&[1000]);
        let verdict = |at, nodes: &[u64]| turns.verdict(7, WallMs(at), &up(nodes, 3));
        assert_eq!(verdict(4000, &[1, 2, 3]), Verdict::Run);
        assert!(
            matches!(verdict(1100, &[1, 2, 3]), Verdict::Wait(_)),
            "node 1 crashed 100 ms ago"
        );
        assert!(
            matches!(verdict(4000, &[2, 3]), Verdict::Wait(reason) if reason.contains("node 1") && reason.contains("2 of its 3"))
        );
        assert!(matches!(verdict(7000, &[2, 3]), Verdict::Refuse(_)));
        assert!(matches!(
            turns.verdict(7, WallMs(7000), &up(&[1], 1)),
            Verdict::Refuse(_)
        ));
        assert_eq!(
            turns.verdict(8, WallMs(1100), &up(&[2, 3], 3)),
            Verdict::Run,
            "another turn"
        );
    }

    #[test]
    fn turn_that_ended_two_nodes_is_refused_for_a_while_and_longer_each_time() {
        let refused = |turns: &CrashedTurns, at| match turns.verdict(7, WallMs(at), &up(&[1, 2, 3], 3)) {
            Verdict::Refuse(reason) => Some(reason),
            _ => None,
        };
        let two = crashes(&[1000, 3000]);
        let reason = refused(&two, 3000).expect("a refusal");
        assert_eq!(
            reason,
            "`boom` of actor bomb/a ended the process of node 1, then of node 2; it is refused for another 61 s"
        );
        assert!(refused(&two, 62_000).is_some() && refused(&two, 63_000).is_none());
        let three = crashes(&[1000, 3000, 5000]);
        assert!(refused(&three, 124_000).is_some() && refused(&three, 125_000).is_none());
    }
}
