//! Namespaces and regions, for the HTTP API: creating them, and what `GET /cluster` says about regions.
//!
//! Not here: the rules (`clinch-membership`), asking all nodes (`control::regions`).

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_gateway::{Backend as _, NewRegion};
use clinch_membership::{ClusterState, Command, cannot_lose};
use clinch_types::{ActorError, ListRequest, NodeId, RegionId, ShardId, code, group};
use openraft::async_runtime::WatchReceiver;

use super::copies::region_in;
use super::model::{ControlStatus, RegionStatus};
use super::{CHANGE_MAX, NodeBackend, invalid, refused};

/// Timeout of the question whether a shard has actors of a namespace.
const LOOK_MAX: Duration = Duration::from_secs(10);

impl NodeBackend {
    /// Creates a namespace in the first region. `false` when it exists.
    pub(crate) async fn make_namespace(&self, name: String) -> Result<bool, ActorError> {
        if self.namespace_exists(&name) {
            return Ok(false);
        }
        let was_removed = self.was_removed(&name);
        self.change_state(Command::CreateNamespace {
            name: name.clone(),
            created: self.clock.wall(),
        })
        .await?;
        self.known("namespace", &name, |state| state.serves_namespace(&name))
            .await?;
        if was_removed {
            // Owners refuse the name until they know.
            self.spread().await;
        }
        Ok(true)
    }

    fn was_removed(&self, name: &str) -> bool {
        self.control
            .state()
            .is_some_and(|state| state.access.removed.contains_key(name))
    }

    async fn change_state(&self, command: Command) -> Result<(), ActorError> {
        self.control.propose(command, CHANGE_MAX).await.map_err(refused)
    }

    /// Waits until this node has received a change.
    async fn known(
        &self,
        what: &str,
        name: &str,
        is_known: impl Fn(&ClusterState) -> bool,
    ) -> Result<(), ActorError> {
        let mut state = self.control.watch();
        let known = state.wait_for(|state| state.as_deref().is_some_and(&is_known));
        match tokio::time::timeout(CHANGE_MAX, known).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ActorError::new(
                group::GUARD,
                code::REQUEST_TIMEOUT,
                format!("the {what} {name:?} is created, but this node has not received it yet: try again"),
            )),
        }
    }

    /// Adds a region. Returns when this node knows it.
    pub(crate) async fn new_region(&self, region: NewRegion) -> Result<RegionId, ActorError> {
        let NewRegion { name, number, first } = region;
        let added = self.control.add_region(&name, number, first.as_deref()).await;
        let id = added.map_err(refused)?;
        self.known("region", &name, |state| state.regions.others.contains_key(&id))
            .await?;
        Ok(id)
    }

    /// Creates a namespace whose actors live in a region. `false` when it exists there.
    pub(crate) async fn make_namespace_in(&self, name: String, region: String) -> Result<bool, ActorError> {
        let state = self.control.state();
        let state = state.ok_or_else(|| invalid("this node is not part of a cluster yet".into()))?;
        let home = region_in(&state, &region)?;
        if state.is_given_up(home) {
            let names = state.region_names().join(", ");
            return Err(invalid(format!(
                "region {region:?} was given up: the regions of this cluster are {names}"
            )));
        }
        let is_new = !state.namespaces.contains_key(&name);
        let was_removed = self.was_removed(&name);
        if is_new && !was_removed && home != state.directory() {
            self.check_unused(&state, &name).await?;
        }
        let command = Command::CreateNamespaceIn {
            name: name.clone(),
            region: home,
            created: self.clock.wall(),
        };
        self.change_state(command).await?;
        self.known("namespace", &name, |state| state.serves_namespace(&name))
            .await?;
        if was_removed {
            self.spread().await;
        }
        Ok(is_new)
    }

    /// Programs may use a namespace without creating it. Its actors are in the region that decides about keys, and must stay
    /// reachable.
    async fn check_unused(&self, state: &ClusterState, namespace: &str) -> Result<(), ActorError> {
        let first = state
            .shards
            .keys()
            .filter(|shard| state.region_of(**shard) == state.directory());
        for &shard in first.filter(|shard| state.has_slots(**shard)) {
            let request = ListRequest {
                shard,
                namespace: namespace.to_owned(),
                name: None,
                ids: Vec::new(),
                after: None,
                limit: 1,
            };
            let listed = self.router.list(request, LOOK_MAX).await;
            let listed = listed.map_err(|error| {
                let text = format!("it is not known whether namespace {namespace:?} has actors: {error}");
                ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, text)
            })?;
            if !listed.actors.is_empty() {
                let home = state.name_of(state.directory());
                return Err(invalid(format!(
                    "namespace {namespace:?} has actors in region {home} already: create it there, or choose another name"
                )));
            }
        }
        Ok(())
    }

    /// The regions with shards, and those whose nodes are gateways.
    pub(crate) fn regions_seen(&self, state: &ClusterState) -> Vec<RegionStatus> {
        let nodes_in =
            |region: RegionId| -> Vec<NodeId> { state.nodes_in(region).map(|node| node.id).collect() };
        let shards_in = |region: RegionId| -> Vec<ShardId> {
            let shards = state.shards.keys().copied();
            shards.filter(|shard| state.region_of(*shard) == region).collect()
        };
        let with_shards = state.living_regions().map(|region| RegionStatus {
            id: region.id,
            name: state.name_of(region.id),
            nodes: nodes_in(region.id),
            shards: shards_in(region.id),
            given_up: false,
        });
        let gateways = state
            .regions_without_shards()
            .into_iter()
            .map(|(region, nodes)| RegionStatus {
                id: region,
                name: region.to_string(),
                nodes,
                ..RegionStatus::default()
            });
        let given_up = state.each_region().filter(|region| state.is_given_up(region.id));
        let given_up = given_up.map(|region| RegionStatus {
            id: region.id,
            name: state.name_of(region.id),
            given_up: true,
            ..RegionStatus::default()
        });
        with_shards.chain(gateways).chain(given_up).collect()
    }

    /// The voters of the control group.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.control.group().raft.metrics().borrow_watched().clone();
        metrics
            .membership_config
            .membership()
            .voter_ids()
            .map(NodeId)
            .collect()
    }

    /// The voters of the control group, and the regions without which it has no majority.
    pub(crate) fn votes_seen(&self, state: &ClusterState) -> ControlStatus {
        let voters = self.voters();
        let needed: Vec<String> = if state.has_regions() {
            let needed = cannot_lose(state, &voters).into_iter();
            needed.map(|region| state.name_of(region)).collect()
        } else {
            Vec::new()
        };
        ControlStatus {
            voters: voters.into_iter().collect(),
            cannot_lose: needed,
        }
    }
}
