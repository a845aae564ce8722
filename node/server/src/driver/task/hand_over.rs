//! Hands a shard to another owner, while this node still leads it.
//!
//! Slow turns end first (`clinch_shard::WindDown`). Then new calls are parked. When the executed turns are committed, the leadership is
//! transferred, and waiting callers ask the next owner.
//! Invariant: after the transfer was requested, no call is admitted here in this term. openraft refuses every proposal
//! from then on. If the transfer fails, the replicas elect an owner, and without a majority this node gives the shard up (`lease`).
//! Not here: the choice of the next owner (`replicas`, `node::shutdown`).

use std::time::Duration;

use clinch_shard::{LAST_STAGE_MAX, Prefetched, Shard, WindDown, is_needed_to_finish};
use clinch_types::{CallRequest, NodeId, fp, planted};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Role, ShardTask};

/// Pause after a hand-over that was given up, because such a hand-over delays calls for nothing. The pause doubles with
/// each further one of the same ownership.
const AGAIN_MIN: Duration = Duration::from_secs(2);
const AGAIN_MAX: Duration = Duration::from_secs(60);

/// How long a hand-over that is only an improvement waits for running steps of workflows: the next owner would run them again.
const STEPS_MAX: Duration = Duration::from_secs(30);

/// Why a shard is handed over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// It is only an improvement, and delays no slow call.
    Balance,
    /// The node must give the shard up, as in a drain. That waits for slow turns.
    Planned,
    /// The node stops. That waits for slow turns, but not for ever.
    Stop,
    /// The disk has stalled, so the work that has begun never ends.
    Stall,
}

impl Occasion {
    /// Whether the actors are put to sleep first, and the transfer is requested even if turns have not ended in time.
    fn is_leaving(self) -> bool {
        matches!(self, Self::Stop | Self::Stall)
    }
}

/// Decides when the next hand-over may be tried, after earlier ones were given up or put off.
#[derive(Debug, Default)]
pub(super) struct Again {
    failures: u32,
    at: Option<Instant>,
    /// When a hand-over was first put off for running steps.
    put_off: Option<Instant>,
}

impl Again {
    fn is_due(&self) -> bool {
        self.at.is_none_or(|at| at <= Instant::now())
    }

    /// Whether a hand-over should still wait for running steps.
    fn waits_for_steps(&mut self) -> bool {
        // A wait that began much earlier belongs to a hand-over that is no longer wanted.
        self.put_off.take_if(|since| since.elapsed() > 2 * STEPS_MAX);
        self.put_off.get_or_insert_with(Instant::now).elapsed() < STEPS_MAX
    }

    fn failed(&mut self) {
        let pause = AGAIN_MIN
            .saturating_mul(1 << self.failures.min(16))
            .min(AGAIN_MAX);
        self.failures += 1;
        self.at = Some(Instant::now() + pause);
    }
}

/// A hand-over under way.
pub(super) struct HandOver {
    to: NodeId,
    /// Until when the transfer waits for the work that this owner has begun.
    until: Instant,
    /// Whether the transfer was requested.
    is_asked: bool,
    why: Occasion,
    /// Signals that the actors are asleep that had work to do before.
    resting: Option<oneshot::Receiver<()>>,
}

impl HandOver {
    /// The next owner, once the transfer to it was requested.
    pub(super) fn successor(&self) -> Option<NodeId> {
        self.is_asked.then_some(self.to)
    }

    /// Whether a call must be admitted during the hand-over, because an actor of this shard waits for its answer.
    pub(super) fn lets_in(&self, owner: &Shard, request: &CallRequest) -> bool {
        !self.is_asked && is_needed_to_finish(owner, request)
    }

    /// Whether actors are still being put to sleep.
    fn is_resting(&mut self) -> bool {
        let resting = self.resting.as_mut();
        resting.is_some_and(|done| done.try_recv() == Err(oneshot::error::TryRecvError::Empty))
    }
}

impl ShardTask {
    /// Begins to hand the shard over, if this node owns it and no other hand-over is under way.
    pub(super) fn begin_hand_over(&mut self, to: NodeId, why: Occasion) {
        let leaving = why.is_leaving();
        // A replica without a vote cannot lead. A transfer to it would stop all writes until the next election.
        let membership = self.server.borrow_watched().membership_config.clone();
        if !membership.voter_ids().any(|voter| voter == to.0) {
            return;
        }
        if (self.must_wait || !self.context.shard.reader.is_verified())
            && let Role::Recovering { epoch, .. } = self.role
        {
            // The shard may become able to serve before the transfer has ended.
            self.lease_void = Some(epoch);
            // Nothing is served, so nothing has to end before.
            let raft = self.raft.clone();
            self.context.shard.tasks.spawn_until_stop(async move {
                if let Err(error) = raft.trigger().transfer_leader(to.0).await {
                    crate::debug!(%error, "the hand-over of a shard that does not serve could not be started");
                }
            });
        }
        if leaving {
            self.cancel_give_away();
        }
        let Role::Owner { owner, .. } = &mut self.role else {
            return;
        };
        if self.hand_over.is_some() || self.giving.is_some() {
            return;
        }
        let is_winding = WindDown(owner).is_under_way();
        let may_begin = match why {
            Occasion::Balance if is_winding || !self.again.is_due() => false,
            Occasion::Balance | Occasion::Planned
                if !is_winding && owner.has_running_step() && self.again.waits_for_steps() =>
            {
                false
            }
            Occasion::Balance => true,
            Occasion::Planned => WindDown(owner).is_ready(),
            Occasion::Stop => WindDown(owner).is_over(),
            Occasion::Stall => true,
        };
        if !may_begin {
            return;
        }
        WindDown(owner).close();
        let resting = leaving.then(|| {
            let (done, resting) = oneshot::channel();
            owner.rest(done);
            resting
        });
        // From here on new calls are parked.
        self.hand_over = Some(HandOver {
            to,
            until: Instant::now() + LAST_STAGE_MAX,
            is_asked: false,
            why,
            resting,
        });
    }

    /// Requests the transfer when everything that this owner has begun has ended. Returns whether the hand-over was
    /// given up. In that case, the parked calls have been admitted here.
    pub(super) async fn continue_hand_over(&mut self) -> bool {
        let (Some(hand_over), Role::Owner { owner, .. }) = (&mut self.hand_over, &mut self.role) else {
            return false;
        };
        let is_late = hand_over.until <= Instant::now();
        if !hand_over.is_asked {
            owner.save_all();
            // Senders that wait until their message is processed do not count as work: they may wait for long, and ask
            // the next owner.
            let ends = owner.has_work();
            if ends || hand_over.is_resting() {
                if !is_late {
                    return false;
                }
                // A stop may only now have learned that a turn is slow.
                if !hand_over.why.is_leaving()
                    || hand_over.why == Occasion::Stop && !WindDown(owner).is_over()
                {
                    self.again.failed();
                    self.give_up_hand_over();
                    return true;
                }
                crate::warn!(
                    shard = %self.context.shard.id,
                    "some work of actors did not end in time and is abandoned: its callers ask the next owner"
                );
            }
            // `as_leader()` does not know of a transfer.
            if !planted!("lease-through-transfer") && !planted!("served-on") {
                self.lease_void = Some(owner.term());
            }
            hand_over.is_asked = true;
            let to = hand_over.to;
            crate::info!(shard = %self.context.shard.id, %to, "handing the shard over");
            fp!("shard.before_transfer");
            if let Err(error) = self.raft.trigger().transfer_leader(to.0).await {
                crate::warn!(shard = %self.context.shard.id, %error, "the hand-over could not be started");
                self.end_hand_over();
            } else if planted!("served-on") {
                self.end_hand_over();
            }
        }
        self.hand_over.is_none()
    }

    fn give_up_hand_over(&mut self) {
        crate::info!(shard = %self.context.shard.id, "the shard is not handed over, because its turns take too long");
        self.end_hand_over();
    }

    fn end_hand_over(&mut self) {
        self.hand_over = None;
        self.reopen();
    }

    /// The last stage of a change was given up: the work that has waited runs here.
    pub(super) fn reopen(&mut self) {
        if let Role::Owner { owner, .. } = &mut self.role {
            WindDown(owner).open();
        }
        self.admit_parked();
    }

    /// Admits the calls that were parked for a switch between regions, if that now waits for slow turns.
    pub(super) fn admit_left_over(&mut self) {
        if let (Some((first, ..)), Role::Owner { owner, .. }) = (self.parked.first(), &self.role)
            && self.hand_over.is_none()
            && self.giving.is_none()
            && !clinch_shard::waits_for_switch(owner, first)
        {
            self.admit_parked();
        }
    }

    /// Sends the parked calls to another node.
    pub(super) fn refuse_parked(&mut self) {
        for (_, _, reply) in std::mem::take(&mut self.parked) {
            reply.send(Err(self.moved()));
        }
    }

    pub(super) fn admit_parked(&mut self) {
        // Otherwise the parked calls would wait behind younger ones.
        self.parked.extend(self.waking.take_all());
        for (request, deadline, reply) in std::mem::take(&mut self.parked) {
            self.call(request, Prefetched::default(), deadline, reply);
        }
    }
}
