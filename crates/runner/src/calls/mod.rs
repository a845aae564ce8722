//! What operators learn about the calls of hosted actors: those that run, those that have ended, and why code has failed.
//!
//! Invariant: nothing here changes a call or its answer, apart from the headers of a trace. Each node keeps in memory what it has seen
//! itself, with a limit, and a question goes to all nodes.
//!
//! - `watch`: one call, at the node of its caller;
//! - `reports`: what the preload tells any node;
//! - `starts`: starts that fail, at the owner of the storage actor;
//! - `log`: what a node keeps of these;
//! - `sweep`: finds the calls that are stuck, and the failures that no runner has reported.
//!
//! Not here: metrics, log lines and `status` (`clinch_actor::trouble`); who may see an exception (`clinch-gateway`).

mod log;
mod reports;
pub(crate) mod starts;
mod sweep;
mod watch;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::trouble::{Failure, Kind, Troubles, Who};
use clinch_transport::Class;
use clinch_types::{ActorId, Key, codec, hash_128, kind};
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::log::Log;
pub use self::reports::Report;
pub use self::watch::Watch;
pub(crate) use self::watch::trace_in;
use crate::callers::HostedActor;
use crate::runners::{PeerRequest, Runners};

/// Timeout of a question to another node.
const PEER_MAX: Duration = Duration::from_millis(900);
/// Of one actor: the running and the ended calls that are shown, and its failures.
const CALLS_SHOWN: usize = 50;
const FAILURES_SHOWN: usize = 10;
/// Bytes that are kept of the name of an action, and of an error's code.
const NAME_MAX: usize = 64;

/// The hook that gets the messages of queues. Their senders may wait for long.
pub const ON_QUEUE_SEND: &str = "onQueueSend";
/// The hook that gets raw requests.
pub const ON_REQUEST: &str = "onRequest";

/// The calls that this node knows of.
pub(crate) struct Calls {
    log: Mutex<Log>,
    troubles: Troubles,
    /// Wakes the sweep.
    has_work: Notify,
}

/// The actor of a call.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Subject {
    pub(crate) namespace: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) key: Key,
    /// A caller with a key learns it from the answer.
    pub(crate) id: Option<ActorId>,
}

impl Subject {
    /// Another id with the same key is that of an actor that was destroyed.
    fn is(&self, other: &Self) -> bool {
        (&self.key, &self.name, &self.namespace) == (&other.key, &other.name, &other.namespace)
            && self.id.zip(other.id).is_none_or(|(one, other)| one == other)
    }

    fn who(&self) -> Who {
        Who {
            id: self.id.unwrap_or_default(),
            namespace: self.namespace.to_string(),
            name: self.name.to_string(),
            key: self.key.escaped(),
        }
    }

    /// The same for all failures of its type with one code. RivetKit may tell a caller another group than the preload.
    fn hash_of_failure(&self, error: &str) -> u128 {
        let code = error.split_once('.').map_or(error, |(_, code)| code);
        hash_128(&[
            self.namespace.as_bytes(),
            self.name.as_bytes(),
            code.as_bytes(),
            b"",
        ])
    }

    fn hash_of_actor(&self) -> u128 {
        let key = self.key.escaped();
        hash_128(&[self.namespace.as_bytes(), self.name.as_bytes(), key.as_bytes()])
    }
}

/// The calls of one actor. Nodes of different releases exchange it: a change needs a new request.
#[derive(Debug, Default, Encode, Decode, Serialize)]
pub struct ActorCalls {
    /// The oldest is first.
    pub running: Vec<RunningCall>,
    /// The newest is first.
    pub ended: Vec<EndedCall>,
    /// The newest is first.
    pub failures: Vec<FailedCall>,
}

/// A call, a schedule or a hook that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RunningCall {
    /// Its action or hook.
    pub what: String,
    /// How long it has run.
    pub ran_ms: u64,
    /// Its calls and requests that have no answer yet.
    pub waits_for: Vec<String>,
    /// Its number, if its runner has reported it.
    #[serde(skip)]
    reported: Option<u64>,
}

/// A call that has ended.
#[derive(Debug, Clone, Encode, Decode, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EndedCall {
    what: String,
    /// The time since its beginning.
    ago_ms: u64,
    took_us: u64,
    /// Group and code.
    error: Option<String>,
}

/// A failure of an actor's code.
#[derive(Debug, Clone, Default, Encode, Decode, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedCall {
    /// As the label of the metric.
    pub kind: String,
    /// Its action or hook.
    pub what: String,
    /// The time since then.
    pub ago_ms: u64,
    /// Group and code.
    pub error: String,
    /// The exception and its causes, in one line. Only for operators.
    pub cause: String,
    /// Their stacks. Only for operators.
    pub stack: String,
    /// The calls that have led to it.
    pub called: String,
}

impl ActorCalls {
    /// Joins the answers of nodes. A call that a runner has reported is also known to the node of its caller.
    fn join(all: impl IntoIterator<Item = Self>) -> Self {
        let mut joined = Self::default();
        for one in all {
            joined.running.extend(one.running);
            joined.ended.extend(one.ended);
            joined.failures.extend(one.failures);
        }
        joined.running.sort_by_key(|call| std::cmp::Reverse(call.ran_ms));
        let mut seen = BTreeSet::new();
        // Behind a load balancer, several nodes have reports of one runner.
        joined.running.retain(|call| {
            call.reported
                .is_none_or(|number| seen.insert((number, call.what.clone())))
        });
        let mut reported = Vec::from_iter(seen.into_iter().map(|(_, what)| what));
        joined.running.retain(|call| {
            let twin = reported.iter().position(|what| *what == call.what);
            call.reported.is_some() || twin.map(|at| reported.swap_remove(at)).is_none()
        });
        joined.running.truncate(CALLS_SHOWN);
        joined.ended.sort_by_key(|call| call.ago_ms);
        joined.ended.truncate(CALLS_SHOWN);
        joined.failures.sort_by_key(|failure| failure.ago_ms);
        joined.failures.truncate(FAILURES_SHOWN);
        joined
    }
}

impl Calls {
    pub(crate) fn new(troubles: Troubles) -> Self {
        Self {
            log: Mutex::default(),
            troubles,
            has_work: Notify::new(),
        }
    }

    pub(crate) fn of(&self, subject: &Subject) -> ActorCalls {
        self.log.lock().of(subject, Instant::now())
    }

    /// See [`Log::heard`].
    pub(crate) fn heard(&self) -> BTreeSet<u128> {
        self.log.lock().heard(Instant::now())
    }

    /// Counts, logs and keeps a failure that has happened so many times.
    fn fail(&self, subject: Subject, kind: Kind, failed: FailedCall, times: u32) {
        let who = subject.who();
        for _ in 0..times {
            let failure = Failure {
                called: &failed.called,
                ..Failure::new(kind, &failed.what, &failed.error, &failed.cause)
            };
            self.troubles.failed(&who, failure);
        }
        let kind = kind.name().to_owned();
        self.log
            .lock()
            .add_failure(subject, FailedCall { kind, ..failed }, Instant::now());
    }
}

impl Runners {
    /// What the nodes know of the calls of an actor. It waits for neither the actor nor its runner.
    pub async fn calls_of(&self, actor: &HostedActor) -> ActorCalls {
        let subject = actor.subject();
        let others = self.ask_peers(&PeerRequest::Calls(subject.clone())).await;
        ActorCalls::join(others.into_iter().chain([self.calls.of(&subject)]))
    }

    /// The answers of the other nodes, without those that are silent.
    async fn ask_peers<T: codec::Decode<()>>(&self, request: &PeerRequest) -> Vec<T> {
        let Ok(body) = codec::encode(request).map(bytes::Bytes::from) else {
            return Vec::new();
        };
        // Not `Class::Control`, where heartbeats would wait behind the answers.
        let ask = |node| {
            self.transport
                .call(node, Class::Action, kind::RUNNERS, body.clone(), PEER_MAX)
        };
        let answers = join_all(Vec::from_iter(self.peers().into_iter().map(ask))).await;
        Vec::from_iter(
            answers
                .into_iter()
                .filter_map(|answer| codec::decode(&answer.ok()?).ok()),
        )
    }
}

fn cut(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].to_owned()
}

fn ms_between(earlier: Instant, later: Instant) -> u64 {
    later.saturating_duration_since(earlier).as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_call_is_shown_once_although_its_caller_and_two_reports_name_it() {
        let call = |what: &str, ran_ms, reported| RunningCall {
            what: what.to_owned(),
            ran_ms,
            waits_for: Vec::new(),
            reported,
        };
        let node = |running| ActorCalls {
            running,
            ..ActorCalls::default()
        };
        let joined = ActorCalls::join([
            node(vec![
                call("pay", 5010, None),
                call("pay", 20, None),
                call("read", 7, None),
            ]),
            node(vec![call("pay", 5000, Some(1))]),
            node(vec![call("pay", 4999, Some(1))]),
        ]);
        assert_eq!(
            joined.running,
            [
                call("pay", 5000, Some(1)),
                call("pay", 20, None),
                call("read", 7, None)
            ]
        );
    }
}
