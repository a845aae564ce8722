//! What operators do with the copy of a namespace: ask for one, see how old it is, and drop it.
//!
//! Not here: the rules (`clinch-membership`), keeping the copy (`replicas::copies`), promoting it (`lost_region`).

mod answering;
pub(crate) mod diff;
pub(crate) mod discard;
mod lost_region;
mod promoted;
pub(crate) mod switch;

use std::time::Duration;

use bytes::Bytes;
use clinch_gateway::{CopyChange, Promotion};
use clinch_membership::{ClusterState, Command, cannot_lose};
use clinch_raft::kinds;
use clinch_transport::Class;
use clinch_types::{ActorError, NodeId, RegionId, codec};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::model::{CopyPart, CopyPlace, CopyStatus, RegionCopy};
use super::{CHANGE_MAX, NodeBackend, invalid, refused};
use crate::replicas::copies::{CopyAge, complete_until};
use answering::Answering;

/// Timeout of the question how old the copies of a node are.
const ASK_MAX: Duration = Duration::from_secs(5);

impl NodeBackend {
    /// Changes the copy of a namespace. Returns when this node knows it.
    pub(crate) async fn apply_copy_change(&self, name: String, change: CopyChange) -> Result<(), ActorError> {
        let state = self.known_state()?;
        match change {
            CopyChange::To(region) => self.set_copy(name, Some(region_in(&state, &region)?)).await,
            CopyChange::None => {
                self.check_sources(&state, &name).await?;
                self.set_copy(name, None).await
            }
            CopyChange::TakeOver(lost) => self.promote_copy(Promotion::new(name, lost)).await.map(drop),
        }
    }

    /// Sets or drops the copy of a namespace, without asking whether its actors are elsewhere, too.
    pub(crate) async fn set_copy(
        &self,
        namespace: String,
        region: Option<RegionId>,
    ) -> Result<(), ActorError> {
        self.record(Command::SetCopy { namespace, region }).await
    }

    /// Lets the cluster record a change of copies. Returns when this node knows it.
    pub(super) async fn record(&self, command: Command) -> Result<(), ActorError> {
        self.control.change_copy(command.clone()).await.map_err(refused)?;
        // A state that has the change stays the same if the command is applied again.
        let has_change = |state: &ClusterState| state.apply(command.clone()).is_ok_and(|next| next == *state);
        let mut states = self.control.watch();
        let known = states.wait_for(|state| state.as_deref().is_some_and(has_change));
        // The change is recorded, even if this node has not received it.
        let _late = tokio::time::timeout(CHANGE_MAX, known).await;
        Ok(())
    }

    /// The regions that have copies of a namespace, and how old they are.
    pub(crate) async fn copy_seen(&self, name: String) -> Result<Value, ActorError> {
        let state = self.control.state();
        let to = state
            .as_ref()
            .and_then(|state| state.copies.to.get(&name).copied());
        let (Some(state), Some(to)) = (state, to) else {
            return Err(invalid(format!(
                "namespace {name:?} has no copy: `clinch namespaces set {name} --copy REGION` makes one"
            )));
        };
        let homes = state.homes();
        let regions = state.living_regions().map(|region| region.id);
        let pairs: Vec<(RegionId, RegionId)> = regions
            .filter_map(|to| Some((homes.copied_from(&name, to)?, to)))
            .collect();
        let regions: Vec<RegionId> = pairs.iter().map(|(_, to)| *to).collect();
        let ages = self.ages_in(&state, &regions).await;
        // A region that does not answer reports no ages, as one whose first copy is under way.
        let answering = match pairs
            .iter()
            .all(|pair| complete_until(&ages, &state, &name, *pair).is_some())
        {
            true => None,
            false => Some(Answering::ask(&self.control, &state).await),
        };
        let complete = |region: RegionId| {
            let pair = pairs.iter().find(|(_, to)| *to == region)?;
            complete_until(&ages, &state, &name, *pair)
        };
        let place = |region| CopyPlace {
            region: state.name_of(region),
            complete: complete(region),
        };
        let needed = cannot_lose(&state, &self.voters());
        let copies = pairs.iter().map(|(from, to)| RegionCopy {
            place: place(*to),
            source: state.name_of(*from),
            source_has_majority: needed.contains(from),
            problem: answering.as_ref().and_then(|nodes| nodes.problem_of(*to)),
        });
        let parts = ages.iter().filter(|age| age.mark.namespaces.contains(&name));
        let parts = parts.map(|CopyAge { shard, source, mark }| CopyPart {
            shard: *shard,
            source: *source,
            entry: mark.index,
            complete: mark.is_whole().then_some(mark.at),
        });
        Ok(json!(CopyStatus {
            namespace: name.clone(),
            wanted: place(to),
            copies: copies.collect(),
            parts: parts.collect()
        }))
    }

    /// The copies that the nodes of these regions keep. If a node does not answer, others own its shards, or a copy seems incomplete.
    pub(super) async fn ages_in(&self, state: &ClusterState, regions: &[RegionId]) -> Vec<CopyAge> {
        let nodes = regions.iter().flat_map(|region| state.nodes_in(*region));
        let asked: Vec<_> = nodes.map(|node| self.ages_of(node.id)).collect();
        join_all(asked).await.into_iter().flatten().flatten().collect()
    }

    pub(super) async fn ages_of(&self, node: NodeId) -> anyhow::Result<Vec<CopyAge>> {
        let asked = self
            .transport
            .call(node, Class::Control, kinds::COPY_AGES, Bytes::new(), ASK_MAX);
        Ok(codec::decode(&asked.await?)?)
    }
}

/// The region with this name or number, if it has or had shards.
pub(crate) fn region_in(state: &ClusterState, name: &str) -> Result<RegionId, ActorError> {
    let region = state
        .region_named(name)
        .filter(|region| state.has_shards_in(*region));
    region.ok_or_else(|| {
        let names = state.region_names().join(", ");
        invalid(format!(
            "no region {name:?} has shards: the regions of this cluster are {names}"
        ))
    })
}
