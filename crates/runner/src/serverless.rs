//! Serverless runners: web servers that connect when a node asks them to start an actor, and run it while that request lasts.
//!
//! The node first claims the generation for a place without a runner. The first runner of the pool that speaks for the generation gets the
//! place. Only an admin sets the URL. Redirects are not followed, and a response is shown only by its status and error code.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{ActorError, ActorId, CallError, codec};
use http::{HeaderName, HeaderValue, Method, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;

use crate::callers::HostedActor;
use crate::pools::{PoolChange, Pools, Serverless};
use crate::protocol::{Checkpoint, Protocol, ToRunner};
use crate::runners::{PeerRequest, Runners};
use crate::socket::check_names;
use crate::storage::messages::{Change, Claimed, FencedChange, Found};
use crate::storage::{Fence, Outcome, Place, SocketId, Store, change};

/// How long a runner may take to connect after it was asked.
pub(crate) const CONNECT_MAX: Duration = Duration::from_secs(30);
/// Time between two checks whether its request still exists meanwhile.
const REQUEST_CHECK: Duration = Duration::from_secs(1);
/// Timeout of a request for the names of a runner's actors, and the bytes of its answer.
const METADATA_MAX: Duration = Duration::from_secs(5);
const ANSWER_MAX: usize = 1 << 20;
/// Time before the end of a request at which its actor is moved to the next one.
const HAND_OVER: Duration = Duration::from_secs(30);
/// Bytes of the URL and the headers.
const SETTINGS_MAX: usize = 8 << 10;
/// RivetKit answers other agents only when it has set its pool.
const USER_AGENT: &str = concat!("RivetEngine/clinch-", env!("CARGO_PKG_VERSION"));

pub(crate) fn not_connected(pool: &str) -> String {
    format!(
        "the serverless runner of pool {pool:?} did not connect within {CONNECT_MAX:?}: check that it reaches the gateway with a valid token"
    )
}

/// The places for which this node has a request under way.
#[derive(Default)]
pub(crate) struct Requests(Mutex<BTreeSet<SocketId>>);

impl Requests {
    pub(crate) fn has(&self, socket: SocketId) -> bool {
        self.0.lock().contains(&socket)
    }
}

/// The HTTP client of a node. It is made at its first use, because it reads the certificates of the system.
#[derive(Default)]
pub(crate) struct Web(OnceLock<Client<HttpsConnector<HttpConnector>, Full<Bytes>>>);

impl Web {
    async fn names(&self, to: &Serverless) -> Result<Vec<String>, String> {
        let metadata = json(self.send(to, "/metadata", &[], None).await?)
            .await
            .unwrap_or_default();
        let names = metadata["actorNames"]
            .as_object()
            .ok_or("its serverless URL is not that of `registry.handler()`")?;
        check_names(names.keys().cloned().collect())
    }

    async fn send(
        &self,
        to: &Serverless,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<Vec<u8>>,
    ) -> Result<Incoming, String> {
        let client = self.0.get_or_init(|| {
            #[expect(deprecated, reason = "see `rustls` in Cargo.toml")]
            let provider = || Arc::new(rustls::crypto::ring::default_provider());
            let builder = HttpsConnectorBuilder::new().with_provider_and_native_roots(provider()).unwrap_or_else(|error| {
                tracing::warn!(%error, "the system has no certificates, so serverless runners cannot be reached by HTTPS");
                let config = rustls::ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
                let config = config.expect("the provider has the default versions");
                let config = config.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
                HttpsConnectorBuilder::new().with_tls_config(config)
            });
            Client::builder(TokioExecutor::new()).build(builder.https_or_http().enable_http1().build())
        });
        let mut request = http::Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(format!("{}{path}", to.url.trim_end_matches('/')))
            .header(http::header::USER_AGENT, USER_AGENT);
        let own = to
            .headers
            .iter()
            .filter(|(name, _)| !headers.iter().any(|(other, _)| name.eq_ignore_ascii_case(other)));
        for (name, value) in own
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(headers.iter().copied())
        {
            request = request.header(name, value);
        }
        let request = request
            .body(Full::from(body.unwrap_or_default()))
            .map_err(|error| error.to_string())?;
        let response = client.request(request).await.map_err(|error| {
            let causes =
                std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
            let cause = causes.last().map(ToString::to_string).unwrap_or_default();
            format!("its serverless runner cannot be reached: {cause}")
        })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response.into_body());
        }
        let error = json(response.into_body()).await.unwrap_or_default();
        let code = error["group"].as_str().zip(error["code"].as_str());
        let code = code
            .map(|(group, code)| format!(" ({:.40}.{:.40})", group, code))
            .unwrap_or_default();
        Err(format!(
            "its serverless runner has answered {path} with status {status}{code}"
        ))
    }
}

async fn json(body: Incoming) -> Option<serde_json::Value> {
    serde_json::from_slice(&Limited::new(body, ANSWER_MAX).collect().await.ok()?.to_bytes()).ok()
}

impl Serverless {
    /// Checks the settings. The error repeats none of them, because they may be secret.
    pub(crate) fn check(&self) -> Result<(), ActorError> {
        let url = self
            .url
            .parse::<Uri>()
            .ok()
            .filter(|url| url.query().is_none() && !self.url.contains(['@', '#']));
        let bytes = self.url.len()
            + self
                .headers
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>();
        let is_header = |(name, value): &(String, String)| {
            HeaderName::try_from(name).is_ok() && HeaderValue::try_from(value).is_ok()
        };
        let problem = if !url.is_some_and(|url| matches!(url.scheme_str(), Some("http" | "https"))) {
            "the serverless URL must be like https://app.example/api/rivet, without a user or a query"
                .to_owned()
        } else if !self.headers.iter().all(is_header) {
            "a header of the serverless runner has a character that HTTP does not allow".to_owned()
        } else if bytes > SETTINGS_MAX {
            format!(
                "the serverless URL and its headers have {bytes} bytes, at most {SETTINGS_MAX} are allowed"
            )
        } else if self.lifespan_s < 2 {
            format!(
                "request_lifespan is {}, it must be at least 2 seconds",
                self.lifespan_s
            )
        } else {
            return Ok(());
        };
        Err(ActorError::new("validation", "invalid_input", problem))
    }
}

impl Runners {
    /// Asks the serverless runners of a namespace for their names, and stores them. Returns whether `name` is among them. If it is not,
    /// the error says which pool could not be asked.
    pub(crate) async fn ask_serverless(
        &self,
        namespace: &str,
        pools: &Pools,
        name: &str,
    ) -> Result<bool, String> {
        let mut found = Ok(false);
        for (pool, to) in pools
            .pools
            .iter()
            .filter_map(|(name, pool)| Some((name, pool.serverless.as_ref()?)))
        {
            let names = tokio::time::timeout(METADATA_MAX, Box::pin(self.web.names(to))).await;
            match names.unwrap_or_else(|_| {
                Err(format!(
                    "its serverless runner has not answered within {METADATA_MAX:?}"
                ))
            }) {
                Ok(names) if names.iter().all(|name| pools.names.contains(name)) => {}
                Ok(names) => {
                    let changed = self
                        .pools
                        .change(namespace, pool, PoolChange::Announce(names))
                        .await;
                    if changed.is_ok_and(|pools| pools.names.contains(name)) {
                        return Ok(true);
                    }
                }
                Err(problem) => {
                    found = Err(format!(
                        "The actors of pool {pool:?} are not known, because {problem}"
                    ))
                }
            }
        }
        found
    }

    /// Claims the next generation and asks the runner for it. Returns whether this call has got the generation.
    pub(crate) async fn start_serverless(
        self: &Arc<Self>,
        actor: HostedActor,
        id: ActorId,
        found: &Found,
        to: &Serverless,
    ) -> Result<bool, CallError> {
        let socket = SocketId(self.rng.u128() as u64);
        let claim = Change::Claim {
            namespace: actor.namespace().to_owned(),
            last: found.generation,
            place: Place {
                node: self.node,
                socket,
                runner: None,
                is_durable: false,
            },
        };
        let (runners, pool, to) = (self.clone(), found.pool.clone(), to.clone());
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
            let ended = Box::pin(runners.hold_request(&actor, &store, &claimed, (&pool, &to))).await;
            let reason = ended.err().unwrap_or_else(|| {
                "its serverless runner has ended the request before it connected".to_owned()
            });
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
                // Earlier releases do not know the question.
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
        (pool, to): (&str, &Serverless),
    ) -> Result<(), String> {
        let start = store
            .start_command(claimed, Protocol::V8)
            .await
            .map_err(|error| error.to_string())?;
        let at = Checkpoint {
            actor: store.id.to_string(),
            generation: claimed.generation,
            index: 0,
        };
        let version = (Protocol::V8 as u16).to_le_bytes();
        let body = [&version[..], &ToRunner::Start(at, start).encode(Protocol::V8)].concat();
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
        let lifespan = Duration::from_secs(to.lifespan_s.into());
        let hand_over = async {
            tokio::time::sleep(lifespan - HAND_OVER.min(lifespan / 2)).await;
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
