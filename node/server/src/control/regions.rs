//! Gives a region shards of its own, and a namespace a copy.
//!
//! Invariant: the cluster state gets a second region only when each node has its `RegionsMark`, so that no key gets two actors. A new node
//! gets the mark before it may join.
//! Not here: where the shards go (`membership`), where an actor lives (`crate::rpc::regions`).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::{ClusterState, Command, NodeRecord};
use clinch_raft::kinds;
use clinch_transport::{Class, TransportError};
use clinch_types::{NodeId, RegionId};

use super::{ATTEMPT, CHANGE_MAX, Control, ControlError};

/// The name of the first region, unless the operator gives one.
const FIRST: &str = "first";
/// Pause between two attempts of a node to add its region.
const AGAIN: Duration = Duration::from_millis(250);

impl Control {
    /// The nodes that do not answer now, and why the others have no majority of the votes, if they have none.
    pub(crate) async fn silent_nodes(&self, state: &ClusterState) -> (BTreeSet<NodeId>, Option<String>) {
        let roll = self.roll_call(state).await;
        let no_majority = roll.no_majority(&self.voters());
        (roll.silent, no_majority)
    }

    /// The region of this node, if the cluster state has it.
    pub(crate) fn region(&self) -> Option<RegionId> {
        Some(self.state()?.nodes.get(&self.inner.node)?.region)
    }

    /// Adds a region with shards on the nodes that are in it. `number` may be left out if only one region has nodes without
    /// shards. Returns its number when the cluster has recorded it.
    pub(crate) async fn add_region(
        &self,
        name: &str,
        number: Option<RegionId>,
        first: Option<&str>,
    ) -> Result<RegionId, ControlError> {
        let rejected = ControlError::Rejected;
        let state = self.state();
        let state = state.ok_or_else(|| rejected("this node is not part of a cluster yet".into()))?;
        if state.living_regions().any(|region| region.name == Some(name)) {
            return Err(rejected(format!(
                "there is a region {name:?} already: `clinch regions ls` shows it"
            )));
        }
        let region = match number {
            Some(number) => number,
            None => only_candidate(&state, name).map_err(rejected)?,
        };
        let nodes = state.nodes.values().filter(|node| !node.state.is_gone());
        let there = nodes.clone().filter(|node| node.region == region).count();
        let command = Command::AddRegion {
            region,
            name: name.to_owned(),
            first: first.unwrap_or(FIRST).to_owned(),
            // As in a new cluster: one for each node, and at least two.
            shards: u32::try_from(there).unwrap_or(u32::MAX).max(2),
        };
        // The answer of the cluster state comes first, because it may name a better reason.
        state
            .apply(command.clone())
            .map_err(|e| rejected(e.to_string()))?;
        let what = format!("region {name:?} cannot be added");
        self.ask_all(&state, (kinds::CAN_REGIONS, Bytes::new()), &what)
            .await?;
        let marked = self.inner.storage.mark_regions();
        marked.map_err(|error| ControlError::Unavailable(format!("the disk of this node fails: {error}")))?;
        self.propose(command, CHANGE_MAX).await?;
        Ok(region)
    }

    /// Adds the region of this node when so many of its nodes are up. `names` are those of the setting `cluster.regions`.
    pub(crate) async fn add_own_region(self, region: RegionId, names: Vec<String>, nodes: u32) {
        let Some(name) = names.get(usize::from(region.0)) else {
            return;
        };
        let is_due = |state: &ClusterState| {
            let up = state.part(region).placeable().count();
            state.is_placed() && state.restore_progress().is_none() && up >= nodes as usize
        };
        let is_added = || self.state().is_some_and(|state| state.has_shards_in(region));
        let mut said = None;
        while !is_added() {
            if self.state().is_some_and(|state| is_due(&state))
                && let Err(error) = self.add_region(name, Some(region), Some(&names[0])).await
                && said.replace(error.to_string()) != said
            {
                crate::warn!(region = name, %error, "the region of this node cannot get its shards yet");
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Changes the copy of a namespace by this command. Returns when the cluster has recorded it.
    pub(crate) async fn change_copy(&self, command: Command) -> Result<(), ControlError> {
        if let Command::SetCopy {
            namespace,
            region: Some(_),
        } = &command
        {
            let rejected = ControlError::Rejected;
            let state = self.state();
            let state = state.ok_or_else(|| rejected("this node is not part of a cluster yet".into()))?;
            state
                .apply(command.clone())
                .map_err(|e| rejected(e.to_string()))?;
            let what = format!("namespace {namespace:?} cannot be copied");
            self.ask_all(&state, (kinds::STATUS, Bytes::new()), &what).await?;
        }
        self.propose(command, CHANGE_MAX).await
    }

    /// Sends a request to all other members.
    pub(super) async fn ask_all(
        &self,
        state: &ClusterState,
        question: (u8, Bytes),
        what: &str,
    ) -> Result<(), ControlError> {
        for node in state.members().filter(|node| node.id != self.inner.node) {
            if let Err(problem) = self.ask(node, question.clone()).await {
                return Err(ControlError::Rejected(format!(
                    "{what}: node {} does not answer, or runs an earlier release ({problem}). Start it with this release, or remove it",
                    node.id
                )));
            }
        }
        Ok(())
    }

    /// Gives a new node its mark, once the cluster may have several regions.
    pub(super) async fn check_newcomer(
        &self,
        state: &ClusterState,
        record: &NodeRecord,
    ) -> Result<(), ControlError> {
        if !self.inner.storage.regions_mark().is_set() || state.nodes.contains_key(&record.id) {
            return Ok(());
        }
        let asked = self.ask(record, (kinds::CAN_REGIONS, Bytes::new())).await;
        asked.map_err(|error| {
            let NodeRecord { id, address, .. } = record;
            ControlError::Unavailable(format!("node {id} cannot be reached at {address}: {error}"))
        })
    }

    async fn ask(&self, node: &NodeRecord, (kind, body): (u8, Bytes)) -> Result<(), TransportError> {
        let transport = &self.inner.transport;
        let asked = transport.call_addr(&node.address, Class::Control, kind, body, ATTEMPT);
        asked.await.map(drop)
    }
}

/// The only region with nodes and without shards.
fn only_candidate(state: &ClusterState, name: &str) -> Result<RegionId, String> {
    let found: Vec<RegionId> = state.regions_without_shards().into_keys().collect();
    match found[..] {
        [region] => Ok(region),
        [] => {
            let free = (0..).find(|number| !state.has_shards_in(RegionId(*number)));
            Err(format!(
                "region {name:?} has no nodes: start nodes with the setting `region = {}`, and then add the region",
                free.unwrap_or_default()
            ))
        }
        _ => {
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            Err(format!(
                "the regions {} have nodes and no shards: give the number of region {name:?} with --number",
                found.join(", ")
            ))
        }
    }
}
