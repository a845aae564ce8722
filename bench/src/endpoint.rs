//! Runs the callers of W1 against running servers: a cluster of nodes of this program, or any server with the same paths.
//!
//! Not here: starting these servers. The results do not say whether an acknowledged write is durable.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use clinch::{CertBundle, Client, ClientConfig, PeerId};
use clinch_harness::load::{ErrorCount, Http, Latency, Load, Pace, Plan};
use serde::Serialize;

use crate::caller::{HttpCaller, Op, QuicCaller, body, handles, post, uri, uris};
use crate::options::seconds;

/// Timeout for the creation of an actor: other systems start a process for it.
const PREPARE_MAX: Duration = Duration::from_secs(30);

/// Name of the client in its certificate.
const CLIENT: &str = "bench";

/// Options of a run against another server.
#[derive(Debug, Args)]
pub(crate) struct Endpoint {
    /// Base URLs of the servers; callers use them in turn
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "URL,..",
        required_unless_present = "nodes"
    )]
    url: Vec<String>,
    /// Token for the servers of --url, if they require one
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// Call with the Rust client instead: QUIC addresses of some nodes, as 10.0.0.1:7420
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "HOST:PORT,..",
        conflicts_with = "url",
        requires = "cert_dir"
    )]
    nodes: Vec<String>,
    /// Folder with the certificate of the client `bench` (`clinch cert issue --client bench`)
    #[arg(long, value_name = "DIR", requires = "nodes")]
    cert_dir: Option<PathBuf>,
    /// Number of concurrent callers, each with one keep-alive connection
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    callers: u32,
    /// Number of counters; each call goes to a random one
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    actors: u32,
    /// Prefix of the counters' keys, followed by a number
    #[arg(long, default_value = "bench")]
    keys: String,
    /// Duration of the run, without its warm-up
    #[arg(long, default_value = "10", value_parser = seconds, value_name = "SECONDS")]
    seconds: Duration,
    /// Duration of the warm-up, which is not counted
    #[arg(long, default_value = "2", value_parser = seconds, value_name = "SECONDS")]
    warmup: Duration,
}

#[derive(Serialize)]
struct Line {
    endpoint: String,
    what: &'static str,
    actors: u32,
    callers: u32,
    seconds: f64,
    ops: u64,
    rate: f64,
    errors: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    error_kinds: BTreeMap<String, ErrorCount>,
    #[serde(flatten)]
    latency: Option<Latency>,
}

/// Runs the callers and prints one line of JSON. Returns whether there were responses and no errors.
///
/// # Errors
/// When the counters cannot be created.
pub(crate) async fn run(asked: Endpoint) -> anyhow::Result<bool> {
    let keys: Vec<String> = (0..asked.actors).map(|n| format!("{}-{n}", asked.keys)).collect();
    let (what, done) = if let Some(certs) = &asked.cert_dir {
        let identity = CertBundle::load(certs, &PeerId::Client(CLIENT.into()))?;
        let client = Client::connect(ClientConfig::new(identity, asked.nodes.clone())).await?;
        let actors = handles(client.cluster(), &keys);
        for (key, actor) in keys.iter().zip(actors.iter()) {
            let made = actor.get_count().timeout(PREPARE_MAX).await;
            made.with_context(|| format!("counter {key}"))?;
        }
        let callers = QuicCaller::many(asked.callers as usize, Op::Increment, &actors);
        let done = Load::start(callers, asked.plan())?.finish().await?;
        ("increment by the Rust client", done)
    } else {
        let first = &asked.url[0];
        let token = asked.token.as_deref();
        let mut http = Http::new(first, PREPARE_MAX)?.with_token(token)?;
        for key in &keys {
            let made = post(&mut http, &uri(key, Op::Get)?, body(Op::Get)).await;
            made.map_err(|no| anyhow!("counter {key} at {first}: {}: {}", no.kind, no.text))?;
        }
        let addresses = uris(Op::Increment, &keys)?;
        let callers = (0..asked.callers as usize)
            .zip(asked.url.iter().cycle())
            .map(|(n, url)| HttpCaller::new(url, Op::Increment, addresses.clone(), n)?.with_token(token))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let done = Load::start(callers, asked.plan())?.finish().await?;
        ("increment over HTTP", done)
    };
    let (ops, errors) = (done.tally.ops(), done.tally.error_count());
    let seconds = done.elapsed.as_secs_f64();
    let line = Line {
        endpoint: [asked.url, asked.nodes].concat().join(","),
        what,
        actors: asked.actors,
        callers: asked.callers,
        seconds,
        ops,
        rate: ops as f64 / seconds.max(f64::MIN_POSITIVE),
        errors,
        error_kinds: done.tally.errors().clone(),
        latency: done.tally.latency(),
    };
    println!("{}", serde_json::to_string(&line)?);
    Ok(ops > 0 && errors == 0)
}

impl Endpoint {
    fn plan(&self) -> Plan {
        Plan {
            pace: Pace::Closed,
            warmup: self.warmup,
            window: self.seconds,
        }
    }
}
