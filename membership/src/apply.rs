//! The transitions of the cluster state.
//!
//! Invariant: a command returns a new state, the same state, or an error, and never a partial change. A new state
//! satisfies [`ClusterState::check_invariants`] and has the next version. The state stays the same if it already has
//! the command's effect. A command runs once, on the node that accepts it. The result is replicated, so that nodes of
//! different releases never compute different states.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::{Incarnation, NodeId, ShardId, WallMs};

use crate::command::{Command, Desired, Fact, Rejected, Secret, Setting};
use crate::disk;
use crate::limits;
use crate::node::{NodeRecord, NodeState};
use crate::placement;
use crate::slots;
use crate::state::{ClusterState, NamespaceRecord, Settings, ShardPlacement};
use crate::{InspectorSecret, Reads};

impl ClusterState {
    /// Returns the state after a command.
    ///
    /// # Errors
    /// The reason for refusing the command. This state stays valid.
    pub fn apply(&self, command: Command) -> Result<Self, Rejected> {
        self.check_not_given_up(&command)?;
        self.check_not_restoring(&command)?;
        crate::Switches(self).check(&command)?;
        let mut next = self.clone();
        match command {
            Command::Join { record } => next.join(record)?,
            Command::SetNodeState {
                node,
                incarnation,
                state,
            } => next.set_node_state(node, incarnation, state)?,
            Command::PlaceInitial => next.place_initial()?,
            Command::SetDesired { base, shards } => next.set_desired(base, shards)?,
            Command::SetActual { shard, voters } => next.set_actual(shard, voters)?,
            Command::SetLeader { shard, leader } => next.set_leader(shard, leader)?,
            Command::CreateNamespace { name, created } => next.create_namespace(name, created)?,
            Command::Record(fact) => fact.record(&mut next),
            Command::Revoke(Secret::Inspector) => next.inspector_secret = None,
            Command::SetSetting { setting } => next.set_setting(setting)?,
            Command::MakeInspectorSecret { secret, created } => {
                next.inspector_secret
                    .get_or_insert(InspectorSecret { secret, created });
            }
            Command::BeginSplit { shard } => next.begin_split(shard)?,
            Command::FinishSplit { shard } => next.finish_split(shard)?,
            Command::ReplaceDisk { node } => next.replace_disk(node)?,
            Command::AddRegion {
                region,
                name,
                first,
                shards,
            } => next.add_region(region, name, first, shards)?,
            Command::CreateNamespaceIn {
                name,
                region,
                created,
            } => next.create_namespace_in(name, region, created)?,
            Command::SetCopy { namespace, region } => next.set_copy(namespace, region)?,
            Command::TakeOver { namespace, from } => next.take_over(namespace, from)?,
            Command::ForgetLost(namespace, from) => next.copies.forget_lost(&namespace, from),
            Command::Access(command) => next.change_access(command)?,
            Command::Restore(command) => next.change_restore(command)?,
            Command::Switch(command) => command.apply(&mut next)?,
        }
        next.check_layout()?;
        next.release_given_up();
        if next != *self {
            next.version += 1;
        }
        Ok(next)
    }

    fn join(&mut self, mut record: NodeRecord) -> Result<(), Rejected> {
        record.check()?;
        let node = record.id;
        if !matches!(record.state, NodeState::Joining | NodeState::Up) {
            return Err(Rejected::BadTransition {
                node,
                from: NodeState::Joining,
                to: record.state,
            });
        }
        let state = match self.nodes.get(&node) {
            Some(known) => {
                let state = restarted_state(known, &record)?;
                self.check_storage(&record)?;
                record.reads = record.reads.after(known.reads);
                state
            }
            None => {
                self.check_new_node(&record)?;
                // One node alone has one replica of each shard, whatever the setting is. With the second node, the setting
                // begins to matter, and one replica would mean that the cluster never survives the loss of a node. The second
                // node may be a gateway, and may join before the shards of a cluster for one node are placed.
                let is_begun = self.is_placed() || self.settings.expect_nodes == 1;
                let begins_alone = is_begun && self.nodes.len() == 1;
                if begins_alone && self.settings.replicas == 1 {
                    self.settings.replicas = Settings::default().replicas;
                }
                record.state
            }
        };
        self.nodes.insert(node, NodeRecord { state, ..record });
        Ok(())
    }

    fn check_new_node(&self, record: &NodeRecord) -> Result<(), Rejected> {
        self.check_storage(record)?;
        let present = self.nodes.values().filter(|node| !node.state.is_gone()).count();
        for (what, count, max) in [
            ("nodes", present, limits::NODES_MAX),
            ("nodes present and past", self.nodes.len(), limits::NODES_EVER_MAX),
        ] {
            if count >= max {
                return Err(Rejected::Full { what, max });
            }
        }
        Ok(())
    }

    fn set_node_state(
        &mut self,
        node: NodeId,
        incarnation: Option<Incarnation>,
        state: NodeState,
    ) -> Result<(), Rejected> {
        let used_by = self.shards_on(node).next();
        let record = self.nodes.get_mut(&node).ok_or(Rejected::UnknownNode { node })?;
        if let Some(given) = incarnation
            && given != record.incarnation
        {
            return Err(Rejected::OldIncarnation {
                node,
                current: record.incarnation,
                given,
            });
        }
        if record.state == state {
            return Ok(());
        }
        if !record.state.may_become(state) {
            return Err(Rejected::BadTransition {
                node,
                from: record.state,
                to: state,
            });
        }
        if let (NodeState::Left, Some(shard)) = (state, used_by) {
            return Err(Rejected::StillInUse { node, shard });
        }
        record.state = state;
        if state.is_gone() {
            // The record is kept permanently, so it only retains the identity of the node.
            record.actor_types.clear();
            (record.gateway, record.reads) = (None, Reads::default());
        }
        Ok(())
    }

    pub(crate) fn place_initial(&mut self) -> Result<(), Rejected> {
        if self.is_placed() {
            return Err(Rejected::AlreadyPlaced {
                what: "the first placement",
            });
        }
        let up = self.placeable().count();
        let expected = self.settings.expect_nodes;
        if up == 0 || (up as u64) < u64::from(expected) {
            return Err(Rejected::TooFewNodes { up, expected });
        }
        let mut input = self.placement_input();
        // A node that is not up yet has no replicas to keep, and must not be relied on.
        input.nodes.retain(|node| node.accepts);
        let placed = placement::place(&input);
        self.slots = slots::initial(self.settings.shards);
        self.shards = placed
            .replicas
            .into_iter()
            .zip(placed.leaders.into_values())
            .map(|((shard, desired), leader)| {
                let at = ShardPlacement {
                    desired,
                    actual: Vec::new(),
                    leader,
                };
                (shard, at)
            })
            .collect();
        Ok(())
    }

    fn set_desired(&mut self, base: u64, shards: BTreeMap<ShardId, Desired>) -> Result<(), Rejected> {
        if base != self.version {
            return Err(Rejected::Stale {
                base,
                current: self.version,
            });
        }
        for (shard, desired) in shards {
            let replicas = self.check_replicas(shard, desired.replicas)?;
            let at = self.shards.get(&shard).ok_or(Rejected::UnknownShard { shard })?;
            for &node in replicas.iter().filter(|node| !at.desired.contains(node)) {
                let state = self.nodes[&node].state;
                if !state.gains_replicas() {
                    return Err(Rejected::CannotGain { node, shard, state });
                }
            }
            check_leader(shard, desired.leader, &replicas)?;
            if let Some(at) = self.shards.get_mut(&shard) {
                at.desired = replicas;
                at.leader = desired.leader;
            }
        }
        Ok(())
    }

    fn set_actual(&mut self, shard: ShardId, voters: Vec<NodeId>) -> Result<(), Rejected> {
        let voters = self.check_replicas(shard, voters)?;
        if let Some(&node) = voters
            .iter()
            .find(|node| self.nodes[node].state == NodeState::Left)
        {
            return Err(Rejected::Gone {
                node,
                state: NodeState::Left,
            });
        }
        let at = self
            .shards
            .get_mut(&shard)
            .ok_or(Rejected::UnknownShard { shard })?;
        at.actual = voters;
        Ok(())
    }

    fn set_leader(&mut self, shard: ShardId, leader: NodeId) -> Result<(), Rejected> {
        let at = self
            .shards
            .get_mut(&shard)
            .ok_or(Rejected::UnknownShard { shard })?;
        check_leader(shard, leader, &at.desired)?;
        at.leader = leader;
        Ok(())
    }

    /// Checks that the nodes are distinct, known and not too many. Returns them in order of id.
    fn check_replicas(&self, shard: ShardId, nodes: Vec<NodeId>) -> Result<Vec<NodeId>, Rejected> {
        // During a move a group has its old and its new replicas.
        let max = 2 * usize::from(limits::REPLICAS_MAX);
        let distinct: BTreeSet<NodeId> = nodes.iter().copied().collect();
        if distinct.is_empty() || distinct.len() != nodes.len() || nodes.len() > max {
            return Err(Rejected::BadReplicas { shard, nodes, max });
        }
        if let Some(&node) = distinct.iter().find(|node| !self.nodes.contains_key(node)) {
            return Err(Rejected::UnknownNode { node });
        }
        distinct
            .iter()
            .try_for_each(|node| self.check_region(shard, *node))?;
        Ok(distinct.into_iter().collect())
    }

    pub(crate) fn create_namespace(&mut self, name: String, created: WallMs) -> Result<(), Rejected> {
        check_name("namespace", &name, clinch_types::limits::NAMESPACE_MAX)?;
        self.check_not_removing(&name)?;
        if self.namespaces.contains_key(&name) {
            return Ok(());
        }
        if self.namespaces.len() >= limits::NAMESPACES_MAX {
            return Err(Rejected::Full {
                what: "namespaces",
                max: limits::NAMESPACES_MAX,
            });
        }
        self.access.removed.remove(&name);
        self.namespaces.insert(name, NamespaceRecord { created });
        Ok(())
    }

    fn set_setting(&mut self, setting: Setting) -> Result<(), Rejected> {
        let mut settings = self.settings;
        match setting {
            Setting::Shards(shards) => settings.shards = shards,
            Setting::Replicas(replicas) => settings.replicas = replicas,
            Setting::ExpectNodes(nodes) => settings.expect_nodes = nodes,
        }
        settings.check()?;
        if self.is_placed() && settings.shards != self.settings.shards {
            return Err(Rejected::AlreadyPlaced {
                what: "the number of shards",
            });
        }
        self.settings = settings;
        for region in self.regions.others.values_mut() {
            region.settings.replicas = settings.replicas;
        }
        Ok(())
    }
}

impl Fact {
    pub(crate) fn record(self, state: &mut ClusterState) {
        match self {
            // The first time counts, if several nodes raise the layout.
            Self::Layout(layout, since) => _ = state.layouts.0.entry(layout).or_insert(since),
            Self::Runners(since) => _ = state.runners_since.get_or_insert(since),
            Self::Backup(cut) => state.last_backup = Some(cut),
            Self::Barred(node) => _ = state.barred.insert(node),
        }
    }
}

/// Checks whether a known node may rejoin with this record. Returns its new state.
fn restarted_state(known: &NodeRecord, record: &NodeRecord) -> Result<NodeState, Rejected> {
    let node = known.id;
    if known.state.is_gone() {
        return Err(Rejected::Gone {
            node,
            state: known.state,
        });
    }
    if known.storage_id != record.storage_id && !disk::may_replace(known, record) {
        return Err(Rejected::WrongStorage { node });
    }
    if known.region != record.region {
        return Err(Rejected::WrongRegion {
            node,
            current: known.region,
            given: record.region,
        });
    }
    if record.incarnation < known.incarnation {
        return Err(Rejected::OldIncarnation {
            node,
            current: known.incarnation,
            given: record.incarnation,
        });
    }
    let same_start = record.incarnation == known.incarnation;
    // A restart does not end a drain. A repeated join does not undo later changes.
    Ok(if same_start || known.state == NodeState::Draining {
        known.state
    } else {
        record.state
    })
}

fn check_leader(shard: ShardId, leader: NodeId, replicas: &[NodeId]) -> Result<(), Rejected> {
    if replicas.contains(&leader) {
        return Ok(());
    }
    Err(Rejected::BadLeader {
        shard,
        leader,
        replicas: replicas.to_vec(),
    })
}

/// Checks a name that is used in URLs and in settings: letters, digits, `-`, `_`, `.`.
pub(crate) fn check_name(what: &'static str, name: &str, max: usize) -> Result<(), Rejected> {
    if name.len() > max {
        return Err(Rejected::TooLong {
            what,
            len: name.len(),
            max,
        });
    }
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    if name.is_empty() || !name.bytes().all(allowed) {
        return Err(Rejected::Malformed {
            what,
            value: name.to_owned(),
        });
    }
    Ok(())
}

/// Shortens an external value for an error message.
pub(crate) fn shortened(value: &str) -> String {
    value.chars().take(64).collect()
}
