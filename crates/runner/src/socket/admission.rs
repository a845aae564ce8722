//! Who may connect as a runner, and the messages until it gets actors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{ActorError, CallError, hosted, limits};
use futures_util::{Sink, Stream, StreamExt as _};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::{Leaving, STOP_MAX, Socket, eviction, lost_after, session};
use crate::directory::{RunnerInfo, RunnerStatus};
use crate::pools::plain::{PlainRunners, keep_admitted};
use crate::pools::{PoolChange, check_pool_name};
use crate::protocol::{Close, FromRunner, Protocol, ToRunner};
use crate::runners::Runners;
use crate::storage::SocketId;

/// The name by which the preload announces itself among the actors.
const DURABLE: &str = "clinch.durable";
/// What `--no-preload` appends to the version that RivetKit's native module announces.
const NO_PRELOAD: &str = "+plain";
/// The tested version of the crate `rivetkit`, which keeps all data in SQL. npm has no such version, and nothing else sets them apart.
const RUST_SDK: &str = "3.1.1";
/// Timeout for the first message of a runner.
const HELLO_MAX: Duration = Duration::from_secs(10);
/// Most runners of one node, and of one namespace there.
const RUNNERS_MAX: usize = 1024;
const RUNNERS_OF_NAMESPACE_MAX: usize = 256;
/// So many serverless runners count as one, if their names are short enough: on WebAssembly, each actor has a runner of its own.
const SERVERLESS_FOR_ONE: usize = 4;
/// Most bytes of the key of a runner, and of all its names.
const KEY_MAX: usize = 128;
const NAMES_BYTES_MAX: usize = 8 << 10;
/// Messages that wait for a runner to read them.
const UNSENT_MAX: usize = 256;
/// See [`Socket::adoptions`].
const ADOPTIONS_MAX: usize = 64;

/// What the URL of a runner's WebSocket says.
#[derive(Debug, Clone)]
pub struct Connecting {
    /// Whether the path is that of the envoy protocol, and not of the older runner protocol.
    pub is_envoy: bool,
    /// The version of that protocol.
    pub protocol: u32,
    /// A namespace that exists, and that its token is valid for.
    pub namespace: String,
    /// The key of its process.
    pub key: String,
    /// Its pool and the version of its program. In the runner protocol, the first message has them.
    pub pool: Option<(String, u32)>,
    /// Whether it was started with `--no-preload`. The native module of RivetKit says that in its first message.
    pub is_plain_on_purpose: bool,
}

fn invalid(message: impl Into<String>) -> ActorError {
    ActorError::new("ws", "invalid_request", message)
}

impl Runners {
    /// Serves a runner until its socket ends. Returns the close frame for it.
    ///
    /// # Errors
    /// Why the runner is refused.
    pub async fn serve(
        self: &Arc<Self>,
        connecting: Connecting,
        messages: &mut (impl Stream<Item = Result<Bytes, Close>> + Unpin),
        sink: &mut (impl Sink<Bytes> + Unpin),
    ) -> Result<Close, ActorError> {
        let protocol = Protocol::find(connecting.is_envoy, connecting.protocol.into()).map_err(invalid)?;
        let hello = match tokio::time::timeout(HELLO_MAX, messages.next()).await {
            Ok(Some(Ok(bytes))) => {
                FromRunner::decode(protocol, &bytes).map_err(|error| invalid(error.to_string()))?
            }
            Ok(Some(Err(close))) => return Ok(close),
            Ok(None) | Err(_) => return Err(invalid(format!("no first message came within {HELLO_MAX:?}"))),
        };
        let (mut info, needs_allowance) = self.describe(connecting, hello)?;
        let is_admitted_by_upgrade = needs_allowance
            && Box::pin(PlainRunners::of(self, &info.namespace).admit(&info.pool))
                .await
                .map_err(CallError::into_actor_error)?;
        let has_new_names = self
            .record(&mut info, protocol)
            .await
            .map_err(CallError::into_actor_error)?;
        let (to_runner, unsent) = mpsc::channel(UNSENT_MAX);
        let socket = Arc::new(Socket {
            runners: self.clone(),
            protocol,
            to_runner,
            leaving: watch::Sender::new(Leaving::Names(Arc::default())),
            closed: CancellationToken::new(),
            adoptions: Semaphore::new(ADOPTIONS_MAX),
            state: Default::default(),
            info,
        });
        let init = ToRunner::Init {
            runner: socket.info.key.clone(),
            lost_ms: lost_after(socket.info.is_durable).as_millis() as i64,
            stop_ms: STOP_MAX.as_millis() as i64,
            response_max: limits::HTTP_BODY_MAX as u64,
        };
        socket.send(&init).await;
        let _listed = Listed::new(socket.clone())?;
        if has_new_names {
            // Until then another gateway would pass its calls to an example actor of that name.
            self.exchange_all_lists().await;
        }
        tokio::select! {
            biased;
            close = session::run(&socket, messages, sink, unsent) => Ok(close),
            never = Box::pin(keep_admitted(self, is_admitted_by_upgrade.then_some(&socket.info))) => match never {},
        }
    }

    /// Also returns whether its pool must allow plain runners.
    fn describe(&self, connecting: Connecting, hello: FromRunner) -> Result<(RunnerInfo, bool), ActorError> {
        let FromRunner::Hello {
            pool,
            mut names,
            metadata,
        } = hello
        else {
            return Err(invalid("the first message must announce the runner"));
        };
        let (pool, version) = pool
            .or(connecting.pool)
            .ok_or_else(|| invalid("the parameter pool_name is missing"))?;
        check_pool_name(&pool)?;
        let key = connecting.key;
        if !(1..=KEY_MAX).contains(&key.len()) || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid(format!(
                "the key of a runner must have 1 to {KEY_MAX} printable ASCII characters"
            )));
        }
        let is_durable = names.iter().any(|name| name == DURABLE);
        if self.requires_durable && !is_durable {
            return Err(invalid(
                "`runners.require-durable` is set: start it with `clinch runner -- COMMAND`",
            ));
        }
        names = check_names(names).map_err(invalid)?;
        let metadata: Option<serde_json::Value> = metadata.and_then(|text| serde_json::from_str(&text).ok());
        let rivetkit = metadata
            .as_ref()
            .and_then(|metadata| metadata["rivetkit"]["version"].as_str());
        let is_exempt = connecting.is_plain_on_purpose
            || rivetkit.is_some_and(|version| version.ends_with(NO_PRELOAD) || version == RUST_SDK);
        let info = RunnerInfo {
            socket: SocketId(self.rng.u128() as u64),
            key,
            namespace: connecting.namespace,
            pool,
            version,
            names,
            is_durable,
            is_serverless: false,
            rivetkit: rivetkit.map(|version| version.trim_end_matches(NO_PRELOAD).chars().take(32).collect()),
            node: self.node,
            region: self.region,
            connected: self.clock.wall(),
            actors: 0,
            status: RunnerStatus::Ready,
        };
        Ok((info, !is_durable && !is_exempt))
    }

    /// Stores the pool and the names of a runner. Returns whether any of them is new.
    async fn record(&self, info: &mut RunnerInfo, protocol: Protocol) -> Result<bool, CallError> {
        self.enable().await?;
        let mut pools = self.pools.recent(&info.namespace).await?;
        let is_new = !pools.pools.contains_key(&info.pool)
            || info.names.iter().any(|name| !pools.names.contains(name));
        if is_new {
            let announce = PoolChange::Announce(info.names.clone());
            pools = self.pools.change(&info.namespace, &info.pool, announce).await?;
        }
        // An older serverless runner gets its actors like any other.
        info.is_serverless = protocol.is_envoy() && pools.serverless(&info.pool).is_some();
        Ok(is_new)
    }
}

/// The names of a runner's actors in order, without that of the preload.
pub(crate) fn check_names(mut names: Vec<String>) -> Result<Vec<String>, String> {
    let most = limits::ACTOR_NAME_MAX - hosted::PREFIX.len();
    let bytes = bytes_of(&names);
    if bytes > NAMES_BYTES_MAX {
        return Err(format!(
            "the actor names have {bytes} bytes, at most {NAMES_BYTES_MAX} are allowed: use several pools"
        ));
    }
    let is_wrong = |name: &&String| {
        !(1..=most).contains(&name.chars().count())
            || name.starts_with(hosted::PREFIX)
            || name.contains(char::is_control)
    };
    if let Some(name) = names.iter().find(is_wrong) {
        let shown: String = name.chars().take(24).collect();
        return Err(format!(
            "actor name {shown:?}: use 1 to {most} printable characters, and no @ at first"
        ));
    }
    names.retain(|name| name != DURABLE);
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// The number of runners for the limits, which bound the list that nodes exchange.
fn counted<'a>(sockets: impl Iterator<Item = &'a Arc<Socket>>) -> usize {
    let is_small = |info: &RunnerInfo| {
        info.is_serverless && bytes_of(&info.names) * SERVERLESS_FOR_ONE <= NAMES_BYTES_MAX
    };
    let parts = sockets.map(|socket| {
        if is_small(&socket.info) {
            1
        } else {
            SERVERLESS_FOR_ONE
        }
    });
    parts.sum::<usize>() / SERVERLESS_FOR_ONE
}

fn bytes_of(names: &[String]) -> usize {
    names.iter().map(|name| name.len() + 1).sum()
}

/// Keeps a socket among those of its node. Dropping it ends the socket.
struct Listed(Arc<Socket>);

impl Listed {
    fn new(socket: Arc<Socket>) -> Result<Self, ActorError> {
        let (runners, info) = (&socket.runners, &socket.info);
        let mut sockets = runners.sockets.0.lock();
        if runners.stopping.is_cancelled() {
            return Err(ActorError::new(
                "guard",
                "service_unavailable",
                "this node is stopping",
            ));
        }
        let of_namespace = Vec::from_iter(
            sockets
                .values()
                .filter(|other| other.info.namespace == info.namespace),
        );
        if let Some(older) = of_namespace.iter().find(|other| other.info.key == info.key) {
            older.close(eviction());
        } else if counted(sockets.values()) >= RUNNERS_MAX
            || counted(of_namespace.iter().copied()) >= RUNNERS_OF_NAMESPACE_MAX
        {
            let limits = format!("{RUNNERS_MAX} runners, and {RUNNERS_OF_NAMESPACE_MAX} of one namespace");
            return Err(ActorError::new(
                "guard",
                "overloaded",
                format!("a node takes {limits}: use another node"),
            ));
        }
        let is_further = info.is_serverless
            && of_namespace
                .iter()
                .any(|other| other.info.pool == info.pool && !other.info.is_durable);
        sockets.insert(info.socket, socket.clone());
        drop(sockets);
        runners.sockets.publish(&runners.directory);
        let (runner, namespace, pool) = (&info.key, &info.namespace, &info.pool);
        tracing::info!(
            runner,
            namespace,
            pool,
            version = info.version,
            durable = info.is_durable,
            "a runner has connected"
        );
        if !info.is_durable && !is_further {
            tracing::warn!(runner, namespace, pool, "{}", crate::PLAIN_WARNING);
        }
        for name in info.names.iter().filter(|name| runners.is_own_type(name)) {
            tracing::warn!(
                runner,
                name,
                "the program has a Rust actor of this name, so the runner gets no calls for it"
            );
        }
        Ok(Self(socket))
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let Socket { runners, info, .. } = &*self.0;
        self.0.close(Close::new(1001, "guard.service_unavailable"));
        runners.sockets.0.lock().remove(&info.socket);
        runners.sockets.publish(&runners.directory);
        let reason = self.0.state.lock().close.clone().map(|close| close.reason);
        tracing::info!(runner = info.key, reason, "a runner has disconnected");
    }
}
