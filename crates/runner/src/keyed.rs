//! Calls with an idempotency key, at the node of the runner. A task stands between the tunnel of the caller and one to the actor, and
//! goes on if the caller leaves.
//!
//! Invariant: that a call has begun is committed before the runner gets it, and its answer before the caller gets it. The record is deleted
//! only if the call has surely had no effect. So a call takes effect at most once.
//! Not here: the records (`clinch-shard`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use clinch_client::{RoutedCall, Router};
use clinch_types::keyed::{Answer, CallKey, Idempotency, KeyedOp, Progress, RESULT_HEADER, Step};
use clinch_types::{ActorError, ActorId, CallError, Target, code, codec, group, limits};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::arguments::is_unmarked;
use crate::callers::not_executed;
use crate::protocol::{RequestHead, ResponseHead};
use crate::runners::Runners;
use crate::storage::Store;
use crate::tunnel::{Down, Downlink, Open, Purpose, Tunnel, Up};

/// Timeout of a step.
const STEP_MAX: Duration = Duration::from_secs(25);
/// How long a repetition waits for the first call.
const WAIT_MAX: Duration = Duration::from_secs(65);
/// How long the first call may take. A sender may wait for its message.
const RUN_MAX: Duration = Duration::from_secs(3600);
/// How long the node of an ended generation may take to record its last answers, and the time between two looks.
const LATE_MAX: Duration = Duration::from_secs(2);
const LATE_LOOK: Duration = Duration::from_millis(50);
/// Bytes of a response. It goes to the gateway in one message.
const RESPONSE_MAX: usize = 8 << 20;

/// The transactions that the preload lets wait in one actor.
const WAITING_MAX: u64 = 1024;

/// The keys that have a task on this node. The token is cancelled at its end.
#[derive(Default)]
pub(crate) struct KeysInUse(Mutex<BTreeMap<(ActorId, String), CancellationToken>>);

impl KeysInUse {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    async fn enter(&self, key: &(ActorId, String)) {
        loop {
            let first = match self.0.lock().entry(key.clone()) {
                Entry::Occupied(first) => first.get().clone(),
                Entry::Vacant(free) => {
                    free.insert(CancellationToken::new());
                    return;
                }
            };
            first.cancelled().await;
        }
    }

    fn leave(&self, key: &(ActorId, String)) {
        if let Some(ended) = self.0.lock().remove(key) {
            ended.cancel();
        }
    }
}

/// One attempt of a call, in a generation that runs.
pub(crate) struct KeyedCall {
    pub(crate) runners: Arc<Runners>,
    pub(crate) store: Store,
    pub(crate) key: CallKey,
}

impl KeyedCall {
    pub(crate) fn spawn(self, head: RequestHead, body: Vec<u8>, caller: Downlink) {
        self.runners.tasks.clone().spawn_until_stop(Box::pin(async move {
            let (in_use, key) = (&self.runners.keys_in_use, (self.store.id, self.key.text.clone()));
            if timeout(WAIT_MAX, in_use.enter(&key)).await.is_err() {
                return caller.send(Down::perhaps(
                    "the first call with this idempotency key still runs",
                ));
            }
            caller.send(self.answer(head, body).await.unwrap_or_else(Down::Failed));
            in_use.leave(&key);
        }));
    }

    async fn answer(&self, head: RequestHead, body: Vec<u8>) -> Result<Down, CallError> {
        self.key.check()?;
        let attempt = self.runners.rng.u128() as u64;
        if let Some(down) = self.begin(attempt).await? {
            return Ok(down);
        }
        let is_message = head.path.starts_with("/queue/");
        let passed = timeout(RUN_MAX, self.pass_on(head, body)).await;
        let down = passed
            .unwrap_or_else(|_| Down::perhaps(format!("the actor has not answered within {RUN_MAX:?}")));
        let (recorded, down) = match down {
            Down::Response(head) if !self.key.is_http && is_overloaded(&head, self.store.id) => {
                let what = format!("the queue of actor {}", self.store.id);
                (
                    None,
                    Err(CallError::Overloaded {
                        what,
                        limit: WAITING_MAX,
                    }),
                )
            }
            Down::Response(head)
                if (is_message && may_be_accepted_later(&head)) || is_overloaded(&head, self.store.id) =>
            {
                (
                    None,
                    response(&self.key, self.answer_in(&head), Idempotency::First).map(Down::Response),
                )
            }
            Down::Response(head) => {
                let answer = self.answer_in(&head);
                let recorded = match &answer {
                    Ok(bytes) if bytes.len() > limits::KEYED_ANSWER_MAX => {
                        Err(too_long(bytes.len(), limits::KEYED_ANSWER_MAX))
                    }
                    answer => answer.clone(),
                };
                (
                    Some(recorded),
                    response(&self.key, answer, Idempotency::First).map(Down::Response),
                )
            }
            Down::Failed(CallError::Failed(error)) if error.is(group::GUARD, code::ANSWER_LOST) => {
                (Some(Err(error.clone())), Err(error.into()))
            }
            Down::Failed(CallError::Perhaps { .. }) => (Some(Err(unknown())), Ok(down)),
            // It has not reached the actor.
            down => (None, Ok(down)),
        };
        match self.step(Step::End(attempt, recorded)).await {
            Ok(_) => down,
            Err(error) => Ok(Down::perhaps(format!(
                "the outcome cannot be recorded for the idempotency key: {error}"
            ))),
        }
    }

    /// Records that this attempt begins. Returns the answer for the caller if it must not.
    async fn begin(&self, attempt: u64) -> Result<Option<Down>, CallError> {
        let mut since = None;
        loop {
            match self.step(Step::Begin(attempt)).await {
                Ok(Some(Progress::Begun(first))) if first == attempt => return Ok(None),
                Ok(Some(Progress::Ended(answer))) => {
                    return Ok(Some(Down::Response(response(
                        &self.key,
                        answer,
                        Idempotency::Replayed,
                    )?)));
                }
                Ok(_) if since.get_or_insert_with(Instant::now).elapsed() < LATE_MAX => {
                    tokio::time::sleep(LATE_LOOK).await
                }
                // If this generation has ended, the first call may run in a later one.
                Ok(_) if self.store.confirm().await.is_err() => return Ok(Some(Down::Retry)),
                Ok(_) => return Err(unknown().into()),
                Err(CallError::Failed(error)) if error.is(group::ACTOR, code::NOT_FOUND) => {
                    return Ok(Some(Down::Retry));
                }
                Err(error @ CallError::Perhaps { .. }) => {
                    // If this fails too, a repetition may be told that the outcome is unknown.
                    drop(self.step(Step::End(attempt, None)).await);
                    return Err(not_executed(error));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends the request to the actor. Returns its whole response, or the message that has ended the tunnel.
    async fn pass_on(&self, head: RequestHead, body: Vec<u8>) -> Down {
        let runners = &self.runners;
        let open = Open {
            socket: self.store.fence.socket,
            actor: self.store.id,
            last: None,
            purpose: Purpose::Request(head, Some(body)),
        };
        let Ok(mut tunnel) = Tunnel::open(runners, runners.node, runners.draw_tunnel(), open).await else {
            return Down::Retry;
        };
        let (mut whole, mut taken) = (None::<ResponseHead>, 0);
        loop {
            match (tunnel.next().await, &mut whole) {
                (Down::Window(_) | Down::CancelBody, _) => {}
                (Down::Response(head), None) => whole = Some(head),
                (Down::Chunk { body, is_last }, Some(head)) => {
                    taken += body.len() as u64;
                    tunnel.send(Up::Window(taken));
                    head.body.extend(body);
                    head.has_chunks = !is_last;
                    if head.body.len() > RESPONSE_MAX {
                        return Down::Failed(too_long(head.body.len(), RESPONSE_MAX).into());
                    }
                }
                (down @ (Down::Retry | Down::Failed(_)), None) => return down,
                _ => return Down::perhaps("the actor has broken off its response"),
            }
            if let Some(head) = whole.take_if(|head| !head.has_chunks) {
                return Down::Response(head);
            }
        }
    }

    /// What is recorded of a response. For a Rust program that is its result, so that the owner can repeat it as that of any action.
    fn answer_in(&self, head: &ResponseHead) -> Answer {
        match self.key.is_http {
            true => codec::encode(head).map_err(broken),
            false => (self.runners.codec.result)(head.status, &head.body, !is_unmarked(&head.headers)),
        }
    }

    async fn step(&self, what: Step) -> Result<Option<Progress>, CallError> {
        Ok(
            step(&self.store.router, Target::Id(self.store.id), &self.key, what)
                .await?
                .1,
        )
    }
}

/// The recorded response for a key, and its actor. It needs no runner, and does not create a destroyed actor again.
pub(crate) async fn recorded(
    router: &Router,
    target: Target,
    key: &CallKey,
) -> Result<Option<(ActorId, ResponseHead)>, CallError> {
    match step(router, target, key, Step::Look).await {
        Ok((actor, Some(Progress::Ended(answer)))) => {
            Ok(Some((actor, response(key, answer, Idempotency::Replayed)?)))
        }
        Ok(_) => Ok(None),
        Err(CallError::Failed(error)) if error.is(group::ACTOR, code::NOT_FOUND) => Ok(None),
        Err(error) => Err(not_executed(error)),
    }
}

async fn step(
    router: &Router,
    target: Target,
    key: &CallKey,
    step: Step,
) -> Result<(ActorId, Option<Progress>), CallError> {
    let call = RoutedCall {
        timeout: Some(STEP_MAX),
        is_patient: step != Step::Look,
        ..RoutedCall::new(target, key.clone().with(KeyedOp::Step(step)))
    };
    let reply = Box::pin(router.call(call)).await?;
    Ok((reply.meta.actor, codec::decode(&reply.output).map_err(broken)?))
}

/// The response with a recorded answer. That for a Rust program has the result as its body.
fn response(key: &CallKey, answer: Answer, idempotency: Idempotency) -> Result<ResponseHead, CallError> {
    let mut head = match key.is_http {
        true => codec::decode(&answer?).map_err(broken)?,
        false => ResponseHead {
            status: 200,
            headers: Vec::new(),
            body: answer?,
            has_chunks: false,
        },
    };
    head.headers
        .push((RESULT_HEADER.to_owned(), idempotency.name().to_owned()));
    Ok(head)
}

/// Whether the preload has refused this very call, at a limit of its actor. The code does not tell that, because an action that has run may
/// pass on the refusal of a call that it has made. Each encoding has the message as plain bytes.
fn is_overloaded(head: &ResponseHead, actor: ActorId) -> bool {
    head.status >= 400
        && String::from_utf8_lossy(&head.body).contains(&format!("actor {actor} has not started the call"))
}

/// Whether a message was refused because its queue is full or not declared. The error has the encoding of the request: JSON, CBOR or BARE.
fn may_be_accepted_later(head: &ResponseHead) -> bool {
    #[derive(serde::Deserialize)]
    struct Refusal {
        group: String,
        code: String,
    }

    if head.status < 400 {
        return false;
    }
    let body = &head.body[..];
    let refusal: Option<Refusal> = serde_json::from_slice(body)
        .ok()
        .or_else(|| ciborium::from_reader(body).ok());
    match refusal {
        Some(Refusal { group, code }) => matches!(
            (&*group, &*code),
            ("queue", "full") | ("user", "queue_not_declared")
        ),
        // Behind the version.
        None => body.get(2..).is_some_and(|rest| {
            rest.starts_with(b"\x05queue\x04full") || rest.starts_with(b"\x04user\x12queue_not_declared")
        }),
    }
}

fn unknown() -> ActorError {
    let message = "the first call with this idempotency key was cut off, and may have taken effect: read the state of the actor, and \
                   use a new key if the call is still needed";
    ActorError::new(group::ACTOR, code::OUTCOME_UNKNOWN, message)
}

fn too_long(len: usize, max: usize) -> ActorError {
    let message = format!(
        "the call has run, but its response has {len} bytes or more, and at most {max} are kept with an idempotency key: return less"
    );
    ActorError::new(group::GUARD, code::ANSWER_LOST, message)
}

fn broken(error: codec::CodecError) -> ActorError {
    ActorError::new(
        group::INTERNAL,
        code::INTERNAL_ERROR,
        format!("the record of an idempotency key: {error}"),
    )
}
