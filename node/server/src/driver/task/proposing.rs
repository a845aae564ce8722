//! Proposes the batches of an owner to the Raft group, and handles the results.
//!
//! Invariant: one batch is in flight at a time, and it carries the term of the ownership.
//! Not here: what a batch contains, and what leaves after its commit (`clinch-shard`).

use clinch_storage::TypeConfig;
use clinch_types::{fp, planted, step_aside};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::OneshotReceiverOf;
use tokio::time::Instant;

use super::{Role, ShardTask};
use crate::telemetry::metric_names::SHARD_BATCH_TURNS;

pub(super) type Receipt = OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>;

impl ShardTask {
    /// Handles the result of the batch in flight.
    pub(super) fn receipt(&mut self, receipt: Result<ClientWriteResult<TypeConfig>, ()>) {
        match receipt {
            Ok(Ok(_)) => {
                fp!("shard.committed");
                if self.has_given() {
                    return;
                }
                if let Role::Owner { owner, .. } = &mut self.role {
                    let released = owner.committed();
                    self.batch_delay
                        .committed(Instant::now(), owner.turns_waiting(), released);
                }
            }
            // The proposal was refused, or its result is lost. In both cases this node is not the owner (the fence
            // held), or it is stopping.
            Ok(Err(_)) | Err(()) if planted!("refused-batch") => {
                if let Role::Owner { owner, .. } = &mut self.role {
                    owner.forget_batch();
                }
            }
            Ok(Err(error)) => {
                crate::info!(shard = %self.context.shard.id, %error, "a proposal was refused");
                self.lose(None);
            }
            Err(()) => self.lose(None),
        }
    }

    /// Proposes the batch being filled, unless another one is in flight. Returns until when it waits for further turns, or pauses. `Err` if this
    /// node is not the owner any more.
    pub(super) async fn propose(&mut self) -> Result<Option<Instant>, ()> {
        let is_frozen = self.is_frozen();
        let Role::Owner { owner, leader } = &mut self.role else {
            return Err(());
        };
        if let Some(until) = self
            .pauses
            .holds(owner, &self.context.shard.reader, self.receipt.is_some())
        {
            return Ok(Some(until));
        }
        let Some(waiting) = owner.waiting_batch() else {
            return Ok(None);
        };
        // A batch that waited for callers would miss the sync that waits for it.
        if !waiting.is_full
            && !self.context.disk.shares_syncs()
            && let Some(until) = self.batch_delay.until(Instant::now(), waiting.turns)
        {
            return Ok(Some(until));
        }
        self.batch_delay.proposed(Instant::now());
        let batch = owner.next_batch().map_err(|fault| {
            crate::error!(shard = %self.context.shard.id, %fault, "the shard gives up its ownership");
        })?;
        metrics::histogram!(SHARD_BATCH_TURNS).record(waiting.turns as f64);
        let (responder, receipt) = ProgressResponder::complete_only();
        fp!("shard.before_propose");
        let proposal = self.raft.write(batch).responder(responder);
        let proposal = if planted!("no-fence") {
            proposal
        } else {
            proposal.with_leader(*leader)
        };
        proposal.await.map_err(drop)?;
        fp!("shard.after_propose");
        self.receipt = Some(receipt);
        // The task of the group is the next on this thread, and other threads cannot take it over. The code of an actor could
        // block the thread before, and the group would then commit nothing, not even the note that this code blocks.
        step_aside().await;
        if planted!("early-reply") {
            owner.answer_early();
        }
        if planted!("early-events") {
            owner.publish_early();
        }
        if planted!("told-early") {
            owner.tell_early();
        }
        if self.hand_over.is_none() && self.giving.is_none() {
            owner.clean_up();
        }
        if !is_frozen {
            owner.proposed();
        }
        Ok(None)
    }
}

/// Waits for the result of the batch in flight. Never returns if there is none.
pub(super) async fn committed(batch: &mut Option<Receipt>) -> Result<ClientWriteResult<TypeConfig>, ()> {
    match batch {
        Some(receipt) => {
            let result = receipt.await.map_err(|_| ());
            *batch = None;
            result
        }
        None => std::future::pending().await,
    }
}
