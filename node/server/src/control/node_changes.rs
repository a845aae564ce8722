//! Carries out an operator's request to drain, keep or remove a node, or to give up its disk.
//!
//! Invariant: the request is checked against the nodes as they answer now, not only as they are recorded. A refused request changes
//! nothing.
//! Not here: the rules (`clinch_membership`, `shrink` and `disk`).

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_membership::{ClusterState, Command, NodeChange, NodeState};
use clinch_types::NodeId;
use tokio::time::Instant;

use super::roll_call::{REACH_ADVICE, Roll, nodes_that};
use super::{CHANGE_MAX, Control, ControlError};
use crate::health::Health;

/// How often a removal looks whether the node has handed over its vote.
const LOOK: Duration = Duration::from_millis(100);

impl Control {
    /// Changes a node. Returns within [`CHANGE_MAX`].
    pub(crate) async fn change_node(
        &self,
        node: NodeId,
        change: NodeChange,
        health: &Health,
    ) -> Result<(), ControlError> {
        let deadline = Instant::now() + CHANGE_MAX;
        let left = || deadline.saturating_duration_since(Instant::now());
        let known = || {
            let missing = || ControlError::Rejected("this node is not part of a cluster yet".into());
            self.state().ok_or_else(missing)
        };
        let roll = self.roll_call(&*known()?).await;
        if let Some(why) = roll.no_majority(&self.voters()) {
            return Err(ControlError::NotSent(why));
        }
        let state = known()?;
        let commands = decide(
            &state,
            node,
            change,
            &roll.silent,
            &(&self.inner.doubts.nodes() | &health.not_confirming()),
        );
        let commands = commands.map_err(|refusal| {
            // The refusal would take the node for dead, and may advise removing it.
            ControlError::Rejected(match roll.silent.contains(&node) && health.runs(node) {
                true => format!(
                    "node {node} runs, but does not answer node {}: {REACH_ADVICE}",
                    self.inner.node
                ),
                false => refusal,
            })
        })?;
        if commands.is_empty() {
            return Ok(());
        }
        if change == NodeChange::Remove {
            self.vote_is_free(node, roll, left() / 2).await?;
        }
        let mut expected = ClusterState::clone(&state);
        for command in commands {
            self.propose(command.clone(), left()).await?;
            expected = expected.apply(command).unwrap_or(expected);
        }
        // The caller may ask this node for the progress at once. If the change is late here, it is recorded all the same.
        let mut states = self.watch();
        let known = states.wait_for(|now| {
            now.as_ref().is_some_and(|now| {
                now.nodes.get(&node) == expected.nodes.get(&node)
                    || now.version >= expected.version && now.nodes.get(&node) != state.nodes.get(&node)
            })
        });
        let _late = tokio::time::timeout_at(deadline, known).await;
        Ok(())
    }

    /// Waits until the control group has a majority without a node, which ends when it is removed.
    async fn vote_is_free(
        &self,
        node: NodeId,
        mut roll: Roll,
        patience: Duration,
    ) -> Result<(), ControlError> {
        let until = Instant::now() + patience;
        roll.silent.insert(node);
        while roll.no_majority(&self.voters()).is_some() {
            if Instant::now() >= until {
                return Err(ControlError::Rejected(format!(
                    "node {node} cannot be removed yet: the control group has no majority without its vote. Start the nodes that are \
                     down, if there are any, and try again"
                )));
            }
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }
}

/// The commands for a request, or why it is refused. `silent` do not answer, and `doubting` may lack data that they have acknowledged.
fn decide(
    state: &ClusterState,
    node: NodeId,
    change: NodeChange,
    silent: &BTreeSet<NodeId>,
    doubting: &BTreeSet<NodeId>,
) -> Result<Vec<Command>, String> {
    let gives_up = matches!(change, NodeChange::RemoveDead | NodeChange::ReplaceDisk);
    let recorded = state.nodes.get(&node).map(|record| record.state);
    let mut seen = state.clone();
    if let Some(record) = seen.nodes.get_mut(&node).filter(|record| !record.state.is_gone()) {
        // A drain can be ended without its node, and a drained node may be stopped before it is removed.
        let is_needless = record.state == NodeState::Draining
            && !gives_up
            && (change == NodeChange::Keep || state.shards_on(node).next().is_none());
        if silent.contains(&node) && !is_needless {
            record.state = NodeState::Down;
        } else if record.state == NodeState::Down && !silent.contains(&node) {
            return Err(format!(
                "node {node} answers again. Try again when `clinch status` shows it as up, if the command is still needed"
            ));
        }
    }
    let command = seen
        .change_node(node, change)
        .map_err(|refused| refused.to_string())?;
    // What cannot be undone must not rely on other nodes that are only recorded as up.
    let (mut absent, mut incomplete) = (Vec::new(), Vec::new());
    for other in seen
        .nodes
        .values_mut()
        .filter(|other| gives_up && other.id != node && other.state.is_reachable())
    {
        if silent.contains(&other.id) {
            absent.push(other.id);
        } else if other.state == NodeState::Joining || doubting.contains(&other.id) {
            incomplete.push(other.id);
        } else {
            continue;
        }
        other.state = NodeState::Down;
    }
    if let Err(refused) = seen.change_node(node, change) {
        let cause = if absent.is_empty() {
            nodes_that(
                incomplete,
                "does not have all its data yet",
                "do not have all their data yet",
            )
        } else {
            nodes_that(absent, "does not answer", "do not answer")
        };
        return Err(format!("{cause}, so {refused}"));
    }
    let death = match recorded {
        // A drain stands until an operator gives the node up, because the node may only be restarting.
        Some(NodeState::Draining) if gives_up => Some(Command::SetNodeState {
            node,
            incarnation: state.nodes.get(&node).map(|record| record.incarnation),
            state: NodeState::Down,
        }),
        Some(NodeState::Up | NodeState::Joining) if gives_up => {
            return Err(format!(
                "node {node} does not answer this node, but the cluster has heard from it in the last seconds. Make sure that it is \
                 stopped, and try again when `clinch status` shows it as down"
            ));
        }
        _ => None,
    };
    Ok(death.into_iter().chain(command).collect())
}

#[cfg(test)]
mod tests {
    use clinch_membership::{NodeRecord, Settings};
    use clinch_types::{ClusterId, Incarnation, RegionId, WallMs};

    use super::*;

    /// Three nodes in these states, each with a replica of every shard.
    fn cluster(states: [NodeState; 3]) -> ClusterState {
        let mut state =
            ClusterState::new(ClusterId(1), "t", RegionId(0), Settings::default(), WallMs(0)).unwrap();
        for id in 1..=3 {
            let record = NodeRecord {
                id: NodeId(id),
                storage_id: id.into(),
                incarnation: Incarnation(1),
                address: format!("a:{id}"),
                gateway: None,
                zone: String::new(),
                region: RegionId(0),
                code_version: 0,
                capacity: 1,
                state: NodeState::Up,
                actor_types: Vec::new(),
                reads: Default::default(),
            };
            state = state.apply(Command::Join { record }).unwrap();
        }
        state = state.apply(Command::PlaceInitial).unwrap();
        state
            .shards
            .values_mut()
            .for_each(|at| at.actual = at.desired.clone());
        for (record, to) in state.nodes.values_mut().zip(states) {
            record.state = to;
        }
        state
    }

    #[test]
    fn a_node_is_given_up_only_if_it_is_silent_and_the_others_have_its_data() {
        use NodeState::{Down, Draining, Joining, Up};
        for change in [NodeChange::RemoveDead, NodeChange::ReplaceDisk] {
            let ask = |states, silent: &[u64], doubting: &[u64]| {
                let set = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
                decide(&cluster(states), NodeId(3), change, &set(silent), &set(doubting))
            };
            assert_eq!(ask([Up, Up, Down], &[3], &[]).unwrap().len(), 1);
            assert_eq!(ask([Up, Up, Draining], &[3], &[]).unwrap().len(), 2);
            for (refused, says) in [
                (ask([Up, Up, Down], &[], &[]), "node 3 answers again"),
                (ask([Up, Up, Draining], &[], &[]), "node 3 answers"),
                (
                    ask([Up, Up, Up], &[3], &[]),
                    "has heard from it in the last seconds",
                ),
                (
                    ask([Up, Draining, Down], &[2, 3], &[]),
                    "node 2 does not answer, so",
                ),
                (
                    ask([Up, Up, Down], &[3], &[2]),
                    "node 2 does not have all its data yet, so",
                ),
                (ask([Up, Joining, Down], &[3], &[]), "no majority"),
            ] {
                let refused = refused.unwrap_err();
                assert!(refused.contains(says), "{change:?}: {refused}");
            }
        }
    }
}
