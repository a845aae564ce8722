//! Removes namespaces: begins a removal, says how far it is, and has the shards delete their records.
//!
//! The control leader drives each removal, so it goes on without the command, and after any restart.
//! Invariant: the cluster forgets a namespace only after the owners of all slots in all regions have said that nothing is left.
//! Not here: the rules (`clinch-membership`), refusing calls and deleting records (`clinch-shard`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_gateway::ListQuery;
use clinch_membership::{AccessCommand, ClusterState, Command};
use clinch_raft::kinds;
use clinch_shard::{Discard, DiscardStep, SlotSet};
use clinch_transport::Class;
use clinch_types::limits::LIST_MAX;
use clinch_types::{ActorError, ShardId, WallMs, code, codec, group, hosted};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::api::model::{NamespaceContents, NamespaceState, NamespaceStatus};
use crate::api::{CHANGE_MAX, NodeBackend};
use crate::replicas::copies::lost_region::{Delete, Reply};

/// The walks over a shard, in their order.
const PARTS: [Discard; 4] = [
    Discard::Arrivals,
    Discard::Answers,
    Discard::Actors,
    Discard::Mark,
];
/// Shards that delete at the same time.
const SHARDS_AT_ONCE: usize = 4;
/// Timeout of one request to an owner, which answers after about a second.
const ASK_MAX: Duration = Duration::from_secs(5);
/// Pause before the shards that did not finish are asked again.
const AGAIN: Duration = Duration::from_millis(250);
/// Time between two warnings about a removal that waits.
const WARN_EVERY: Duration = Duration::from_secs(30);
/// How long a request waits for the end of its removal, and how long it counts actors.
const ANSWER_MAX: Duration = Duration::from_secs(3);

impl NodeBackend {
    /// Says what a namespace has, or how far its removal is.
    pub(super) async fn show_namespace(&self, name: String) -> Result<Value, ActorError> {
        let state = self.recent_state()?;
        let answer = |state| {
            Ok(json!(NamespaceStatus {
                name: name.clone(),
                state
            }))
        };
        match state.access.removed.get(&name) {
            Some(removal) if removal.is_done => return answer(NamespaceState::Removed),
            Some(_) => {
                return answer(NamespaceState::Removing {
                    waits_for: self.ownerless(&state),
                });
            }
            None => check_exists(&state, &name)?,
        }
        let (mut actors, mut cursor) = (BTreeMap::<String, u64>::new(), None);
        let counting = async {
            loop {
                let query = ListQuery {
                    namespace: name.clone(),
                    cursor: cursor.take(),
                    limit: LIST_MAX,
                    ..ListQuery::default()
                };
                let page = self.list_all(query).await.ok()?;
                for actor in page
                    .actors
                    .iter()
                    .filter(|actor| !hosted::is_built_in(&actor.info.name))
                {
                    *actors
                        .entry(hosted::shown_name(&actor.info.name).to_owned())
                        .or_default() += 1;
                }
                cursor = page.cursor;
                if cursor.is_none() {
                    return Some(());
                }
            }
        };
        let is_complete = matches!(tokio::time::timeout(ANSWER_MAX, counting).await, Ok(Some(())));
        let tokens = state
            .access
            .tokens
            .values()
            .filter(|token| token.namespace.as_ref() == Some(&name));
        answer(NamespaceState::Active(NamespaceContents {
            region: state.pinned_to(&name).map(|home| state.name_of(home)),
            actors,
            counted_all: is_complete,
            tokens: tokens.count(),
            cannot_remove: state.why_it_stays(&name),
        }))
    }

    /// Begins a removal, and waits a little for its end.
    pub(super) async fn remove_namespace(&self, name: String) -> Result<Value, ActorError> {
        let state = self.recent_state()?;
        if !state.access.removed.contains_key(&name) {
            check_exists(&state, &name)?;
            let begin = Command::Access(AccessCommand::BeginRemoval(name.clone(), self.clock.wall()));
            self.enforce(begin, |state| state.access.removed.contains_key(&name))
                .await?;
        }
        let mut states = self.control.watch();
        let has_ended = |state: &ClusterState| state.removing().all(|(other, _)| *other != name);
        let ended = states.wait_for(|state| state.as_deref().is_some_and(has_ended));
        if tokio::time::timeout(ANSWER_MAX, ended).await.is_ok() {
            // Any gateway may get the request to create the name again.
            self.spread().await;
        }
        self.show_namespace(name).await
    }

    /// Drives the removals while this node leads the control group. Runs until the node stops.
    pub(crate) async fn remove_namespaces(&self) {
        let mut states = self.control.watch();
        // The shards without records, for each removal.
        let mut emptied = BTreeMap::<(String, WallMs), BTreeSet<ShardId>>::new();
        let mut warned = Instant::now();
        loop {
            let state = states.borrow_and_update().clone();
            let Some(state) = state.filter(|state| state.is_removing_namespace()) else {
                emptied.clear();
                if states.changed().await.is_err() {
                    return;
                }
                warned = Instant::now();
                continue;
            };
            emptied.retain(|(name, since), _| state.removing().any(|removal| removal == (name, *since)));
            for (name, since) in state.removing() {
                if self.control.group().raft.is_leader()
                    && let Err(problem) = self
                        .drive(
                            &state,
                            name,
                            since,
                            emptied.entry((name.clone(), since)).or_default(),
                        )
                        .await
                    && warned.elapsed() >= WARN_EVERY
                {
                    warned = Instant::now();
                    crate::warn!(namespace = name, problem, "the removal of a namespace waits");
                }
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Asks all shards that may have records, and ends the removal if none is left.
    async fn drive(
        &self,
        state: &ClusterState,
        name: &str,
        since: WallMs,
        emptied: &mut BTreeSet<ShardId>,
    ) -> Result<(), String> {
        if !state.is_placed() && state.restore.is_some() {
            return Err("the shards are not restored yet".to_owned());
        }
        let (routes, homes) = (state.route_map(&BTreeMap::new()), state.homes());
        let is_left = |shard: &ShardId| !emptied.contains(shard) && !state.is_shard_given_up(*shard);
        let shards: Vec<ShardId> = routes.shards.keys().copied().filter(is_left).collect();
        let walks = shards.into_iter().map(|shard| {
            let slots: SlotSet = homes.slots_of_shard(&routes, shard).collect();
            async move { (shard, self.empty(shard, slots, name, since).await) }
        });
        let (mut walks, mut problem) = (stream::iter(walks).buffer_unordered(SHARDS_AT_ONCE), None);
        while let Some((shard, walked)) = walks.next().await {
            match walked {
                Ok(()) => drop(emptied.insert(shard)),
                Err(reason) => problem = Some(format!("shard {shard}: {reason}")),
            }
        }
        problem.map_or(Ok(()), Err)?;
        let end = Command::Access(AccessCommand::EndRemoval(name.to_owned(), since));
        self.control
            .propose(end, CHANGE_MAX)
            .await
            .map_err(|error| error.to_string())?;
        crate::info!(namespace = name, "a namespace is removed");
        Ok(())
    }

    /// Deletes the records of a namespace in one shard. It fails if a split takes some of these slots meanwhile.
    async fn empty(&self, shard: ShardId, slots: SlotSet, name: &str, since: WallMs) -> Result<(), String> {
        for part in PARTS {
            let mut step = DiscardStep {
                namespace: name.to_owned(),
                part,
                after: Vec::new(),
                is_done: false,
            };
            while !step.is_done {
                let is_wanted =
                    |state: &ClusterState| state.removing().any(|(other, at)| other == name && at == since);
                if !self.control.state().as_deref().is_some_and(is_wanted) {
                    return Err("another node has ended the removal".to_owned());
                }
                step = self
                    .delete(&Delete {
                        shard,
                        slots: slots.clone(),
                        step,
                    })
                    .await?;
            }
        }
        Ok(())
    }

    /// Sends one step to the replicas of its shard, until the owner answers.
    async fn delete(&self, request: &Delete) -> Reply<DiscardStep> {
        let body: bytes::Bytes = codec::encode(request).map_err(|error| error.to_string())?.into();
        let (routes, known) = (self.router.routes(), self.router.owner(request.shard));
        let replicas = routes
            .shards
            .get(&request.shard)
            .map_or(&[][..], |route| &route.replicas);
        let mut problem = "it has no replicas".to_owned();
        for node in known
            .into_iter()
            .chain(replicas.iter().copied().filter(|node| Some(*node) != known))
        {
            match self
                .transport
                .call(node, Class::Control, kinds::DISCARD, body.clone(), ASK_MAX)
                .await
            {
                Ok(answer) => return codec::decode(&answer).map_err(|error| error.to_string())?,
                Err(error) => problem = error.to_string(),
            }
        }
        Err(problem)
    }
}

pub(crate) fn check_exists(state: &ClusterState, name: &str) -> Result<(), ActorError> {
    if state.namespaces.contains_key(name) {
        return Ok(());
    }
    let name: String = name.chars().take(64).collect();
    let text = format!("there is no namespace {name:?}: `clinch namespaces ls` lists them");
    Err(ActorError::new(group::NAMESPACE, code::NOT_FOUND, text))
}
