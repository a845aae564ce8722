//! Gives some slots of this shard to another one, at the end of a split: the only moment of a split in which calls wait.
//!
//! Slow turns end first (`clinch_shard::WindDown`). New calls are then parked until the work in progress has ended. Then the last changes are copied, this owner commits that the slots
//! have left, and takes the shard over again without them. Callers of actors in these slots ask the other shard.
//! Invariant: from the request to copy the last changes until the next take-over, no turn runs.
//! Not here: the copy (`replicas::split`), what an owner sees of slots that have left (`clinch-shard`).

use std::sync::Arc;
use std::time::Duration;

use clinch_shard::{Changes, LAST_STAGE_MAX, Shard, SlotSet, WindDown, is_needed_to_finish};
use clinch_types::{CallRequest, Epoch, fp};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Role, ShardTask};

/// How long new calls wait for the copy of the last changes.
const COPY_MAX: Duration = Duration::from_secs(2);

/// A request to give slots away. If it cannot be met now, its senders are dropped.
pub(crate) struct GiveAway {
    pub(crate) slots: SlotSet,
    /// Gets the epoch of the owner when all turns have ended and are committed.
    pub(crate) quiet: oneshot::Sender<Epoch>,
    /// Receives `true` when the new shard has the last changes.
    pub(crate) copied: oneshot::Receiver<bool>,
    /// Signals that the slots have left.
    pub(crate) given: oneshot::Sender<()>,
}

/// The slots being given away.
pub(super) struct Giving {
    slots: SlotSet,
    /// The deadline of the current stage. Up to the last stage, the owner can serve on.
    until: Instant,
    stage: Stage,
    given: oneshot::Sender<()>,
}

enum Stage {
    /// Turns and batches in progress end.
    Draining {
        quiet: oneshot::Sender<Epoch>,
        copied: oneshot::Receiver<bool>,
    },
    /// The last changes are copied.
    Copying,
    /// The record that the slots have left is committed.
    Committing,
}

impl Giving {
    /// Whether a call must be admitted, because an actor of this shard waits for its answer.
    pub(super) fn lets_in(&self, owner: &Shard, request: &CallRequest) -> bool {
        matches!(self.stage, Stage::Draining { .. }) && is_needed_to_finish(owner, request)
    }
}

impl ShardTask {
    /// Records from now on what changes, for a copy of the store.
    pub(super) fn begin_copy(&mut self, begun: oneshot::Sender<Arc<Changes>>) {
        if let Role::Owner { owner, .. } = &mut self.role {
            owner.begin_copy(begun);
        }
    }

    pub(super) fn begin_give_away(&mut self, request: GiveAway) {
        let Role::Owner { owner, .. } = &mut self.role else {
            return;
        };
        if self.hand_over.is_some() || self.giving.is_some() || !WindDown(owner).is_ready() {
            return;
        }
        WindDown(owner).close();
        self.giving = Some(Giving {
            slots: request.slots,
            until: Instant::now() + LAST_STAGE_MAX,
            stage: Stage::Draining {
                quiet: request.quiet,
                copied: request.copied,
            },
            given: request.given,
        });
    }

    /// Whether the owner must not change anything, because the last changes are being copied or are copied.
    pub(super) fn is_frozen(&self) -> bool {
        let stage = self.giving.as_ref().map(|giving| &giving.stage);
        matches!(stage, Some(Stage::Copying | Stage::Committing))
    }

    /// Signals the copy to begin when no work is left. Returns whether the slots stay here for now, and the parked calls have been
    /// admitted.
    pub(super) fn continue_give_away(&mut self) -> bool {
        let (Some(giving), Role::Owner { owner, .. }) = (&mut self.giving, &mut self.role) else {
            return false;
        };
        let is_late = giving.until <= Instant::now();
        let has_work = match &giving.stage {
            Stage::Draining { .. } => {
                owner.save_all();
                owner.has_work()
            }
            Stage::Copying => true,
            Stage::Committing => return false,
        };
        if !has_work
            && let Stage::Draining { quiet, copied } = std::mem::replace(&mut giving.stage, Stage::Copying)
        {
            giving.until = Instant::now() + COPY_MAX;
            self.copied = Some(copied);
            // If the copy has ended, `copied` reports it.
            let _gone = quiet.send(owner.epoch());
        } else if is_late {
            self.serve_on();
            return true;
        }
        false
    }

    /// Serves on, unless the slots may have left already. For an owner that is about to stop.
    pub(super) fn cancel_give_away(&mut self) {
        let stage = self.giving.as_ref().map(|giving| &giving.stage);
        if matches!(stage, Some(Stage::Draining { .. } | Stage::Copying)) {
            self.serve_on();
        }
    }

    /// The copy of the last changes has ended.
    pub(super) fn copied(&mut self, is_done: bool) {
        self.copied = None;
        match (&mut self.giving, &mut self.role) {
            (Some(giving), Role::Owner { owner, .. }) if is_done => {
                fp!("split.before_mark");
                owner.give_away(&giving.slots);
                giving.stage = Stage::Committing;
            }
            _ => self.serve_on(),
        }
    }

    /// A batch is committed. If it has the record that the slots have left, this ownership ends.
    pub(super) fn has_given(&mut self) -> bool {
        let is_given = |giving: &mut Giving| matches!(giving.stage, Stage::Committing);
        let Some(giving) = self.giving.take_if(is_given) else {
            return false;
        };
        fp!("split.after_mark");
        self.given.unite(&giving.slots);
        self.lose(None);
        self.recheck = true;
        // An error means that this node does not work on the split any more. The next owner goes on with it.
        let _gone = giving.given.send(());
        true
    }

    /// The slots stay here for now: admits the parked calls.
    fn serve_on(&mut self) {
        (self.giving, self.copied) = (None, None);
        self.reopen();
    }
}
