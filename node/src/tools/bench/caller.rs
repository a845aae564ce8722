//! The connections of a benchmark, and its calls. No call is repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clinch::cli::extension::{self, Outcome, ResultExt as _};
use clinch_client::HttpClient;
use clinch_harness::load::{self, Failure, Http};
use clinch_types::{ActorError, code, group};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{StatusCode, Uri};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::Args;
use super::mix::Mix;

/// Connections that are opened at the same time.
pub(super) const OPENING_MAX: usize = 64;

/// The cluster, and what is sent to it.
pub(super) struct Target {
    pub(super) mix: Mix,
    /// For requests beside the load.
    pub(super) client: HttpClient,
    pub(super) namespace: String,
    /// Base URLs without secrets.
    pub(super) gateways: Vec<String>,
    /// A new client for the caller with this number.
    pub(super) http: Box<dyn Fn(usize) -> anyhow::Result<Http> + Send + Sync>,
    /// For each call of the mix, how often it was answered.
    pub(super) answered: Vec<AtomicU64>,
}

/// Whether an actor has answered with this error on purpose.
pub(super) fn is_own_error(kind: &str) -> bool {
    kind.split('.').next() == Some(group::USER)
}

impl Target {
    pub(super) fn new(args: &Args) -> Outcome<Arc<Self>> {
        let (mut aim, timeout) = (args.remote.aim()?, args.remote.timeout());
        let client = HttpClient::trusting(&aim.trust, &aim.gateways[0], aim.token, timeout);
        let (base, namespace, token) = client.parts();
        base.clone_into(&mut aim.gateways[0]);
        let urls = aim
            .gateways
            .iter()
            .map(|url| url.parse::<Uri>())
            .collect::<Result<Vec<_>, _>>()
            .usage()?;
        let namespace = args.namespace.as_deref().unwrap_or(namespace).to_owned();
        let mix = Mix::of(args, urls[0].path().trim_end_matches('/'), &namespace).usage()?;
        let (tls, token) = (
            base.starts_with("https:")
                .then(|| Arc::new(aim.trust.tls_config(base))),
            token.map(str::to_owned),
        );
        let http = Box::new(move |number: usize| {
            let url = &urls[number % urls.len()];
            let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
            Http::new(&format!("{}:{port}", url.host().unwrap_or_default()), timeout)?
                .with_tls(tls.clone())
                .with_token(token.as_deref())
        });
        Ok(Arc::new(Self {
            answered: mix.calls.iter().map(|_| AtomicU64::new(0)).collect(),
            mix,
            client,
            namespace,
            gateways: aim.gateways,
            http,
        }))
    }

    /// Callers with open connections.
    pub(super) async fn callers(self: &Arc<Self>, count: u32) -> Outcome<Vec<Caller>> {
        let caller = async |number| {
            let mut http = (self.http)(number)?;
            // Its calls report the error.
            let _refused = http.connect().await;
            Ok(Caller {
                http,
                target: self.clone(),
                rng: StdRng::from_os_rng(),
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
        self.client.request(http::Method::GET, "/health", None).await?;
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
    http: Http,
    target: Arc<Target>,
    rng: StdRng,
    body: String,
}

impl Caller {
    async fn send(&mut self, index: usize) -> Result<i64, Failure> {
        let call = &self.target.mix.calls[index];
        let key = self.rng.random_range(0..call.keys.count);
        let uri = Uri::try_from(format!("{}{key}", call.path))
            .map_err(|error| Failure::refused("http.path", error.to_string()))?;
        self.body.replace_range(.., "{\"args\":");
        call.args.write(&mut self.body, &call.keys, key, &mut self.rng);
        self.body.push('}');
        let (status, body) = self.http.send("POST", &uri, self.body.as_bytes()).await?;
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
            text: format!("{status} without JSON"),
        },
    }
}
