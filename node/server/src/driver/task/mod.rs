//! The task of one shard on one node: follows the leadership of the Raft group, and drives the [`Shard`] while this
//! node owns it.
//!
//! Invariant: every proposal of a [`Shard`] is fenced with the term in which this node took the shard over.
//! Not here: the actors and their turns (`clinch-shard`).

mod changes;
mod errors;
mod hand_over;
mod lease;
mod pause;
mod proposing;
mod regions;
mod split;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_client::Router;
use clinch_shard::{Asked, Context, Finished, Held, Prefetched, ReplyTo, Shard, SlotSet, WindDown};
use clinch_storage::raft::{CommittedLeaderId, Vote, committed_leader};
use clinch_storage::{DiskCondition, TypeConfig};
use clinch_transport::Transport;
use clinch_types::{CallError, CallRequest, Epoch, NodeId, fp, planted};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub(crate) use self::hand_over::Occasion;
use self::hand_over::{Again, HandOver};
pub(crate) use self::pause::Pause;
use self::pause::Pauses;
use self::proposing::{Receipt, committed};
pub(crate) use self::split::GiveAway;
use self::split::Giving;
use super::CopyTimes;
use super::batch_delay::BatchDelay;
use super::waking::{Call, Waking};
use super::{NodeCalls, Owners, ShardHandle, ShardMsg, Suspensions};
use crate::config::NodeConfig;
use crate::health::{AgreedClock, Progress};
use crate::telemetry::metric_names::OWNER_CHANGES;
use clinch_raft::Raft;

/// Maximum number of messages taken at once.
const TAKE_MAX: usize = 256;
/// Most actors that wake after a wait, before other calls are served again.
const WAKES_MAX: usize = 8;
/// Longest pause between two ticks.
const TICK: Duration = Duration::from_millis(250);
/// How long a shard without other replicas waits for the check of the clock. It must serve while all other nodes are down.
const ALONE_WAIT: Duration = Duration::from_secs(2);

/// The parts of the node that the task of a shard needs.
pub(crate) struct ShardContext {
    /// The parts that the [`Shard`] itself needs.
    pub(crate) shard: Arc<Context>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) transport: Transport,
    pub(crate) disk: Arc<DiskCondition>,
    pub(crate) clock: Arc<AgreedClock>,
    pub(crate) suspensions: Suspensions,
    /// The setting `raft.leases`.
    pub(crate) trusts_leases: bool,
    pub(crate) copy_times: CopyTimes,
    pub(crate) calls: NodeCalls,
    /// Its routes say which actors belong to this shard.
    pub(crate) router: Router,
    /// Gets the reason when the node must end.
    pub(crate) fatal: watch::Sender<Option<String>>,
    /// Version of the node's route map.
    pub(crate) map_version: Arc<AtomicU64>,
}

/// The task of one shard.
pub(crate) struct ShardTask {
    context: Arc<ShardContext>,
    raft: Raft,
    rx: mpsc::Receiver<ShardMsg>,
    /// The sender of `rx`. It is weak, so that it does not keep the channel open.
    tx: mpsc::WeakSender<ShardMsg>,
    ended: mpsc::Receiver<Finished>,
    asked: mpsc::Receiver<Asked>,
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    /// The vote for another node that leads, as of the last check of the leadership.
    followed: Option<Vote>,
    role: Role,
    /// The pending result of the batch in flight.
    receipt: Option<Receipt>,
    batch_delay: BatchDelay,
    /// Calls that wait because this node is taking the shard over, or handing it over.
    parked: Vec<Call>,
    /// Calls that wait for the disk or for memory. They are younger than the parked calls to the same actors.
    waking: Waking,
    /// The current hand-over. Meanwhile only those calls are admitted that an actor of this shard waits for.
    hand_over: Option<HandOver>,
    /// The node that this one has handed the shard over to, until a leader is known.
    successor: Option<NodeId>,
    /// The slots that are being given to another shard. Meanwhile calls are admitted as during a hand-over.
    giving: Option<Giving>,
    /// Signals that the last changes of these slots are copied.
    copied: Option<tokio::sync::oneshot::Receiver<bool>>,
    /// The slots that have left the shard, as far as this task knows.
    given: SlotSet,
    /// What the epochs of the shard are ahead of the terms of its group.
    ahead: u64,
    pauses: Pauses,
    /// Whether nothing may be served yet: see [`ShardMsg::MayServe`].
    must_wait: bool,
    /// When the balancer may try the next hand-over.
    again: Again,
    /// The term in which a transfer was requested. The next leader does not wait for the end of this lease, and `as_leader()`
    /// does not know of the transfer. So reads of this term ask the quorum.
    lease_void: Option<Epoch>,
    /// Reads that wait for the next round of the quorum.
    doubtful: Vec<Held>,
    confirm: Option<tokio::sync::oneshot::Receiver<bool>>,
    confirming: Vec<Held>,
    owners: Owners,
    /// A round that must end before the shard may be taken over. It is the recovery after a start, or a barrier behind
    /// earlier proposals of this node in the same term whose results are unknown.
    settling: Option<tokio::sync::oneshot::Receiver<bool>>,
    /// The last term in which this node owned the shard.
    owned: Option<Epoch>,
    /// The term of the last ownership that was lost or given up. If this node still leads in that term, it needs a
    /// barrier.
    given_up: Option<Epoch>,
    /// The last term that this node led in, and since when, as far as this task knows. It does not begin anew when the ownership
    /// is given up within the term: a leader without a majority must be found out all the same.
    led: (Epoch, Instant),
    /// Whether to check the leadership again although openraft has reported no change.
    recheck: bool,
}

enum Role {
    /// Another replica leads, or none does.
    Follower,
    /// This replica leads, and applies the entries of earlier terms.
    Recovering { leader: CommittedLeaderId, epoch: Epoch },
    /// This replica owns the shard.
    Owner {
        owner: Box<Shard>,
        leader: CommittedLeaderId,
    },
}

/// The receivers that belong to the senders in the [`Context`] of the shard.
pub(crate) struct ShardEnds {
    pub(crate) ended: mpsc::Receiver<Finished>,
    pub(crate) asked: mpsc::Receiver<Asked>,
}

impl ShardTask {
    /// Creates the task and its handle. The task records the owner of the shard in `owners`. With `must_wait`, the shard
    /// serves nothing before [`ShardMsg::MayServe`].
    pub(crate) fn new(
        context: ShardContext,
        ends: ShardEnds,
        raft: Raft,
        owners: Owners,
        must_wait: bool,
    ) -> (Self, ShardHandle) {
        let (tx, rx) = mpsc::channel(context.config.proposer.queue_max);
        let weak = tx.downgrade();
        let handle = ShardHandle {
            id: context.shard.id,
            tx,
        };
        let server = raft.server_metrics();
        let task = Self {
            waking: Waking::new(context.shard.clone()),
            context: Arc::new(context),
            raft,
            rx,
            tx: weak,
            ended: ends.ended,
            asked: ends.asked,
            server,
            followed: None,
            role: Role::Follower,
            receipt: None,
            batch_delay: BatchDelay::default(),
            parked: Vec::new(),
            hand_over: None,
            successor: None,
            giving: None,
            copied: None,
            given: SlotSet::default(),
            ahead: 0,
            pauses: Pauses::default(),
            must_wait,
            again: Again::default(),
            lease_void: None,
            doubtful: Vec::new(),
            confirm: None,
            confirming: Vec::new(),
            owners,
            settling: None,
            owned: None,
            given_up: None,
            led: (Epoch(0), Instant::now()),
            recheck: false,
        };
        (task, handle)
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let stop = self.context.shard.tasks.stop().clone();
        self.await_recovery();
        let (mut data, mut votes) = (self.raft.data_metrics(), self.raft.watch_vote_progress());
        let mut messages = Vec::with_capacity(TAKE_MAX);
        // The newest turn is first.
        let mut endings = Vec::with_capacity(TAKE_MAX);
        let (mut tick_at, mut cut_at) = (Instant::now(), None);
        // Kept across the rounds of the loop, so that they are not registered again in each one.
        let (mut stopped, mut alarm) = (pin!(stop.cancelled()), pin!(tokio::time::sleep_until(tick_at)));
        self.leadership().await;
        loop {
            let recovering = matches!(self.role, Role::Recovering { .. });
            let wake_at = cut_at.map_or(tick_at, |at| tick_at.min(at));
            if alarm.deadline() != wake_at {
                alarm.as_mut().reset(wake_at);
            }
            let is_frozen = self.is_frozen();
            let has_deferred =
                !is_frozen && matches!(&self.role, Role::Owner { owner, .. } if owner.has_deferred());
            if has_deferred {
                // Answers leave, and calls to other actors arrive.
                tokio::task::yield_now().await;
            }
            let more = !endings.is_empty() && self.has_room() && !is_frozen;
            tokio::select! {
                biased;
                () = &mut stopped => break,
                changed = changes::next(&mut self.server, &mut votes, self.followed) => {
                    if changed.is_err() {
                        self.group_ended();
                        break;
                    }
                    self.leadership().await;
                }
                changed = data.changed(), if recovering => {
                    if changed.is_err() {
                        self.group_ended();
                        break;
                    }
                    self.recovered();
                }
                settled = signal(&mut self.settling) => self.settled(settled),
                receipt = committed(&mut self.receipt) => self.receipt(receipt),
                confirmed = signal(&mut self.confirm) => self.confirmed(confirmed),
                copied = signal(&mut self.copied) => self.copied(copied),
                _ = self.ended.recv_many(&mut endings, TAKE_MAX), if endings.is_empty() => endings.reverse(),
                () = std::future::ready(()), if more => {}
                Some(message) = self.asked.recv(), if !is_frozen => self.take_asked(message),
                taken = self.rx.recv_many(&mut messages, TAKE_MAX) => {
                    if taken == 0 {
                        break;
                    }
                    self.messages(&mut messages);
                }
                () = self.waking.ready(), if !is_frozen => {}
                () = std::future::ready(()), if has_deferred => {}
                () = &mut alarm => {}
            }
            self.take_up(&mut endings);
            self.next_round();
            // Not a branch of the `select!`: while messages keep arriving, it would never run.
            if Instant::now() >= tick_at {
                self.context.progress.note();
                tick_at = self.tick();
            }
            let (next, cut) = self.advance().await;
            (tick_at, cut_at) = (tick_at.min(next), cut);
            if std::mem::take(&mut self.recheck) {
                self.leadership().await;
            }
        }
        self.lose(None);
        for (_, _, reply) in std::mem::take(&mut self.parked) {
            reply.send(Err(self.unavailable("this node is stopping")));
        }
    }

    /// Continues the actors that have waited for a time slice, and admits calls that have waited for a wake.
    fn next_round(&mut self) {
        if self.is_frozen() {
            return;
        }
        if let Role::Owner { owner, .. } = &mut self.role {
            owner.next_round();
        }
        for _ in 0..WAKES_MAX {
            let Role::Owner { owner, .. } = &mut self.role else {
                return;
            };
            let Some((calls, found)) = self.waking.pop(owner) else {
                return;
            };
            calls.into_iter().for_each(|call| self.admit(call, found));
        }
    }

    /// Whether the batch being filled takes more turns.
    fn has_room(&self) -> bool {
        match &self.role {
            Role::Owner { owner, .. } => owner.has_room(),
            Role::Recovering { .. } | Role::Follower => true,
        }
    }

    /// Processes turns that ended in tasks of their own, oldest first, as long as the batch has room for their writes.
    /// Many of them may end while one batch is in flight, and an entry has to fit into a frame.
    fn take_up(&mut self, endings: &mut Vec<Finished>) {
        while self.has_room()
            && !self.is_frozen()
            && let Some(ended) = endings.pop()
        {
            if let Role::Owner { owner, .. } = &mut self.role {
                owner.turn_ended(ended);
            }
        }
    }

    /// Checks who leads the group, and changes the role if necessary.
    async fn leadership(&mut self) {
        let metrics = self.server.borrow_watched().clone();
        // Everything comes from the same copy of the metrics, because `Raft::as_leader` reads another channel, which
        // may be slightly behind. The epoch belongs to this node only if the vote is for this node and a majority has
        // granted it.
        let vote = &metrics.vote;
        let is_mine = vote.committed && vote.leader_id.voted_for == self.context.shard.node.0;
        let leads = is_mine && metrics.state == ServerState::Leader;
        let epoch = Epoch(vote.leader_id.term);
        // openraft names the founder of a group as its leader in term 0, before any election.
        let leader = metrics.current_leader.map(NodeId).filter(|_| epoch.0 > 0);
        self.followed = (leader.is_some() && !is_mine).then_some(*vote);
        if leader.is_some() {
            self.successor = None;
        }
        self.owners.set(self.context.shard.id, leader.map(|l| (l, epoch)));
        let same = match &self.role {
            Role::Follower => false,
            Role::Recovering { epoch: mine, .. } => *mine == epoch,
            Role::Owner { owner, .. } => owner.term() == epoch || planted!("no-fence"),
        };
        if leads && same {
            return;
        }
        if planted!("no-fence") && matches!(self.role, Role::Owner { .. }) {
            return;
        }
        if !matches!(self.role, Role::Follower) {
            if leader.is_none() {
                self.successor = self.hand_over.as_ref().and_then(HandOver::successor);
            }
            self.lose(
                leader
                    .or(self.successor)
                    .filter(|l| *l != self.context.shard.node),
            );
        }
        if leads {
            let leader = committed_leader(epoch.0);
            self.role = Role::Recovering { leader, epoch };
            if self.led.0 != epoch {
                self.led = (epoch, Instant::now());
            }
            if self.given_up == Some(epoch) && self.settling.is_none() {
                self.raise_barrier();
            }
            self.recovered();
        } else if metrics.state != ServerState::Candidate {
            self.refuse_parked();
        }
    }

    /// Takes the shard over when an entry of the current term is applied. Everything that was committed before is
    /// applied then, too.
    fn recovered(&mut self) {
        let Role::Recovering { leader, epoch } = &self.role else {
            return;
        };
        let applied = self.raft.data_metrics().borrow_watched().last_applied;
        if self.settling.is_some()
            || self.must_wait
            || (applied.map(|id| id.leader_id) != Some(*leader) && !planted!("no-recovery-wait"))
            || !self.context.shard.reader.ready()
        {
            return;
        }
        let (leader, epoch) = (*leader, *epoch);
        fp!("shard.before_take_over");
        match Shard::take_over(self.context.shard.clone(), epoch) {
            Ok(owner) => {
                fp!("shard.after_take_over");
                metrics::counter!(OWNER_CHANGES).increment(1);
                self.owned = Some(epoch);
                self.given = owner.given().clone();
                self.ahead = owner.epoch().0 - epoch.0;
                self.role = Role::Owner {
                    owner: Box::new(owner),
                    leader,
                };
                self.admit_parked();
            }
            Err(error) => {
                crate::error!(shard = %self.context.shard.id, %error, "the shard cannot be taken over");
                self.role = Role::Follower;
            }
        }
    }

    /// Ends the ownership, if there is one. Callers whose calls were admitted get an error that says whether the call
    /// may have run.
    fn lose(&mut self, next: Option<NodeId>) {
        self.receipt = None;
        self.parked.extend(self.waking.take_all());
        self.pauses.end();
        // If this node still leads, the next tick notices it.
        self.confirm = None;
        (self.hand_over, self.giving, self.copied) = (None, None, None);
        self.again = Again::default();
        self.context.progress.note_obstacle(None);
        let moved = self.moved();
        let doubtful: Vec<Held> = self.doubtful.drain(..).chain(self.confirming.drain(..)).collect();
        if let Role::Owner { mut owner, .. } = std::mem::replace(&mut self.role, Role::Follower) {
            fp!("shard.lost");
            crate::info!(shard = %self.context.shard.id, epoch = %owner.epoch(), "shard no longer owned");
            self.given_up = Some(owner.term());
            self.context.calls.take_from(&mut owner);
            for release in doubtful {
                owner.refuse(release, moved.clone());
            }
            owner.abandon(next, self.context.map_version.load(Ordering::Relaxed));
            if !planted!("listeners-kept") {
                let ((routes, homes), me) = (self.context.router.maps(), self.context.shard.id);
                self.context.shard.events.end(|actor| {
                    homes
                        .shard_in(&routes, self.context.shard.region, actor.slot())
                        .is_none_or(|shard| shard == me)
                });
            }
        }
    }

    /// After a start, the shard serves nothing until every entry is applied whose answers may have left, and the clock is checked.
    fn await_recovery(&mut self) {
        let (raft, clock) = (self.raft.clone(), self.context.clock.clone());
        self.settle(async move {
            let has_others = || {
                raft.server_metrics()
                    .borrow_watched()
                    .membership_config
                    .voter_ids()
                    .count()
                    > 1
            };
            while tokio::time::timeout(ALONE_WAIT, clock.checked()).await.is_err() && has_others() {}
            raft.wait_for_recovery(None).await.is_ok()
        });
    }

    /// Proposals of an ownership that was given up in this term may still commit. The next ownership begins behind all
    /// of them.
    fn raise_barrier(&mut self) {
        let raft = self.raft.clone();
        self.settle(async move { raft.write_blank().await.is_ok() });
    }

    fn settle(&mut self, round: impl Future<Output = bool> + Send + 'static) {
        let (tx, rx) = tokio::sync::oneshot::channel();
        self.settling = Some(rx);
        self.context.shard.tasks.spawn_until_stop(async move {
            // An error means that the task of the shard has ended.
            let _gone = tx.send(round.await);
        });
    }

    fn settled(&mut self, settled: bool) {
        self.settling = None;
        if settled {
            self.given_up = None;
        } else {
            // The next tick checks the leadership again.
            self.role = Role::Follower;
        }
        self.recovered();
    }

    fn messages(&mut self, messages: &mut Vec<ShardMsg>) {
        let mut found = Vec::new();
        if let Role::Owner { owner, .. } = &self.role
            && messages.len() > 1
        {
            found.reserve(messages.len());
            owner.prefetch(messages.iter().filter_map(ShardMsg::target), &mut found);
        }
        let mut found = found.into_iter();
        for message in messages.drain(..) {
            let found = message.target().and_then(|_| found.next());
            self.message(message, found.unwrap_or_default());
        }
    }

    fn message(&mut self, message: ShardMsg, found: Prefetched) {
        match message {
            ShardMsg::Call {
                request,
                deadline,
                reply,
            } => self.call(request, found, deadline, reply),
            ShardMsg::List { request, reply } => reply.send(match &self.role {
                Role::Owner { owner, .. } => owner.list(&request),
                Role::Recovering { .. } => Err(self.unavailable("the owner is recovering")),
                Role::Follower => Err(self.moved()),
            }),
            ShardMsg::Report { reply } => {
                if let Role::Owner { owner, .. } = &mut self.role {
                    self.context.calls.take_from(owner);
                    drop(reply.send(owner.report()));
                }
            }
            ShardMsg::Busiest { reply } => drop(reply.send(self.context.shard.thread.times.busiest())),
            ShardMsg::CannotWake { paused, reply } => {
                if let Role::Owner { owner, .. } = &self.role {
                    drop(reply.send(owner.cannot_wake(paused)));
                }
            }
            ShardMsg::HandOff { to, why } => self.begin_hand_over(to, why),
            ShardMsg::WindDown { is_over } => {
                if let Role::Owner { owner, .. } = &mut self.role {
                    // An error means that the node no longer waits.
                    let _gone = is_over.send(WindDown(owner).is_over());
                }
            }
            ShardMsg::Interrupt => {
                if let Role::Owner { owner, .. } = &mut self.role {
                    WindDown(owner).interrupt();
                }
            }
            ShardMsg::Copy { begun } => self.begin_copy(begun),
            ShardMsg::GiveAway(request) => self.begin_give_away(*request),
            ShardMsg::Pause(pause) => {
                if matches!(self.role, Role::Owner { .. }) {
                    self.pauses.begin(pause);
                }
            }
            ShardMsg::Continue { id, held } => self.pauses.finish(id, held),
            ShardMsg::Unpatch { from, may_wait, done } => {
                if let Some(owner) = self.free_owner() {
                    clinch_shard::Unpatching(owner).step((from, may_wait), done);
                }
            }
            ShardMsg::MayServe => {
                self.must_wait = false;
                self.recovered();
            }
            ShardMsg::StoreCopy { part, done } => self.store_copy(*part, done),
            ShardMsg::Discard { step, done } => self.discard(*step, done),
            ShardMsg::Switch { step, done } => self.switch(&step, done),
            #[cfg(feature = "simulate")]
            ShardMsg::HasWork { reply } => {
                let has_work = matches!(&self.role, Role::Owner { owner, .. } if owner.has_work());
                // An error means that the simulation does not wait for the answer any more.
                let _gone = reply.send(has_work);
            }
            ShardMsg::Rest { done } => {
                // Actors that fall asleep write, and the copy of the last changes would lack that.
                self.cancel_give_away();
                if let Role::Owner { owner, .. } = &mut self.role {
                    owner.rest(done);
                }
            }
        }
    }

    /// Handles this request of a turn, and those that wait behind it. So the steps that one commit has released share the next one.
    fn take_asked(&mut self, first: Asked) {
        self.asked(first);
        for _ in 1..TAKE_MAX {
            let Ok(next) = self.asked.try_recv() else { return };
            self.asked(next);
        }
    }

    fn asked(&mut self, message: Asked) {
        match &mut self.role {
            Role::Owner { owner, .. } => owner.asked(message),
            // Dropping the message also drops the sender of its answer. The waiting action then gets an error.
            Role::Recovering { .. } | Role::Follower => {}
        }
    }

    fn call(&mut self, request: Box<CallRequest>, found: Prefetched, deadline: Instant, reply: ReplyTo) {
        self.admit_left_over();
        let call = match &self.role {
            Role::Owner { owner, .. } => self.waking.hold(owner, found, (request, deadline, reply)),
            Role::Recovering { .. } | Role::Follower => Some((request, deadline, reply)),
        };
        if let Some(call) = call {
            self.admit(call, found);
        }
    }

    fn admit(&mut self, (request, deadline, reply): Call, found: Prefetched) {
        if self.given.has_target(&request.target) && !planted!("split-serves-on") {
            return reply.send(Err(self.moved()));
        }
        let Some((request, deadline, reply)) = self.stale(request, deadline, reply) else {
            return;
        };
        if matches!(self.role, Role::Recovering { .. }) && self.is_cut_off() {
            return reply.send(Err(self.cut_off()));
        }
        // A candidate is likely to own the shard in a moment. Callers that ask again later would wait longer.
        let is_candidate = matches!(self.role, Role::Follower)
            && self.server.borrow_watched().state == ServerState::Candidate;
        match &mut self.role {
            Role::Follower if !is_candidate => reply.send(Err(self.moved())),
            Role::Owner { owner, .. }
                if self.hand_over.as_ref().is_none_or(|h| h.lets_in(owner, &request))
                    && self.giving.as_ref().is_none_or(|g| g.lets_in(owner, &request))
                    && !clinch_shard::waits_for_switch(owner, &request)
                    || (planted!("lease-through-transfer") && owner.is_look(&request)) =>
            {
                owner.call_prefetched(request, found, deadline, reply)
            }
            Role::Owner { .. } | Role::Recovering { .. } | Role::Follower => {
                if self.parked.len() >= self.context.config.proposer.queue_max {
                    let limit = self.context.config.proposer.queue_max as u64;
                    let what = format!("the queue of shard {}", self.context.shard.id);
                    return reply.send(Err(CallError::Overloaded { what, limit }));
                }
                self.parked.push((request, deadline, reply));
            }
        }
    }

    /// Proposes the executed turns, and releases reads. Returns when the next tick is due, and when a batch must be
    /// proposed that still waits for callers.
    async fn advance(&mut self) -> (Instant, Option<Instant>) {
        let is_frozen = self.is_frozen();
        let Role::Owner { owner, .. } = &mut self.role else {
            return (Instant::now() + TICK, None);
        };
        if !is_frozen && let Err(fault) = owner.settle_all() {
            crate::error!(shard = %self.context.shard.id, %fault, "the shard gives up its ownership");
            self.lose(None);
            return (Instant::now() + TICK, None);
        }
        let Ok(cut_at) = self.propose().await else {
            self.lose(None);
            return (Instant::now() + TICK, None);
        };
        let Role::Owner { owner, .. } = &mut self.role else {
            return (Instant::now() + TICK, None);
        };
        if is_frozen {
            self.continue_give_away();
            return (Instant::now() + TICK, cut_at);
        }
        if owner.must_begin_again() {
            self.lose(None);
            self.recheck = true;
            return (Instant::now() + TICK, None);
        }
        let due = owner.next_due();
        let ready = owner.take_held();
        if !ready.is_empty() {
            self.release_reads(ready);
        }
        if self.continue_hand_over().await || self.continue_give_away() {
            // The parked calls have been admitted. Their effects must be proposed.
            return (Instant::now(), None);
        }
        let now = self.context.shard.clock.wall();
        let pause = if self.is_leaving() {
            // What is due waits for the next owner.
            TICK
        } else {
            Duration::from_millis(due.0.saturating_sub(now.0)).min(TICK)
        };
        (Instant::now() + pause, cut_at)
    }

    /// Whether a transfer of the leadership is requested. From then on nothing can be committed: the next owner runs what is due.
    fn is_leaving(&self) -> bool {
        self.hand_over.as_ref().is_some_and(|at| at.successor().is_some())
    }

    /// Does the periodic work, and returns the time of the next tick.
    fn tick(&mut self) -> Instant {
        let is_frozen = self.is_frozen() || self.is_leaving();
        match &mut self.role {
            Role::Owner { .. } if is_frozen => {}
            Role::Owner { owner, .. } => {
                owner.tick();
                self.context.calls.take_from(owner);
                self.context.progress.note_obstacle(WindDown(owner).obstacle());
                self.admit_left_over();
            }
            Role::Follower => {
                (self.recheck, self.successor) = (true, None);
                self.refuse_parked();
            }
            // The store may have passed its verification.
            Role::Recovering { .. } => self.recovered(),
        }
        if self.is_cut_off() {
            // The other replicas may have elected an owner. Callers must not wait here until this node learns of it.
            if matches!(self.role, Role::Owner { .. }) {
                crate::warn!(shard = %self.context.shard.id, "no majority answers: the shard is given up");
                self.lose(None);
            }
            for (_, _, reply) in std::mem::take(&mut self.parked) {
                reply.send(Err(self.cut_off()));
            }
        }
        let now = Instant::now();
        for (_, _, reply) in self.parked.extract_if(.., |(_, deadline, _)| *deadline <= now) {
            let reason = "the call's time was up before the shard could serve".into();
            reply.send(Err(CallError::Unavailable {
                shard: self.context.shard.id,
                reason,
            }));
        }
        now + TICK
    }
}

/// Waits for the result of a round. Never returns if no round is under way.
async fn signal(confirm: &mut Option<tokio::sync::oneshot::Receiver<bool>>) -> bool {
    match confirm {
        Some(receiver) => receiver.await.unwrap_or(false),
        None => std::future::pending().await,
    }
}
