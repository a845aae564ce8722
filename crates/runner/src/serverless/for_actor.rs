//! One request for each generation of an actor.
//!
//! The node first claims the generation for a place without a runner. The first runner of the pool that speaks for the generation gets the
//! place.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{ActorId, CallError, codec};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;

use super::handler::Handler;
use super::{ENDED_EARLY, HAND_OVER};
use crate::callers::HostedActor;
use crate::protocol::{Checkpoint, Protocol, ToRunner};
use crate::runners::{PeerRequest, Runners};
use crate::storage::messages::{Change, Claimed, FencedChange};
use crate::storage::{Fence, Outcome, Place, SocketId, Store, change};

/// Time between two checks whether a request still exists, until its runner has connected.
const REQUEST_CHECK: Duration = Duration::from_secs(1);

/// The places for which this node has a request under way.
#[derive(Default)]
pub(crate) struct Requests(Mutex<BTreeSet<SocketId>>);

impl Requests {
    pub(crate) fn has(&self, socket: SocketId) -> bool {
        self.0.lock().contains(&socket)
    }
}

impl Runners {
    /// Claims the generation after `last` and asks the runner for it. Returns whether this call has got the generation. Without a
    /// protocol it fails, so that its actor gets a backoff.
    pub(crate) async fn start_serverless(
        self: &Arc<Self>,
        actor: HostedActor,
        (id, last): (ActorId, u32),
        handler: Arc<Handler>,
        protocol: Result<Protocol, String>,
    ) -> Result<bool, CallError> {
        let socket = SocketId(self.rng.u128() as u64);
        let claim = Change::Claim {
            namespace: actor.namespace().to_owned(),
            last,
            place: Place {
                node: self.node,
                socket,
                runner: None,
                is_durable: false,
            },
        };
        let runners = self.clone();
        let (told, claimed) = tokio::sync::oneshot::channel();
        let request = async move {
            let claimed = change::<Option<Claimed>>(&runners.router, id, claim).await;
            drop(told.send(claimed.as_ref().map(Option::is_some).map_err(Clone::clone)));
            let Ok(Some(claimed)) = claimed else { return };
            let store = Store {
                router: runners.router.clone(),
                id,
                fence: Fence {
                    socket,
                    generation: claimed.generation,
                },
            };
            let ended = match protocol {
                Ok(protocol) => {
                    Box::pin(runners.hold_request(&actor, &store, &claimed, (&handler, protocol))).await
                }
                Err(problem) => Err(problem),
            };
            let reason = ended.err().unwrap_or_else(|| ENDED_EARLY.to_owned());
            // The fence refuses this once a runner has the place.
            drop(
                store
                    .change::<()>(FencedChange::End(Outcome::Failed(reason)))
                    .await,
            );
        };
        let runners = self.clone();
        // In a task, so that a caller that leaves does not leave the place behind.
        self.tasks.spawn_until_stop(async move {
            runners.requests.0.lock().insert(socket);
            Box::pin(request).await;
            runners.requests.0.lock().remove(&socket);
        });
        claimed.await.unwrap_or(Ok(false))
    }

    /// Waits until the request for a place has ended with its node.
    pub(crate) async fn until_request_is_lost(&self, place: &Place) {
        loop {
            tokio::time::sleep(REQUEST_CHECK).await;
            let is_there = if place.node == self.node {
                self.requests.has(place.socket)
            } else {
                let answer = self
                    .ask_peer(place.node, &PeerRequest::HasRequest(place.socket))
                    .await;
                answer.map_or_else(
                    || self.transport.is_up(place.node),
                    |answer| codec::decode(&answer) != Ok(false),
                )
            };
            if !is_there {
                return;
            }
        }
    }

    /// Sends the request for one generation, and reads the response to its end.
    async fn hold_request(
        self: &Arc<Self>,
        actor: &HostedActor,
        store: &Store,
        claimed: &Claimed,
        (handler, protocol): (&Handler, Protocol),
    ) -> Result<(), String> {
        let Handler { pool, to, .. } = handler;
        let start = store
            .start_command((self, actor.namespace()), claimed, protocol)
            .await
            .map_err(|error| error.to_string())?;
        let at = Checkpoint {
            actor: store.id.to_string(),
            generation: claimed.generation,
            index: 0,
        };
        let version = protocol.number().to_le_bytes();
        let body = [&version[..], &ToRunner::Start(at, start).encode(protocol)].concat();
        let headers = [
            ("x-rivet-endpoint", to.endpoint.as_str()),
            ("x-rivet-pool-name", pool),
            ("x-rivet-namespace-name", actor.namespace()),
        ];
        let request = async {
            let mut body = self.web.send(to, "/start", &headers, Some(body)).await?;
            while let Some(Ok(_)) = body.frame().await {}
            Ok(())
        };

        let hand_over = async {
            tokio::time::sleep(handler.time_to_hand_over()).await;
            self.move_away(actor).await;
            tokio::time::sleep(HAND_OVER).await;
        };
        tokio::select! {
            biased;
            ended = request => ended,
            () = hand_over => Ok(()),
        }
    }
}
