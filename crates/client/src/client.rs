//! The typed client: handles over a router, and a connection to the cluster from outside.

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::views::Views;
use clinch_actor::{
    Actor, Answered, Body, BoxFuture, Caller, Error, IntoKey, OutgoingCall, RawHandle, Replied,
};
use clinch_transport::{
    CertBundle, IdentityError, PeerId, RefuseAll, Sockets, Transport, TransportConfig, UdpSockets,
};
use clinch_types::{ActorId, CallReply, ConnId, PlainCall, RegionId, SessionId, Target, text};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::Find;
use crate::router::{RoutedCall, Router, RouterConfig};

/// A view of a cluster for applications: handles to actors. Cheap to clone.
///
/// A node provides its own. Outside the cluster, [`Client::cluster`] returns one.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(i64);
/// # #[clinch::actor]
/// # impl Counter { #[action] fn increment(&mut self, by: i64) -> i64 { self.0 += by; self.0 } }
/// # use clinch_client::Cluster;
/// async fn count_visit(cluster: &Cluster, page: &str) -> clinch::Result<i64> {
///     cluster.get::<Counter>(page).increment(1).await
/// }
/// # fn main() {}
/// ```
#[derive(Clone)]
pub struct Cluster(Arc<View>);

/// What a cluster shares with its handles.
#[derive(Clone)]
struct View {
    router: Router,
    namespace: Arc<str>,
    /// Closes the client's connections when the last user of them is dropped. `None` in a node, which closes its own.
    _alive: Option<Arc<DropGuard>>,
}

impl Cluster {
    /// A view of the cluster in one namespace.
    pub fn new(router: Router, namespace: &str) -> Self {
        Self(Arc::new(View {
            router,
            namespace: namespace.into(),
            _alive: None,
        }))
    }

    /// A handle to the actor with this key; the first call creates it if it does not exist.
    pub fn get<A: Actor>(&self, key: impl IntoKey) -> A::Handle {
        A::Handle::from(self.raw(A::NAME, key))
    }

    /// A handle to the only actor of a type, whose key has no components.
    pub fn singleton<A: Actor>(&self) -> A::Handle {
        self.get::<A>(())
    }

    /// A handle to an actor by its id.
    pub fn get_by_id<A: Actor>(&self, id: ActorId) -> A::Handle {
        A::Handle::from(RawHandle::new(self.0.clone(), Target::Id(id)))
    }

    /// As [`Cluster::get`], for a type of which only the name is known.
    pub fn raw(&self, name: &str, key: impl IntoKey) -> RawHandle {
        RawHandle::by_key(self.0.clone(), &self.0.namespace, name, key)
    }

    /// A handle to a TypeScript actor, for its actions. A call takes effect at most once.
    pub fn hosted(&self, name: &str, key: impl IntoKey) -> RawHandle {
        self.raw(&clinch_types::hosted::stored_name(name), key)
    }

    /// Begins a search for actors of a type by their stored states.
    pub fn find<A: Actor>(&self) -> Find {
        self.find_by_name(A::NAME)
    }

    /// As [`Cluster::find`], for a Rust or TypeScript type of which only the name is known.
    pub fn find_by_name(&self, name: &str) -> Find {
        Find::new(self.clone(), &self.0.namespace, name.to_owned())
    }

    /// The views of this namespace: tables with the data of many actors, for SQL.
    pub fn views(&self) -> Views {
        Views::new(self.raw(clinch_types::hosted::VIEWS, ()))
    }

    /// The same cluster in another namespace.
    pub fn in_namespace(&self, namespace: &str) -> Self {
        Self(Arc::new(View {
            namespace: namespace.into(),
            ..View::clone(&self.0)
        }))
    }

    /// The router that carries the calls.
    pub fn router(&self) -> &Router {
        &self.0.router
    }
}

impl Caller for Cluster {
    fn call(&self, call: OutgoingCall) -> BoxFuture<'static, Result<CallReply, Error>> {
        self.0.call(call)
    }

    fn call_of_turn(&self, call: OutgoingCall) -> BoxFuture<'static, Replied> {
        self.0.call_of_turn(call)
    }

    fn call_plain(
        &self,
        call: PlainCall,
        timeout: Option<Duration>,
    ) -> BoxFuture<'static, Result<CallReply, Error>> {
        self.0.call_plain(call, timeout)
    }

    fn exchange(
        &self,
        call: OutgoingCall,
        body: Option<Body>,
    ) -> BoxFuture<'static, Result<Answered, Error>> {
        self.0.exchange(call, body)
    }

    fn draw_conn(&self) -> Option<ConnId> {
        self.0.draw_conn()
    }

    fn region(&self, name: &str) -> Result<Option<RegionId>, Error> {
        self.0.region(name)
    }
}

impl Caller for View {
    fn call(&self, call: OutgoingCall) -> BoxFuture<'static, Result<CallReply, Error>> {
        let (router, mut call) = (self.router.clone(), RoutedCall::of(call));
        Box::pin(async move { router.respond(&mut call).await.into_result().map_err(Error::from) })
    }

    fn call_of_turn(&self, call: OutgoingCall) -> BoxFuture<'static, Replied> {
        let (router, mut call) = (self.router.clone(), RoutedCall::of(call));
        Box::pin(async move {
            let response = router.respond(&mut call).await;
            let is_stored = response.is_stored();
            (response.into_result().map_err(Error::from), is_stored)
        })
    }

    fn call_plain(
        &self,
        call: PlainCall,
        timeout: Option<Duration>,
    ) -> BoxFuture<'static, Result<CallReply, Error>> {
        let router = self.router.clone();
        Box::pin(async move { router.call_plain(call, timeout).await.map_err(Error::from) })
    }

    fn exchange(
        &self,
        call: OutgoingCall,
        body: Option<Body>,
    ) -> BoxFuture<'static, Result<Answered, Error>> {
        let router = self.router.clone();
        Box::pin(async move {
            router
                .exchange(RoutedCall::of(call), body)
                .await
                .map_err(Error::from)
        })
    }

    fn draw_conn(&self) -> Option<ConnId> {
        Some(self.router.draw_conn())
    }

    fn region(&self, name: &str) -> Result<Option<RegionId>, Error> {
        let (_, homes) = self.router.maps();
        match homes.names.get(name) {
            Some(region) => Ok(Some(*region)),
            None if !homes.are_several() => Ok(None),
            None => {
                let known: Vec<&str> = homes.names.keys().map(String::as_str).collect();
                let text = format!(
                    "there is no region {name:?}: the regions of this cluster are {}",
                    known.join(", ")
                );
                Err(Error::new("validation", "invalid_input", text))
            }
        }
    }
}

/// How a client connects to its cluster.
pub struct ClientConfig {
    /// The client's identity: a client certificate of the cluster's CA.
    pub identity: CertBundle,
    /// Addresses of nodes for the first contact, `host:port`. One reachable node is enough.
    pub seeds: Vec<String>,
    /// The namespace of the client's actors. Default: `default`.
    pub namespace: String,
    /// Timeouts and retries of calls.
    pub router: RouterConfig,
    /// QUIC settings.
    pub transport: TransportConfig,
    /// The source of sockets.
    pub sockets: Arc<dyn Sockets>,
    /// The session id of this client, used for deduplication. `None` draws a new one.
    pub session: Option<SessionId>,
    /// The region of new actors. `None` is the region of the first seed that answers.
    pub region: Option<RegionId>,
}

impl ClientConfig {
    /// Default settings for a client with this identity.
    pub fn new(identity: CertBundle, seeds: Vec<String>) -> Self {
        Self {
            identity,
            seeds,
            namespace: "default".into(),
            router: RouterConfig::default(),
            transport: TransportConfig::default(),
            sockets: Arc::new(UdpSockets::default()),
            session: None,
            region: None,
        }
    }
}

impl ClientConfig {
    /// Reads the settings from the environment: `CLINCH_CLIENT_SEEDS` (`host:port`, separated by commas),
    /// `CLINCH_CLIENT_CERT_DIR` and `CLINCH_CLIENT_NAME` (the folder and the name of a certificate created by `clinch
    /// cert issue --client NAME`), `CLINCH_CLIENT_NAMESPACE` (default `default`).
    ///
    /// # Errors
    /// Names the missing variable, or says why the certificate cannot be read.
    pub fn from_env() -> Result<Self, ClientError> {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    fn from_variables(variable: impl Fn(&'static str) -> Option<String>) -> Result<Self, ClientError> {
        let given = |name| {
            let text = variable(name)?;
            let bare = text::setting(&text);
            (!bare.is_empty()).then(|| bare.to_owned())
        };
        let needed = |name| given(name).ok_or(ClientError::Variable(name));
        let seeds = needed("CLINCH_CLIENT_SEEDS")?;
        let seeds = seeds.split(',').map(|seed| text::setting(seed).to_owned());
        let peer = PeerId::Client(needed("CLINCH_CLIENT_NAME")?);
        let folder = text::at_home(needed("CLINCH_CLIENT_CERT_DIR")?.as_ref(), std::env::home_dir());
        let identity = CertBundle::load(&folder, &peer)?;
        let config = Self::new(identity, seeds.filter(|seed| !seed.is_empty()).collect());
        Ok(match given("CLINCH_CLIENT_NAMESPACE") {
            Some(namespace) => Self { namespace, ..config },
            None => config,
        })
    }
}

/// Why a client cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The list of seeds is empty.
    #[error("a client needs at least one seed, host:port")]
    NoSeeds,
    /// A required environment variable is not set.
    #[error("the environment variable {0} is not set")]
    Variable(&'static str),
    /// The certificate or its key cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The socket cannot be opened, or the identity is invalid.
    #[error("the client cannot start: {0}")]
    Start(#[from] std::io::Error),
    /// No seed answered within the time limit.
    #[error("no node of the cluster answered within {waited:?}: {reason}")]
    Unreachable {
        /// How long the client tried.
        waited: Duration,
        /// The error of the last attempt.
        reason: String,
    },
}

/// A client of a cluster over QUIC. Its connections close when the client and every [`Cluster`] and handle from it are
/// dropped.
///
/// ```no_run
/// # extern crate clinch_actor as clinch;
/// # use clinch_client::{Client, ClientConfig};
/// # use clinch_transport::{CertBundle, PeerId};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(i64);
/// # #[clinch::actor]
/// # impl Counter { #[action] fn increment(&mut self, by: i64) -> i64 { self.0 += by; self.0 } }
/// # async fn call() -> Result<(), Box<dyn std::error::Error>> {
/// // `clinch dev` creates this client certificate.
/// let identity = CertBundle::load("clinch-data/certs".as_ref(), &PeerId::Client("local".into()))?;
/// let client = Client::connect(ClientConfig::new(identity, vec!["127.0.0.1:7420".into()])).await?;
/// let count = client.cluster().get::<Counter>("visits").increment(1).await?;
/// # Ok(()) }
/// # fn main() {}
/// ```
pub struct Client {
    cluster: Cluster,
}

impl Client {
    /// Connects to the cluster. Returns when a node has sent the routes.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn connect(config: ClientConfig) -> Result<Self, ClientError> {
        const PATIENCE: Duration = Duration::from_secs(10);
        if config.seeds.is_empty() {
            return Err(ClientError::NoSeeds);
        }
        let stop = CancellationToken::new();
        let transport = Transport::start(
            config.transport,
            config.identity,
            config.sockets,
            None,
            Arc::new(RefuseAll),
            TaskTracker::new(),
            stop.clone(),
        )?;
        let session = config.session.unwrap_or_else(draw_session);
        let router = Router::in_region(
            config.router,
            transport,
            session,
            (None, config.seeds),
            config.region,
        );
        let begun = Instant::now();
        let deadline = begun + PATIENCE;
        loop {
            match router.refresh(deadline).await {
                Ok(()) => break,
                Err(reason) if Instant::now() >= deadline => {
                    stop.cancel();
                    return Err(ClientError::Unreachable {
                        waited: begun.elapsed(),
                        reason,
                    });
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
        let cluster = Cluster(Arc::new(View {
            router,
            namespace: config.namespace.into(),
            _alive: Some(Arc::new(stop.drop_guard())),
        }));
        Ok(Self { cluster })
    }

    /// The cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the seam's production side: a session id must be unique, not repeatable"
)]
fn draw_session() -> SessionId {
    use rand::RngExt;
    SessionId(rand::rng().random())
}

#[cfg(test)]
mod tests {
    use clinch_transport::ClusterCa;
    use clinch_types::WallMs;

    use super::*;

    #[test]
    fn a_setting_that_is_missing_in_the_environment_is_named() {
        let seeds = |name: &'static str| (name == "CLINCH_CLIENT_SEEDS").then(|| "a:1, b:2,".to_owned());
        let error = ClientConfig::from_variables(|_| None).err().expect("no seeds");
        assert_eq!(
            error.to_string(),
            "the environment variable CLINCH_CLIENT_SEEDS is not set"
        );
        let error = ClientConfig::from_variables(seeds).err().expect("no client");
        assert_eq!(
            error.to_string(),
            "the environment variable CLINCH_CLIENT_NAME is not set"
        );
    }

    #[test]
    fn a_client_is_configured_by_its_environment() {
        let dir = tempfile::tempdir().expect("a folder");
        let authority = ClusterCa::generate("shop", WallMs(1_700_000_000_000)).expect("an authority");
        let identity = authority.issue_client("web").expect("a certificate");
        identity.save(dir.path()).expect("saved");
        let config = ClientConfig::from_variables(|name| {
            Some(match name {
                "CLINCH_CLIENT_SEEDS" => "a:1, b:2,\r\n".into(),
                "CLINCH_CLIENT_NAME" => "\"web\"\r".into(),
                "CLINCH_CLIENT_CERT_DIR" => dir.path().to_str()?.to_owned(),
                _ => "orders".into(),
            })
        });
        let config = config.expect("all is there");
        assert_eq!(config.seeds, ["a:1", "b:2"]);
        assert_eq!(config.namespace, "orders");
        assert_eq!(*config.identity.peer(), PeerId::Client("web".into()));
    }
}
