//! The connections of a benchmark, and its calls. No call is repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch::cli::extension::{self, Outcome, ResultExt as _};
use clinch_client::{HttpClient, Trust};
use clinch_harness::load::{self, Failure, Http};
use clinch_types::{ActorError, code, group};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{StatusCode, Uri};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::Args;
use super::mix::Mix;
use super::request::Server;
use super::template::Draw;

/// Connections that are opened at the same time.
pub(super) const OPENING_MAX: usize = 64;

/// Makes the client of one server for the caller with this number.
type Connector = Box<dyn Fn(usize) -> anyhow::Result<Http> + Send + Sync>;

/// The cluster, and what is sent to it.
pub(super) struct Target {
    pub(super) mix: Mix,
    /// For requests beside the load.
    pub(super) client: HttpClient,
    pub(super) namespace: String,
    /// Base URLs without secrets.
    pub(super) gateways: Vec<String>,
    /// For a gateway, with the token.
    pub(super) http: Connector,
    /// For each server of the mix.
    connectors: Vec<Connector>,
    /// The calls that have begun.
    begun: AtomicU64,
    /// For each call of the mix, how often it was answered.
    pub(super) answered: Vec<AtomicU64>,
}

/// Whether an actor or a route has answered with this error on purpose. Other statuses of a route may be mistakes in the request.
pub(super) fn is_own_error(kind: &str) -> bool {
    kind.split('.').next() == Some(group::USER) || kind == "http.409"
}

/// The callers are spread over these base URLs, which have one scheme.
fn connector(bases: &[String], trust: &Trust, token: Option<&str>, timeout: Duration) -> Outcome<Connector> {
    let urls = bases
        .iter()
        .map(|url| url.parse::<Uri>())
        .collect::<Result<Vec<_>, _>>()
        .usage()?;
    let (tls, token) = (
        bases[0]
            .starts_with("https:")
            .then(|| Arc::new(trust.tls_config(&bases[0]))),
        token.map(str::to_owned),
    );
    Ok(Box::new(move |number: usize| {
        let url = &urls[number % urls.len()];
        let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        Http::new(&format!("{}:{port}", url.host().unwrap_or_default()), timeout)?
            .with_tls(tls.clone())
            .with_token(token.as_deref())
    }))
}

impl Target {
    pub(super) fn new(args: &Args) -> Outcome<Arc<Self>> {
        let (aim, timeout) = (args.remote.aim()?, args.remote.timeout());
        let (mut gateways, trust) = (aim.gateways, &aim.trust);
        let mut client = HttpClient::trusting(trust, &gateways[0], aim.token, timeout);
        let (base, namespace, _) = client.parts();
        base.clone_into(&mut gateways[0]);
        let namespace = args.namespace.as_deref().unwrap_or(namespace).to_owned();
        let mounted = base.parse::<Uri>().usage()?;
        let mix = Mix::of(args, mounted.path().trim_end_matches('/'), &namespace).usage()?;
        // The default gateway may be that of another cluster.
        if let Some(origin) = mix.origin_without_gateway().filter(|_| !args.remote.is_given()) {
            client = HttpClient::trusting(trust, origin, None, timeout);
            gateways = vec![origin.to_owned()];
        }
        let token = client.parts().2;
        let connectors = mix.servers.iter().map(|server| match server {
            Server::Gateway => connector(&gateways, trust, token, timeout),
            Server::Routes => connector(&gateways, trust, None, timeout),
            Server::Origin(origin) => connector(std::slice::from_ref(origin), trust, None, timeout),
        });
        let connectors = connectors.collect::<Outcome<Vec<_>>>()?;
        let http = connector(&gateways, trust, token, timeout)?;
        Ok(Arc::new(Self {
            answered: mix.calls.iter().map(|_| AtomicU64::new(0)).collect(),
            mix,
            client,
            namespace,
            gateways,
            http,
            connectors,
            begun: AtomicU64::new(0),
        }))
    }

    /// Callers with open connections.
    pub(super) async fn callers(self: &Arc<Self>, count: u32) -> Outcome<Vec<Caller>> {
        let caller = async |number: usize| {
            let mut connections = Vec::new();
            for (server, connector) in self.mix.servers.iter().zip(&self.connectors) {
                let mut http = connector(number)?;
                // Its calls report the error.
                let _refused = match server {
                    Server::Gateway | Server::Routes => http.connect().await,
                    Server::Origin(_) => http.connect_silently().await,
                };
                connections.push(http);
            }
            Ok(Caller {
                connections,
                target: self.clone(),
                rng: rand::make_rng(),
                headers: String::new(),
                body: String::new(),
            })
        };
        stream::iter(0..count as usize)
            .map(caller)
            .buffer_unordered(OPENING_MAX)
            .try_collect()
            .await
    }

    /// Makes each call once, so that a mistake shows before the load.
    pub(super) async fn try_calls(self: &Arc<Self>) -> Outcome {
        // This client says more about a wrong address or certificate.
        if self.mix.origin_without_gateway().is_none() {
            self.client.request(http::Method::GET, "/health", None).await?;
        }
        let mut caller = self.callers(1).await?.remove(0);
        for (index, call) in self.mix.calls.iter().enumerate() {
            if let Err(Failure { kind, text, .. }) = caller.send(index).await
                && !is_own_error(&kind)
            {
                let (group, code) = kind.split_once('.').unwrap_or_default();
                let mut failure =
                    extension::Failure::from(ActorError::new(group.to_owned(), code.to_owned(), text));
                failure.error = failure
                    .error
                    .context(format!("no load was started, because {} fails", call.name));
                return Err(failure);
            }
        }
        Ok(())
    }
}

pub(super) struct Caller {
    /// For each server of the mix.
    connections: Vec<Http>,
    target: Arc<Target>,
    rng: StdRng,
    headers: String,
    body: String,
}

impl Caller {
    async fn send(&mut self, index: usize) -> Result<i64, Failure> {
        let call = &self.target.mix.calls[index];
        let request = &call.request;
        let mut draw = Draw {
            keys: &call.keys,
            key: self.rng.random_range(0..call.keys.count),
            earlier: self.target.begun.fetch_add(1, Ordering::Relaxed),
            rng: &mut self.rng,
        };
        let uri = request
            .uri(&mut draw)
            .map_err(|error| Failure::refused("http.path", error.to_string()))?;
        request.headers.write(&mut self.headers, &mut draw);
        request.body.write(&mut self.body, &mut draw);
        let (status, body) = self.connections[call.server]
            .send_with(request.method, &uri, &self.headers, self.body.as_bytes())
            .await?;
        if !status.is_success() {
            return Err(failure(status, body));
        }
        self.target.answered[index].fetch_add(1, Ordering::Relaxed);
        Ok(0)
    }
}

impl load::Caller for Caller {
    async fn call(&mut self) -> Result<i64, Failure> {
        let weights = || self.target.mix.calls.iter().map(|call| call.weight);
        let mut left = self.rng.random::<f64>() * weights().sum::<f64>();
        let index = weights().position(|weight| {
            left -= weight;
            left < 0.0
        });
        self.send(index.unwrap_or(0)).await
    }
}

fn failure(status: StatusCode, body: &[u8]) -> Failure {
    #[derive(serde::Deserialize)]
    struct Error {
        group: String,
        code: String,
        message: String,
    }
    match serde_json::from_slice::<Error>(body) {
        Ok(error) => Failure {
            perhaps: status.is_server_error()
                && error.group == group::GUARD
                && ![code::SERVICE_UNAVAILABLE, code::OVERLOADED].contains(&&*error.code),
            kind: format!("{:.64}.{:.64}", error.group, error.code),
            text: format!("{:.500}", error.message),
        },
        Err(_) => Failure {
            perhaps: status.is_server_error(),
            kind: format!("http.{}", status.as_u16()),
            text: format!("{status} {:.500}", String::from_utf8_lossy(body)),
        },
    }
}
