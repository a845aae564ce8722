//! What a generation has sent and what waits for its storage actor, in the order of the socket.
//!
//! Invariant: output is released only after everything before it is committed, and after a confirmation that began when the output was
//! there. So a generation that was replaced answers nothing, not even a read. After the first failure nothing is stored or released.
//! For a whole response, a commit that began during its request is such a confirmation ([`is_confirmed_by`]).
//! The only write that is confirmed before its commit is a copy of the inspector's token (docs/decisions/130).

use std::time::Duration;

use clinch_types::{WallMs, planted};
use tokio::sync::{SetOnce, mpsc, oneshot};
use tokio::time::Instant;

use super::Socket;
use super::actor::FENCE_MISMATCH;
use super::gather::Gather;
use super::phases::Phases;
use crate::protocol::{KvAnswer, KvOp, SqlOp, SqliteAnswer, SqliteOp, SqliteRequest, ToRunner};
use crate::sql::Engine;
use crate::storage::messages::FencedChange;
use crate::storage::{INSPECTOR_TOKEN, Sqlite, Store, StoreError};
use crate::tunnel::{Down, Downlink, Share};

/// How long a batch waits for the end of a transaction. Its runner gives up after 30 s.
const BATCH_WAIT: Duration = Duration::from_secs(25);
/// The longest token that joins a commit. RivetKit's has 43 bytes.
const TOKEN_MAX: usize = 256;

/// For how long after its beginning a commit confirms responses.
const COMMIT_CONFIRMS: Duration = Duration::from_millis(250);

/// A message for a gateway.
pub(super) type Held = (Downlink, Down, Share);

pub(super) enum Step {
    Output(Held),
    Kv(u32, KvOp, Share),
    Sqlite(SqliteRequest, SqliteOp, Share),
    Sql(SqliteRequest, SqlOp, Share),
    SetAlarm(Option<WallMs>, Share),
    /// A gateway may be about to read the token of RivetKit's inspector.
    StoreToken,
    /// The sender gets whether that is done.
    DeleteDictionary(oneshot::Sender<bool>),
    /// Ends the generation if it was replaced.
    Confirm,
}

/// See the module.
pub(super) struct Queue<'a> {
    pub(super) socket: &'a Socket,
    pub(super) store: &'a Store,
    pub(super) sqlite: Sqlite,
    pub(super) engine: Engine,
    /// Batches that came while a transaction was open. RivetKit saves the state with one, and a rollback must not undo that.
    pub(super) batches: Vec<(Instant, SqliteRequest, SqlOp, Share)>,
    /// Whether the token of RivetKit's inspector may wait for the next commit.
    pub(super) defers_token: bool,
    /// Why the generation cannot go on.
    pub(super) failure: &'a SetOnce<StoreError>,
    pub(super) phases: &'a Phases,
    /// When the last request that may have committed began and ended.
    pub(super) last_commit: Option<(Instant, Instant)>,
    /// When the last commit of a durable runner began that the storage actor has accepted.
    pub(super) accepted: Option<Instant>,
}

impl Queue<'_> {
    /// Runs until the sender is dropped and all steps are done.
    pub(super) async fn run(mut self, mut steps: mpsc::UnboundedReceiver<Step>) {
        let (mut ahead, mut gather) = (None, Gather::default());
        loop {
            let step = match ahead.take() {
                Some(step) => step,
                None => match self.next(&mut steps).await {
                    Some(step) => step,
                    None => return Box::pin(self.store_token()).await,
                },
            };
            match step {
                Step::Output(first) => {
                    let held;
                    (held, ahead) = gather.group(first, &mut steps).await;
                    self.release(held).await;
                }
                Step::Kv(request, op, _share) => Box::pin(self.kv(request, op)).await,
                Step::Confirm => Box::pin(self.release(Vec::new())).await,
                Step::DeleteDictionary(done) => {
                    let deleted = attempt(self.failure, Box::pin(self.sqlite.delete_dictionary())).await;
                    // An error means that the backup no longer waits.
                    let _gone = done.send(deleted.unwrap_or(false));
                }
                Step::StoreToken => {
                    self.defers_token = false;
                    Box::pin(self.store_token()).await;
                }
                Step::Sqlite(request, op, _share) => Box::pin(self.sqlite(request, op)).await,
                Step::Sql(request, op @ SqlOp::Batch(_), share) if self.engine.is_in_transaction() => {
                    self.batches.push((Instant::now(), request, op, share));
                }
                Step::Sql(request, op, _share) => {
                    Box::pin(self.sql(request, op)).await;
                    Box::pin(self.run_batches()).await;
                }
                Step::SetAlarm(alarm, _) if planted!("runner-answer-before-alarm") => {
                    self.store.change_unawaited(FencedChange::SetAlarm(alarm));
                }
                Step::SetAlarm(alarm, _share) => {
                    let set = self.store.change::<()>(FencedChange::SetAlarm(alarm));
                    drop(attempt(self.failure, set).await);
                }
            }
        }
    }

    /// The next step. Meanwhile it ends the generation if a transaction keeps a batch waiting for too long.
    async fn next(&mut self, steps: &mut mpsc::UnboundedReceiver<Step>) -> Option<Step> {
        if let Some(deadline) = self.batches.first().map(|(came, ..)| *came + BATCH_WAIT) {
            if Instant::now() < deadline
                && let Ok(step) = Box::pin(tokio::time::timeout_at(deadline, steps.recv())).await
            {
                return step;
            }
            let reason = format!(
                "an open SQL transaction has delayed a save for {BATCH_WAIT:?}: commit it before its action returns"
            );
            drop(self.failure.set(StoreError::Replaced(reason)));
            self.engine = Engine::default();
            Box::pin(self.run_batches()).await;
        }
        steps.recv().await
    }

    async fn release(&self, held: Vec<Held>) {
        let asked = Instant::now();
        let is_confirmed = self.failure.get().is_none()
            && self.accepted.is_some_and(|commit| is_confirmed_by(commit, &held));
        let confirmed = match is_confirmed || planted!("runner-no-confirm") {
            true => Ok(0),
            false => attempt(self.failure, self.store.confirm()).await,
        };
        for (downlink, down, share) in held {
            if matches!(down, Down::Response(_)) {
                self.phases.answered(downlink.id(), asked, self.last_commit);
            }
            match &confirmed {
                Ok(_) => downlink.send_held(down, share),
                Err(error) => downlink.send(Down::perhaps(format!("the actor was stopped, because {error}"))),
            }
        }
    }

    async fn kv(&mut self, request: u32, op: KvOp) {
        self.store_token().await;
        let answer = match op {
            KvOp::Put(keys, mut values)
                if self.defers_token
                    && keys == [INSPECTOR_TOKEN]
                    && matches!(&values[..], [token] if token.len() <= TOKEN_MAX) =>
            {
                self.sqlite.token = values.pop();
                Ok(KvAnswer::Put)
            }
            op => attempt(self.failure, self.store.kv(op)).await,
        };
        let answer = answer.unwrap_or_else(|error| KvAnswer::Error(error.to_string()));
        self.socket.send(&ToRunner::Kv(request, answer)).await;
    }

    async fn store_token(&mut self) {
        if let Some(token) = self.sqlite.token.take() {
            let put = FencedChange::KvPut(vec![(INSPECTOR_TOKEN.to_vec(), token)]);
            drop(attempt(self.failure, self.store.change::<()>(put)).await);
        }
    }

    async fn sqlite(&mut self, request: SqliteRequest, op: SqliteOp) {
        let began = (!matches!(op, SqliteOp::GetPages { .. })).then(Instant::now);
        let answer = attempt(self.failure, self.sqlite.run(op)).await;
        if matches!(answer, Ok(SqliteAnswer::Committed { .. })) && self.socket.info.is_durable {
            self.accepted = began;
        }
        self.last_commit = began.map(|began| (began, Instant::now())).or(self.last_commit);
        self.answer(request, answer).await;
    }

    async fn sql(&mut self, request: SqliteRequest, op: SqlOp) {
        let Socket {
            runners,
            info,
            closed,
            ..
        } = self.socket;
        // Nobody would get the answer.
        if closed.is_cancelled() {
            return;
        }
        let answer = attempt(
            self.failure,
            self.engine.run(runners, &info.namespace, &mut self.sqlite, op),
        )
        .await;
        self.answer(request, answer).await;
    }

    async fn run_batches(&mut self) {
        if !self.engine.is_in_transaction() {
            for (_, request, op, _share) in std::mem::take(&mut self.batches) {
                self.sql(request, op).await;
            }
        }
    }

    async fn answer(&mut self, request: SqliteRequest, answer: Result<SqliteAnswer, StoreError>) {
        let answer = answer.unwrap_or_else(|error| {
            let code = match error {
                StoreError::Refused(_) => "invalid_request",
                StoreError::Replaced(_) | StoreError::Unreachable(_) => FENCE_MISMATCH,
            };
            SqliteAnswer::Error {
                code,
                message: error.to_string(),
            }
        });
        self.socket.send(&ToRunner::Sqlite(request, answer)).await;
        drop(attempt(self.failure, self.sqlite.tidy()).await);
    }
}

/// Whether a commit that began at this time confirms these outputs. It shows that the generation was the current one during each
/// request that had arrived before it. A durable runner answers with the state of its last commit, so such a response is not stale.
fn is_confirmed_by(commit: Instant, held: &[Held]) -> bool {
    let is_covered = |(downlink, down, _): &Held| {
        matches!(down, Down::Response(head) if !head.has_chunks) && downlink.opened() < commit
    };
    !held.is_empty() && commit.elapsed() < COMMIT_CONFIRMS && held.iter().all(is_covered)
}

/// Runs a request unless an earlier one has ended the generation.
async fn attempt<T>(
    failure: &SetOnce<StoreError>,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    if let Some(error) = failure.get() {
        return Err(error.clone());
    }
    request.await.inspect_err(|error| {
        if !matches!(error, StoreError::Refused(_)) {
            drop(failure.set(error.clone()));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::ResponseHead;

    fn response(has_chunks: bool) -> Held {
        let head = ResponseHead {
            status: 200,
            headers: Vec::new(),
            body: Vec::new(),
            has_chunks,
        };
        (Downlink::unread(1), Down::Response(head), None)
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_confirms_only_whole_responses_to_earlier_requests_and_not_for_long() {
        let [first, second, streamed] = [false, false, true].map(response);
        let other = (Downlink::unread(1), Down::Done, None);
        tokio::time::advance(Duration::from_millis(1)).await;
        let (commit, first) = (Instant::now(), [first]);
        assert!(is_confirmed_by(commit, &first));
        for held in [vec![], vec![streamed], vec![other], vec![second, response(false)]] {
            assert!(!is_confirmed_by(commit, &held));
        }
        tokio::time::advance(COMMIT_CONFIRMS).await;
        assert!(!is_confirmed_by(commit, &first));
    }
}
