//! The task that runs the shard of an [`Engine`].

use std::sync::Arc;
use std::time::Duration;

use clinch_shard::{Asked, Context, Finished, Shard};
use clinch_storage::Batch;
use clinch_types::{ActorId, ListRequest};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::{Engine, Message, SHARD};

/// Longest pause between two ticks of the shard.
const TICK: Duration = Duration::from_millis(250);
/// Most messages taken at once. Their turns share a batch.
const TAKE_MAX: usize = 256;

/// Does for the shard what a node does for one that it owns.
pub(super) struct Driver {
    pub(super) engine: Engine,
    pub(super) shard: Shard,
    pub(super) context: Arc<Context>,
    pub(super) commits: watch::Receiver<bool>,
    /// The proposed batch, with the number of its turns.
    pub(super) in_flight: Option<(Batch, usize)>,
    pub(super) messages: mpsc::UnboundedReceiver<Message>,
    pub(super) ended: mpsc::Receiver<Finished>,
    pub(super) asked: mpsc::Receiver<Asked>,
}

impl Driver {
    pub(super) async fn run(mut self) {
        let mut tick_at = Instant::now();
        let (mut endings, mut messages) = (Vec::new(), Vec::new());
        let mut stopping: Option<(oneshot::Receiver<()>, oneshot::Sender<()>)> = None;
        loop {
            let mut given = None;
            tokio::select! {
                biased;
                _ = self.commits.changed() => {}
                _ = self.ended.recv_many(&mut endings, TAKE_MAX) => {}
                Some(asked) = self.asked.recv() => self.shard.asked(asked),
                _ = self.messages.recv_many(&mut messages, TAKE_MAX) => {}
                () = tokio::time::sleep_until(tick_at) => {}
            }
            for ending in endings.drain(..) {
                self.shard.turn_ended(ending);
            }
            for message in messages.drain(..) {
                match message {
                    Message::Call(request, until, reply) => self.shard.call(*request, until, reply),
                    Message::List(actor, reply) => drop(reply.send(self.is_awake(actor))),
                    Message::TakeOverAgain => self.take_over_again(),
                    Message::With(call) => call(&mut self.shard),
                    Message::Stop(done) => {
                        let (rest, rested) = oneshot::channel();
                        self.shard.rest(rest);
                        stopping = Some((rested, done));
                    }
                    Message::GiveAway(slots, done) => {
                        self.commit();
                        self.shard.give_away(&slots);
                        self.commit();
                        given = Some(done);
                    }
                }
            }
            if let Some(done) = given {
                self.shard.abandon(None, 0);
                return done.send(()).expect("the test waits for the end");
            }
            if Instant::now() >= tick_at {
                self.shard.tick();
                tick_at = Instant::now() + TICK;
            }
            self.commit();
            let left = self.shard.next_due().0.saturating_sub(self.engine.now().0);
            tick_at = tick_at.min(Instant::now() + Duration::from_millis(left));
            if let Some((rested, _)) = &mut stopping
                && rested.try_recv() != Err(oneshot::error::TryRecvError::Empty)
            {
                self.shard.save_all();
                self.commit();
                break;
            }
        }
        self.shard.abandon(None, 0);
        if let Some((_, done)) = stopping {
            done.send(()).expect("the test waits for the stop");
        }
    }

    fn take_over_again(&mut self) {
        let next = Shard::take_over(self.context.clone(), self.shard.term());
        std::mem::replace(&mut self.shard, next.expect("a readable store")).abandon(None, 0);
    }

    /// Commits what may be committed, and releases what waited for it.
    fn commit(&mut self) {
        loop {
            self.shard.next_round();
            self.shard.settle_all().expect("sound records");
            if let Some(waiting) = self.shard.waiting_batch() {
                let batch = self.shard.next_batch().expect("a batch that fits into a frame");
                self.in_flight = Some((batch, waiting.turns));
                self.shard.clean_up();
                self.shard.proposed();
            }
            for held in self.shard.take_held() {
                self.shard.release(held);
            }
            if self.shard.has_deferred() {
                continue;
            }
            if !*self.commits.borrow() {
                return;
            }
            let Some((batch, turns)) = self.in_flight.take() else {
                return;
            };
            let number = self.engine.committed().0;
            let power_cut = self.engine.0.power_cut.lock().take_if(|(at, _)| *at == number);
            if let Some((_, is_kept)) = power_cut {
                if is_kept {
                    self.engine.0.group.apply(batch).expect("a sound batch");
                }
                return self.take_over_again();
            }
            if let Some(log) = &mut *self.engine.0.log.lock() {
                log.push(batch.clone());
            }
            self.engine.0.group.apply(batch).expect("a sound batch");
            {
                let mut committed = self.engine.0.committed.lock();
                committed.0 += 1;
                committed.1 += turns;
            }
            self.shard.committed();
        }
    }

    fn is_awake(&self, actor: ActorId) -> bool {
        let request = ListRequest {
            shard: SHARD,
            namespace: "default".into(),
            name: None,
            ids: vec![actor],
            after: None,
            limit: 1,
        };
        let listed = self.shard.list(&request).expect("a readable store");
        listed.actors.first().is_some_and(|actor| actor.info.awake)
    }
}
