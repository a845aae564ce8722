//! The target's side of a batch: its sends are admitted one by one, each as if it had come alone.
//!
//! Invariant: a send is admitted only when the one before it has succeeded. That one need not be committed, because batches of turns
//! commit in order. The answer leaves when all of them are.
//! A batch ends before a send that fails or must wait. Its sender begins the next call with that one, and so gets its error.
//! Not here: the format (`clinch_types::wire`), recognising sends that have arrived before (`calls`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{BatchedSend, CallError, CallMeta, CallReply, CallRequest, RequestId, planted, wire};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::calls::is_settled;
use crate::store::commit::Commit;
use crate::{Release, ReplyTo};

/// After this time, a batch is answered with the sends that have arrived so far. They would otherwise fill the outbox of their sender.
const BATCH_TIME: Duration = Duration::from_secs(1);
/// Sends that a shard admits before it serves other calls again.
pub(crate) const ROUND_MAX: usize = 1024;

/// The outcomes of sends, with the numbers of their batches.
type Outcomes = Arc<Mutex<VecDeque<(u64, Result<(), CallError>)>>>;

/// Reports the outcome of one send to its batch, once.
pub struct BatchReply(Option<(u64, Outcomes)>);

impl BatchReply {
    /// For a result that is not committed yet. Only a success is reported now: an error may go to the sender.
    pub(crate) fn executed(&mut self, result: &Result<CallReply, CallError>) {
        if result.as_ref().err().is_none_or(is_settled) {
            self.report(Ok(()));
        }
    }

    pub(crate) fn report(&mut self, outcome: Result<(), CallError>) {
        if let Some((batch, outcomes)) = self.0.take() {
            outcomes.lock().push_back((batch, outcome));
        }
    }
}

struct Batch {
    /// The call, without its sends.
    request: Box<CallRequest>,
    rest: VecDeque<BatchedSend>,
    arrived: u32,
    began: Instant,
    deadline: Instant,
    meta: CallMeta,
    reply: ReplyTo,
}

impl Batch {
    fn answer(self, commit: &mut Commit) {
        let reply = CallReply {
            meta: self.meta,
            output: wire::output_of_batch(self.arrived),
        };
        commit.after(
            commit.horizon(),
            Release::call(RequestId::default(), self.reply, Ok(reply), None),
        );
    }
}

/// A send to admit, its deadline, and where its answer goes.
pub(crate) type NextSend = (Box<CallRequest>, Instant, ReplyTo);

/// The batches that a shard has received and not answered.
#[derive(Default)]
pub(crate) struct IncomingBatches {
    /// In the order of their arrival.
    open: BTreeMap<u64, Batch>,
    received: u64,
    outcomes: Outcomes,
}

impl IncomingBatches {
    /// Returns the first send. `meta` is for the answer.
    pub(crate) fn begin(
        &mut self,
        commit: &mut Commit,
        (request, deadline, reply): NextSend,
        sends: Vec<BatchedSend>,
        meta: CallMeta,
    ) -> Option<NextSend> {
        self.received += 1;
        let batch = Batch {
            request,
            rest: sends.into(),
            arrived: 0,
            began: Instant::now(),
            deadline,
            meta,
            reply,
        };
        self.advance(commit, self.received, batch)
    }

    fn advance(&mut self, commit: &mut Commit, number: u64, mut batch: Batch) -> Option<NextSend> {
        let Some(send) = batch.rest.pop_front() else {
            batch.answer(commit);
            return None;
        };
        let reply = ReplyTo::Batched(BatchReply(Some((number, self.outcomes.clone()))));
        let next = (Box::new(send.into_request(&batch.request)), batch.deadline, reply);
        self.open.insert(number, batch);
        Some(next)
    }

    /// Whether [`IncomingBatches::next`] has work.
    pub(crate) fn is_ready(&self) -> bool {
        !self.open.is_empty() && !self.outcomes.lock().is_empty()
    }

    /// The next send of any batch. Answers the batches that have ended.
    pub(crate) fn next(&mut self, commit: &mut Commit) -> Option<NextSend> {
        loop {
            let (number, outcome) = self.outcomes.lock().pop_front()?;
            let Some(mut batch) = self.open.remove(&number) else {
                continue;
            };
            match outcome {
                Ok(()) => batch.arrived += 1,
                Err(_) if planted!("batch-skips-error") => batch.arrived += 1,
                Err(error) if batch.arrived == 0 => {
                    batch.reply.send(Err(error));
                    continue;
                }
                Err(_) => batch.rest.clear(),
            }
            if let Some(next) = self.advance(commit, number, batch) {
                return Some(next);
            }
        }
    }

    /// Answers the batches that take long. The send that runs goes on, and its retry joins it.
    pub(crate) fn tick(&mut self, commit: &mut Commit) {
        let is_late = |_: &u64, batch: &mut Batch| batch.arrived > 0 && batch.began.elapsed() >= BATCH_TIME;
        for (_, batch) in self.open.extract_if(.., is_late) {
            batch.answer(commit);
        }
    }

    /// Ends each batch after the send that runs, because the shard waits for its turns to end.
    pub(crate) fn cut_short(&mut self) {
        self.open.values_mut().for_each(|batch| batch.rest.clear());
    }

    /// The ownership is lost.
    pub(crate) fn abandon(&mut self) {
        for batch in std::mem::take(&mut self.open).into_values() {
            let reason = format!("shard {} changed its owner while sends arrived", batch.meta.shard);
            batch.reply.send(Err(CallError::Perhaps { reason }));
        }
    }
}
