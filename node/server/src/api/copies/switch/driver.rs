//! Takes a switch through its stages. The control leader does that, so it goes on without the command, and after any restart.
//!
//! Invariant: a stage ends only after each shard has confirmed it. A new leader repeats the stage from its beginning.
//! Not here: what a shard does (`clinch-shard`), what the end of a stage changes (`clinch-membership`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_membership::{ClusterState, SwitchAction, Switches};
use clinch_raft::kinds;
use clinch_shard::{HomeKey, SwitchStep, SwitchTask};
use clinch_types::{ActorError, RegionId, ShardId, Slot, Switch, SwitchStage, planted};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, timeout_at};

use super::{command, name_of, readiness};
use crate::api::copies::promoted::Promoted;
use crate::api::{NodeBackend, invalid};
use crate::replicas::copies::switch::Stepped;

/// Pause between two attempts.
const AGAIN: Duration = Duration::from_millis(100);
/// How long a stage may fail before the switch is cancelled: one in which calls wait, and one before that.
const PAUSE_MAX: Duration = Duration::from_secs(10);
const PREPARE_MAX: Duration = Duration::from_secs(60);
/// How long the copy may take to get what its source has now. Calls will wait about as long.
const LAG_MAX: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(crate) async fn drive(node: Arc<NodeBackend>) {
    let mut states = node.control.watch();
    loop {
        let state = states.borrow_and_update().clone();
        let Some(stage) = state.and_then(|state| Stage::under_way(&node, &state)) else {
            if states.changed().await.is_err() {
                return;
            }
            continue;
        };
        let has_ended =
            |state: &ClusterState| Switches(state).of(&stage.shards.namespace) != Some(stage.switch);
        let ended = async {
            states
                .wait_for(|state| state.as_deref().is_some_and(has_ended))
                .await
                .is_ok()
        };
        tokio::select! {
            biased;
            is_running = ended => if !is_running { return },
            () = Box::pin(stage.lead()) => {}
        }
    }
}

/// One stage of a switch. No shard is split meanwhile.
struct Stage<'a> {
    node: &'a NodeBackend,
    switch: Switch,
    shards: Promoted,
}

impl<'a> Stage<'a> {
    fn under_way(node: &'a NodeBackend, state: &Arc<ClusterState>) -> Option<Self> {
        let (namespace, switch) = Switches(state).under_way()?;
        let shards = Promoted::between(
            state.clone(),
            namespace,
            switch.from,
            switch.to.unwrap_or(switch.from),
        );
        Some(Self { node, switch, shards })
    }

    /// Works on the stage whenever this node leads.
    async fn lead(&self) {
        let (namespace, stage) = (&self.shards.namespace, name_of(self.switch.stage));
        let patience = match self.switch.stage {
            SwitchStage::Closing | SwitchStage::Sealing => PAUSE_MAX,
            _ => PREPARE_MAX,
        };
        // These stages walk all keys, which may take long without any failure. Their time counts from the first one.
        let walks = matches!(self.switch.stage, SwitchStage::Granting | SwitchStage::Sealing);
        let start = || (!walks).then(Instant::now);
        let mut since = start();
        loop {
            if !self.node.control.group().raft.is_leader() {
                since = start();
            } else if let Err(error) = self.finish().await
                && since.get_or_insert_with(Instant::now).elapsed() >= patience
            {
                // From then on the namespace is in its new home.
                let cancels = self.switch.stage != SwitchStage::Clearing;
                crate::warn!(
                    namespace,
                    stage,
                    cancels,
                    reason = error.message,
                    "a switch between regions cannot go on"
                );
                if !cancels || self.record(SwitchAction::Cancel).await.is_ok() {
                    since = start();
                }
            }
            sleep(AGAIN).await;
        }
    }

    async fn record(&self, action: SwitchAction) -> Result<(), ActorError> {
        self.node
            .record(command(
                self.node,
                &self.shards.namespace,
                self.switch.step,
                action,
            ))
            .await
    }

    async fn finish(&self) -> Result<(), ActorError> {
        let entries = self.confirm().await?;
        match self.switch.stage {
            SwitchStage::Preparing => {
                // A disk may have filled, or a runner left, while slow actions ended.
                let shards = &self.shards;
                readiness::check(self.node, &shards.state, &shards.namespace, shards.home).await?;
                // An actor may have left one shard after another has answered. Now no move begins any more.
                self.await_copy(&self.confirm().await?).await?;
            }
            SwitchStage::Closing => self.await_copy(&entries).await?,
            SwitchStage::Clearing => self.discard().await?,
            SwitchStage::Granting | SwitchStage::Sealing => {
                try_join_all(
                    self.shards
                        .shards_of(self.switch.from)
                        .into_iter()
                        .map(|shard| self.grant_keys_of(shard)),
                )
                .await?;
            }
            SwitchStage::Done | SwitchStage::Cancelled => {}
        }
        self.record(SwitchAction::Advance).await
    }

    async fn ask(&self, shard: ShardId, task: SwitchTask) -> Result<Stepped, ActorError> {
        let step = SwitchStep {
            namespace: self.shards.namespace.clone(),
            switch: self.switch,
            task,
        };
        self.node
            .ask_owner(&self.shards, (shard, kinds::SWITCH), &(shard, step))
            .await
    }

    /// The regions that take part, besides the old home.
    fn others(&self) -> Vec<RegionId> {
        let regions = self.shards.state.living_regions().map(|region| region.id);
        regions
            .filter(|region| *region != self.switch.from && self.switch.to.is_none_or(|to| to == *region))
            .collect()
    }

    /// Returns for each shard an entry that follows all that it has written before this stage.
    async fn confirm(&self) -> Result<BTreeMap<ShardId, u64>, ActorError> {
        let regions = self.others().into_iter().chain([self.switch.from]);
        let shards: Vec<ShardId> = regions.flat_map(|region| self.shards.shards_of(region)).collect();
        let answers = try_join_all(shards.iter().map(|shard| self.ask(*shard, SwitchTask::Confirm))).await?;
        Ok(shards
            .into_iter()
            .zip(answers.into_iter().map(|(entry, _)| entry))
            .collect())
    }

    /// Waits until the copy of each slot has stored these entries.
    async fn await_copy(&self, entries: &BTreeMap<ShardId, u64>) -> Result<(), ActorError> {
        let Promoted {
            namespace,
            from,
            home,
            state,
            ..
        } = &self.shards;
        let pair = |slot| {
            self.shards
                .shard_in(*home, Slot(slot))
                .zip(self.shards.shard_in(*from, Slot(slot)))
        };
        let mut missing: BTreeSet<_> = (0..Slot::COUNT).filter_map(pair).collect();
        let until = Instant::now() + LAG_MAX;
        // Each node is asked on its own, so that one which is down delays nothing.
        let ask = |node, pause| async move {
            sleep(pause).await;
            (node, self.node.ages_of(node).await.unwrap_or_default())
        };
        let mut asked: FuturesUnordered<_> = state
            .nodes_in(*home)
            .map(|node| ask(node.id, Duration::ZERO))
            .collect();
        while let Some(&(_, source)) = missing.first() {
            let Ok(Some((node, ages))) = timeout_at(until, asked.next()).await else {
                return Err(invalid(format!(
                    "the copy of shard {source} is not complete, or more than {LAG_MAX:?} behind"
                )));
            };
            for age in ages {
                let has_entry = entries
                    .get(&age.source)
                    .is_some_and(|entry| age.mark.index >= *entry);
                if has_entry && age.mark.is_whole() && age.mark.namespaces.contains(namespace) {
                    missing.remove(&(age.shard, age.source));
                }
            }
            asked.push(ask(node, AGAIN));
        }
        Ok(())
    }

    /// Deletes the records of the old home, which the new one has all of.
    async fn discard(&self) -> Result<(), ActorError> {
        let Promoted {
            namespace,
            from,
            state,
            ..
        } = &self.shards;
        let (name, mut cursor) = (state.name_of(*from), None::<String>);
        while self
            .node
            .known_state()?
            .copies
            .lost_with(namespace)
            .any(|lost| lost == *from)
        {
            let page = self
                .node
                .discard_some(namespace, &name, cursor.as_deref())
                .await?;
            cursor = page["cursor"].as_str().map(str::to_owned);
        }
        Ok(())
    }

    /// Gives the home a grant for each key of one of its shards.
    ///
    /// The region that could create a key loses that right first. The home stores the grant last, and so knows which keys are left.
    async fn grant_keys_of(&self, shard: ShardId) -> Result<(), ActorError> {
        let (others, mut next) = (self.others(), Some(Vec::new()));
        while let Some(after) = next {
            let (_, mut page) = self.ask(shard, SwitchTask::List(after)).await?;
            // Records that a split has copied to another shard are deleted later.
            page.keys
                .retain(|key| self.shards.shard_in(self.switch.from, key.id.slot()) == Some(shard));
            if others.len() > 1 {
                self.tell(&others, &page.keys, SwitchTask::Revoke).await?;
            }
            if !planted!("unpin-without-grants") {
                self.tell(&others, &page.keys, SwitchTask::Grant).await?;
            }
            self.tell(&[self.switch.from], &page.keys, SwitchTask::Grant)
                .await?;
            next = page.next;
        }
        Ok(())
    }

    async fn tell(
        &self,
        regions: &[RegionId],
        keys: &[HomeKey],
        task: fn(Vec<HomeKey>) -> SwitchTask,
    ) -> Result<(), ActorError> {
        let mut by_shard = BTreeMap::<ShardId, Vec<HomeKey>>::new();
        for key in keys {
            for shard in regions
                .iter()
                .filter_map(|region| self.shards.shard_in(*region, key.id.slot()))
            {
                by_shard.entry(shard).or_default().push(*key);
            }
        }
        try_join_all(
            by_shard
                .into_iter()
                .map(|(shard, keys)| self.ask(shard, task(keys))),
        )
        .await
        .map(drop)
    }
}
