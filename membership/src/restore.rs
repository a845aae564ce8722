//! A cluster that is restored from a backup: it waits, is filled, is quiet, and is resumed.
//!
//! Invariant: the stages follow each other in this order, and a cluster restores only one cut. No shard serves before all are filled.
//! Not here: what a backup keeps of a state (`backup`), filling the shards (`clinch`), what waits in a quiet cluster (`clinch-shard`).

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, ShardId, WallMs};

use crate::command::{Command, Rejected};
use crate::node::{NodeRecord, NodeState};
use crate::regions::in_block;
use crate::state::{ClusterState, ShardPlacement};

/// The shards of a region that is given up need a removed node. Its id is this, plus the number of the region.
const ABSENT_NODE: u64 = 1_000_000_000_000;
const ABSENT_ADDRESS: &str = "absent:1";

/// How far a restore is.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Restore {
    /// Its stage.
    pub stage: RestoreStage,
    /// The id of the cut that is restored. 0 before the restore begins.
    pub cut: u128,
    /// The time of that cut.
    pub at: WallMs,
    /// The cluster id in the restored grants, and in all new ones.
    pub origin: ClusterId,
}

/// The stages of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RestoreStage {
    /// The cluster has no shards.
    Waiting,
    /// These shards lack records.
    Restoring(BTreeSet<ShardId>),
    /// Calls are served. Schedules, one-way sends, workflows, `run` hooks and the ends of restored connections wait.
    Quiet,
    /// The cluster works as any other one, since this time.
    Resumed(WallMs),
}

/// A step of a restore. `saved` is an encoded [`ClusterState::for_backup`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RestoreCommand {
    /// Keeps a new cluster from placing shards.
    Await,
    /// Places the shards of a cut.
    Begin {
        /// The id of the cut.
        cut: u128,
        /// Its time.
        at: WallMs,
        /// Its state.
        saved: Vec<u8>,
    },
    /// A shard has all its records.
    Filled(ShardId),
    /// Makes the cluster quiet. It gets the tokens only now, so that they do not lock out the command that restores it.
    Finish {
        /// The state with the tokens, if the cluster is to get them.
        saved: Option<Vec<u8>>,
    },
    /// Ends the quiet.
    Resume(WallMs),
}

impl ClusterState {
    /// All current and former nodes, without those that a restore has made up for the regions that it lacks.
    pub fn real_nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        let nodes = self.nodes.values();
        nodes.filter(|node| !(node.state.is_gone() && node.address == ABSENT_ADDRESS))
    }

    /// The cluster id that grants must have to count.
    pub fn origin(&self) -> ClusterId {
        self.restore
            .as_ref()
            .map_or(self.cluster, |restore| restore.origin)
    }

    fn restore_stage(&self) -> Option<&RestoreStage> {
        self.restore.as_ref().map(|restore| &restore.stage)
    }

    /// Since when the cluster runs what is due: 0 unless it was restored. `None` before a restored cluster is resumed.
    pub fn resumed(&self) -> Option<WallMs> {
        match self.restore_stage() {
            None => Some(WallMs(0)),
            Some(RestoreStage::Resumed(at)) => Some(*at),
            Some(_) => None,
        }
    }

    /// Whether a shard may serve: no split and no restore still fills it.
    pub fn has_records(&self, shard: ShardId) -> bool {
        self.has_slots(shard) && !matches!(self.restore_stage(), Some(RestoreStage::Restoring(_)))
    }

    /// Why the cluster serves no calls, while it waits for a restore or is filled.
    pub fn restore_progress(&self) -> Option<String> {
        match self.restore_stage()? {
            RestoreStage::Waiting => Some(
                "the cluster waits for a backup (`cluster.await-restore`): run `clinch restore TARGET`"
                    .to_owned(),
            ),
            RestoreStage::Restoring(left) => {
                let all = self.shards_to_back_up(&BTreeSet::new()).len();
                Some(format!(
                    "the cluster is being restored: {} of {all} shards are complete. If `clinch restore` has ended, run it again",
                    all.saturating_sub(left.len())
                ))
            }
            RestoreStage::Quiet | RestoreStage::Resumed(_) => None,
        }
    }

    /// Refuses what would change the shards or the namespaces before the restore has brought them.
    pub(crate) fn check_not_restoring(&self, command: &Command) -> Result<(), Rejected> {
        let must_wait = matches!(
            command,
            Command::PlaceInitial
                | Command::BeginSplit { .. }
                | Command::AddRegion { .. }
                | Command::CreateNamespace { .. }
                | Command::CreateNamespaceIn { .. }
                | Command::Access(crate::AccessCommand::BeginImport(_))
                | Command::SetCopy { .. }
                | Command::TakeOver { .. }
                | Command::Switch(_)
        );
        match self.restore_progress().filter(|_| must_wait) {
            Some(progress) => Err(Rejected::Restore(progress)),
            None => Ok(()),
        }
    }

    pub(crate) fn change_restore(&mut self, command: RestoreCommand) -> Result<(), Rejected> {
        use RestoreStage::{Quiet, Restoring, Resumed, Waiting};
        let stage = match (command, self.restore_stage().cloned()) {
            (RestoreCommand::Await, None) if !self.is_placed() => Waiting,
            (RestoreCommand::Begin { cut, at, saved }, Some(Waiting)) => {
                return self.begin_restore(cut, at, &saved);
            }
            (RestoreCommand::Begin { cut, .. }, Some(Restoring(_))) => return self.check_same_cut(cut),
            (RestoreCommand::Begin { cut, .. }, Some(Quiet)) => {
                let text = match self.check_same_cut(cut) {
                    Ok(()) => {
                        "the cluster is restored from this cut already, and is quiet: `clinch resume` starts what waits"
                    }
                    Err(_) => {
                        "the cluster is restored from another cut already: keep it with `clinch resume`, or start its nodes again with \
                         empty data directories"
                    }
                };
                return Err(Rejected::Restore(text.to_owned()));
            }
            (RestoreCommand::Await | RestoreCommand::Begin { .. }, _) => {
                let text = "the cluster has shards of its own, or has not been told to wait for a backup: start nodes with empty data \
                            directories, the first one with `cluster.await-restore = true`";
                return Err(Rejected::Restore(text.to_owned()));
            }
            (RestoreCommand::Filled(shard), Some(Restoring(mut left))) => {
                left.remove(&shard);
                Restoring(left)
            }
            (RestoreCommand::Finish { saved }, Some(Restoring(left))) if left.is_empty() => {
                if let Some(saved) = saved {
                    let access = decode(&saved)?.access;
                    self.access.is_closed |= access.is_closed;
                    self.access.tokens.extend(access.tokens);
                }
                Quiet
            }
            (RestoreCommand::Resume(now), Some(Quiet)) => Resumed(now),
            (_, Some(Quiet | Resumed(_))) => return Ok(()),
            (_, _) => {
                let progress = self.restore_progress();
                let never =
                    || "the cluster was not restored from a backup, so nothing waits in it".to_owned();
                return Err(Rejected::Restore(progress.unwrap_or_else(never)));
            }
        };
        let origin = self.cluster;
        let first = Restore {
            stage: Waiting,
            cut: 0,
            at: WallMs(0),
            origin,
        };
        self.restore.get_or_insert(first).stage = stage;
        Ok(())
    }

    /// Checks that the cluster restores this cut, or has done so.
    ///
    /// # Errors
    /// When it is another cut, or none.
    pub fn check_same_cut(&self, cut: u128) -> Result<(), Rejected> {
        if self.restore.as_ref().is_some_and(|restore| restore.cut == cut) {
            return Ok(());
        }
        let text = "the cluster has begun to restore another cut: give the same target and `--at` as before, or start its nodes again \
                    with empty data directories";
        Err(Rejected::Restore(text.to_owned()))
    }

    fn begin_restore(&mut self, cut: u128, at: WallMs, saved: &[u8]) -> Result<(), Rejected> {
        let saved = decode(saved)?;
        let (up, expected) = (self.placeable().count(), self.settings.expect_nodes);
        if up < expected as usize {
            return Err(Rejected::TooFewNodes { up, expected });
        }
        let filled: BTreeSet<RegionId> = saved.shards.keys().map(|shard| saved.region_of(*shard)).collect();
        let replicas = self.settings.replicas;
        self.region = saved.region;
        self.settings.shards = saved.settings.shards;
        self.slots.clone_from(&saved.slots);
        self.regions = saved.regions.clone();
        (self.regions.others.values_mut()).for_each(|region| region.settings.replicas = replicas);
        for region in saved.each_region() {
            let placed = match filled.contains(&region.id) {
                true => self.places_in(region.id)?,
                false => vec![self.give_up(region.id)?; region.settings.shards as usize],
            };
            let shards = (0..).map(|number| in_block(region.block, ShardId(number)));
            self.shards.extend(shards.zip(placed));
        }
        self.restore = Some(Restore {
            stage: RestoreStage::Restoring(saved.shards.into_keys().collect()),
            cut,
            at,
            origin: saved.cluster,
        });
        (self.namespaces, self.copies) = (saved.namespaces, saved.copies);
        self.layouts.0.extend(saved.layouts.0);
        self.runners_since = saved.runners_since.or(self.runners_since);
        self.access.revoked_clients.extend(saved.access.revoked_clients);
        self.access.removed = saved.access.removed;
        (self.imports, self.copies_after_import) = (saved.imports, saved.copies_after_import);
        (self.namespace_limits, self.switches) = (saved.namespace_limits, saved.switches);
        self.keeps_shard_count = saved.keeps_shard_count;
        (self.scoped_secret, self.backup_setting, self.backup_failure) = (None, None, None);
        self.release_given_up();
        let checked = self.check_invariants();
        checked
            .map_err(|why| Rejected::Restore(format!("the cluster state of the backup is not valid: {why}")))
    }

    /// The places of all shards of a region, on the nodes that are up.
    fn places_in(&self, region: RegionId) -> Result<Vec<ShardPlacement>, Rejected> {
        let mut part = self.part(region);
        part.settings.expect_nodes = 1;
        if part.placeable().next().is_none() {
            return Err(Rejected::NoNodeIn {
                region,
                name: self.name_of(region),
            });
        }
        part.place_initial()?;
        Ok(part.shards.into_values().collect())
    }

    /// Gives up a region that the backup lacks. Returns the place of its shards.
    fn give_up(&mut self, region: RegionId) -> Result<ShardPlacement, Rejected> {
        if let Some(node) = self.nodes_in(region).next() {
            return Err(Rejected::Restore(format!(
                "node {} has `region = {region}`, and the backup has nothing of that region ({}), so it is given up: start the \
                 cluster without nodes of this number",
                node.id,
                self.name_of(region)
            )));
        }
        let id = NodeId(ABSENT_NODE + u64::from(region.0));
        let absent = NodeRecord {
            id,
            storage_id: id.0.into(),
            incarnation: Incarnation(1),
            address: ABSENT_ADDRESS.to_owned(),
            gateway: None,
            zone: String::new(),
            region,
            code_version: 0,
            capacity: 1,
            state: NodeState::Replaced,
            actor_types: Vec::new(),
            reads: Default::default(),
        };
        self.nodes.entry(id).or_insert(absent);
        Ok(ShardPlacement {
            desired: vec![id],
            actual: vec![id],
            leader: id,
        })
    }
}

fn decode(saved: &[u8]) -> Result<ClusterState, Rejected> {
    let unreadable = |why: String| {
        Rejected::Restore(format!(
            "the cluster state of the backup cannot be read ({why}): start the nodes with the release that has taken it, or a later one"
        ))
    };
    let saved = ClusterState::decode(saved).map_err(|error| unreadable(error.to_string()))?;
    let checked = saved.each_region().try_for_each(|region| region.settings.check());
    checked.map_err(|error| unreadable(error.to_string()))?;
    Ok(saved)
}
