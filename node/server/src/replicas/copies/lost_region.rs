//! The owner of a shard answers what a lost region has, and what the copy had when it took over. It also deletes what the lost region has.
//!
//! Not here: reading and deleting the records (`clinch-shard`), asking all shards (`crate::api::copies::diff`, `crate::api::copies::discard`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bincode::{Decode, Encode};
use clinch_raft::{Group, respond};
use clinch_shard::{DiscardStep, LostActors, LostQuery, SlotSet, given_slots};
use clinch_transport::{Inbound, Refusal, RefusalCode};
use clinch_types::{ShardId, codec};
use openraft::ReadPolicy;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::source::Source;
use crate::driver::{ShardHandle, ShardMsg};
use crate::rpc::Dispatcher;

/// Time after which an answer tells how far a deletion is.
const REPORT: Duration = Duration::from_secs(1);
/// Pause after a step that the shard had no room for.
const AGAIN: Duration = Duration::from_millis(20);

/// The answer for the command, or the reason of a refusal, which the operator sees.
pub(crate) type Reply<T> = Result<T, String>;

/// The request to show actors.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Show {
    pub(crate) shard: ShardId,
    pub(crate) query: LostQuery,
}

/// The request to delete records.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Delete {
    pub(crate) shard: ShardId,
    /// The slots that the shard should have.
    pub(crate) slots: SlotSet,
    pub(crate) step: DiscardStep,
}

impl Source {
    /// The answer to a request to show actors of a shard.
    pub(super) async fn show(&self, request: &[u8]) -> anyhow::Result<Vec<u8>> {
        let Show { shard, query } = codec::decode(request)?;
        let group = self.owned(shard).await?;
        let reply: Reply<LostActors> = query.read(&group.reader)?;
        Ok(codec::encode(&reply)?)
    }

    /// Deletes records of a shard for about [`REPORT`].
    pub(super) async fn discard(self, dispatcher: Arc<Dispatcher>, inbound: Inbound) {
        let deleted = async {
            let Delete { shard, slots, step } = codec::decode(&inbound.body)?;
            let group = self.owned(shard).await?;
            let handle = dispatcher.shard(shard).context("no replica here")?;
            let reply = delete(&handle, step).await?;
            // The new shard of a split may have got records that were not deleted yet.
            let is_whole = given_slots(&group.reader)?.common(&slots).is_empty();
            anyhow::Ok::<Reply<DiscardStep>>(match is_whole {
                true => reply,
                false => Err(format!("shard {shard} is being split, try again")),
            })
        };
        match deleted.await {
            Ok(reply) => respond(inbound, &reply),
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Stopping, format!("{error:#}"))),
        }
    }

    /// The group of a shard that this node owns. Everything that was acknowledged before is applied.
    pub(super) async fn owned(&self, shard: ShardId) -> anyhow::Result<Group> {
        let group = self.groups.lock().get(&shard).cloned();
        let group = group.context("this node has no replica of the shard")?;
        ensure!(group.raft.is_leader(), "this node does not own the shard");
        group.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
        Ok(group)
    }
}

async fn delete(shard: &ShardHandle, mut step: DiscardStep) -> anyhow::Result<Reply<DiscardStep>> {
    let begun = Instant::now();
    while !step.is_done && begun.elapsed() < REPORT {
        let (done, deleted) = oneshot::channel();
        let message = ShardMsg::Discard {
            step: Box::new(step.clone()),
            done,
        };
        shard.send(message).await?;
        match deleted.await {
            Ok(Ok(next)) => match next.downcast() {
                Ok(next) => step = *next,
                Err(_) => bail!("the shard has answered something else"),
            },
            Ok(Err(error)) => return Ok(Err(error.to_string())),
            // Another owner, or no room now.
            Err(_) => tokio::time::sleep(AGAIN).await,
        }
    }
    Ok(Ok(step))
}
