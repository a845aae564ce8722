//! How the load of the demo reaches the cluster: over QUIC directly to the owners, or over HTTP through any gateway.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clinch_actor::Error;
use clinch_client::{Cluster, HttpClient};
use clinch_types::{ActorError, CallMeta, Reaction, code, group};
use serde_json::{Value, json};

use crate::actors::Counter;

/// Timeout of one call: longer than any outage that the demo causes.
const CALL_MAX: Duration = Duration::from_secs(30);

/// The transport of the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Via {
    /// The Rust client, directly to the owners
    Quic,
    /// JSON over HTTP, through all gateways
    Http,
}

impl Via {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Quic => "quic",
            Self::Http => "http",
        }
    }
}

/// Why a call has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The call certainly had no effect.
    Refused,
    /// The call may have had an effect.
    Open,
}

/// Where a response comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// The turn that produced it.
    Turn(CallMeta),
    /// The gateway that returned it, by index.
    Gateway(usize),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Turn(turn) => write!(
                f,
                "shard {}, epoch {}, version {}",
                turn.shard, turn.epoch, turn.version
            ),
            Self::Gateway(index) => write!(f, "gateway {}", index + 1),
        }
    }
}

/// A client that calls counters.
pub(super) enum Door {
    Quic(Cluster),
    Http {
        gateways: Vec<HttpClient>,
        /// Index of the current gateway; it changes when that gateway fails.
        turn: AtomicUsize,
    },
}

impl Door {
    pub(super) fn http(gateways: &[String]) -> Self {
        let gateways = gateways
            .iter()
            .map(|g| HttpClient::new(g, None, CALL_MAX))
            .collect();
        Self::Http {
            gateways,
            turn: AtomicUsize::new(0),
        }
    }

    /// A client of the same kind for one caller. Callers over HTTP begin at different gateways.
    pub(super) fn for_caller(&self, index: usize) -> Self {
        match self {
            Self::Quic(cluster) => Self::Quic(cluster.clone()),
            Self::Http { gateways, .. } => Self::Http {
                gateways: gateways.clone(),
                turn: AtomicUsize::new(index),
            },
        }
    }

    pub(super) async fn increment(&self, key: &str) -> Result<(i64, Place), Fault> {
        match self {
            Self::Quic(cluster) => told(
                cluster
                    .get::<Counter>(key)
                    .increment(Some(1))
                    .timeout(CALL_MAX)
                    .meta()
                    .await,
            ),
            Self::Http { .. } => self.ask(key, "increment", json!([1])).await,
        }
    }

    pub(super) async fn get_count(&self, key: &str) -> Result<(i64, Place), Fault> {
        match self {
            Self::Quic(cluster) => told(
                cluster
                    .get::<Counter>(key)
                    .get_count()
                    .timeout(CALL_MAX)
                    .meta()
                    .await,
            ),
            Self::Http { .. } => self.ask(key, "getCount", json!([])).await,
        }
    }

    async fn ask(&self, key: &str, action: &str, args: Value) -> Result<(i64, Place), Fault> {
        let Self::Http { gateways, turn } = self else {
            return Err(Fault::Refused);
        };
        let now = turn.load(Ordering::Relaxed);
        let answer = match gateways.get(now % gateways.len().max(1)) {
            Some(gateway) => gateway.call("counter", &[key.to_owned()], action, args).await,
            None => return Err(Fault::Refused),
        };
        match answer {
            // A response without a number counts as an unknown outcome.
            Ok(value) => value
                .as_i64()
                .map(|value| (value, Place::Gateway(now % gateways.len())))
                .ok_or(Fault::Open),
            Err(error) => {
                if error.group == group::GUARD {
                    // This gateway is down or cut off: switch to the next one.
                    turn.store(now.wrapping_add(1), Ordering::Relaxed);
                }
                Err(judge_http(&error))
            }
        }
    }
}

fn told(answer: Result<(i64, CallMeta), Error>) -> Result<(i64, Place), Fault> {
    answer
        .map(|(value, turn)| (value, Place::Turn(turn)))
        .map_err(|error| judge(&error))
}

fn judge(error: &Error) -> Fault {
    match error.reaction() {
        Reaction::SameRequest => Fault::Open,
        Reaction::Elsewhere | Reaction::BackOff | Reaction::Final => Fault::Refused,
    }
}

/// Over HTTP an error of the group `guard` may follow a call that was already forwarded. Only `service_unavailable`
/// promises that the call had no effect. The client gives it for a failed connection, too.
fn judge_http(error: &ActorError) -> Fault {
    if error.group == group::GUARD && error.code != code::SERVICE_UNAVAILABLE {
        Fault::Open
    } else {
        Fault::Refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_gateway_that_is_not_there_refuses_and_the_next_one_is_taken() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        drop(listener);
        let door = Door::http(&[address.clone(), address]);
        assert_eq!(door.increment("k").await, Err(Fault::Refused));
        let Door::Http { turn, .. } = &door else {
            unreachable!()
        };
        assert_eq!(turn.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn an_error_after_the_call_was_passed_on_leaves_its_outcome_open() {
        let error = ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, "perhaps done: silence");
        assert_eq!(judge_http(&error), Fault::Open);
        let error = ActorError::new(group::ACTOR, code::OVERLOADED, "full");
        assert_eq!(judge_http(&error), Fault::Refused);
    }
}
