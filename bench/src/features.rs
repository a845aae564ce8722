//! `clinch-bench features`: starts the JavaScript of `bench/features`, and is its Rust client.
//!
//! Not here: the table, its options and the cluster, which are all in that folder.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use clinch::{Any, CertBundle, Client, ClientConfig, Cluster, PeerId};
use futures_util::{TryStreamExt as _, stream};
use serde::Deserialize;
use serde_json::Value;

/// With this variable, this program is `clinch` with its example actors. So one build has all that the table needs.
pub(crate) const IS_CLINCH: &str = "BENCH_IS_CLINCH";
const CALL_MAX: Duration = Duration::from_secs(20);

/// The options of `clinch-bench features`, which its script reads.
#[derive(Debug, clap::Args)]
pub(crate) struct Features {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<OsString>,
}

/// Becomes Node.js with the script. It returns only if that fails.
pub(crate) fn run(asked: &Features) -> anyhow::Result<bool> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("features/main.mjs");
    let program = std::env::current_exe().context("finding this program")?;
    let mut node = Command::new("node");
    let error = node.arg(script).arg(program).args(&asked.options).exec();
    Err(anyhow::Error::new(error).context("starting `node`: install Node.js 26 or later"))
}

/// The cluster of `clinch-bench calls`.
#[derive(Debug, clap::Args)]
pub(crate) struct Calls {
    /// Folder with the certificate of the client `bench`
    cert_dir: PathBuf,
    /// QUIC addresses of the nodes
    nodes: Vec<String>,
}

/// A line of the standard input.
#[derive(Deserialize)]
struct Batch {
    callers: usize,
    /// Whether the actors are TypeScript actors.
    hosted: bool,
    /// Type, key, action and arguments.
    calls: Vec<(String, String, String, Vec<Value>)>,
}

impl Batch {
    async fn run(self, cluster: &Cluster) -> Result<(), clinch::Error> {
        let hosted = self.hosted;
        let calls = stream::iter(self.calls.into_iter().map(Ok::<_, clinch::Error>));
        calls
            .try_for_each_concurrent(self.callers, |(name, key, action, args)| async move {
                let actor = if hosted {
                    cluster.hosted(&name, key)
                } else {
                    cluster.raw(&name, key)
                };
                let call = actor.action::<Option<Any>>(action, args);
                call.timeout(CALL_MAX).await.map(drop)
            })
            .await
    }
}

/// Makes the calls of each line of the standard input, and then prints a line of JSON: `null`, or the first error.
///
/// # Errors
/// When the cluster is not reachable, or a line is no batch.
pub(crate) async fn call(asked: Calls) -> anyhow::Result<bool> {
    let identity = CertBundle::load(&asked.cert_dir, &PeerId::Client("bench".into()))?;
    let client = Client::connect(ClientConfig::new(identity, asked.nodes)).await?;
    // Waiting blocks only the main thread, on which no task runs.
    for line in std::io::stdin().lines() {
        let batch: Batch = serde_json::from_str(&line?)?;
        let error = Box::pin(batch.run(client.cluster())).await.err();
        println!("{}", Value::from(error.map(|error| error.to_string())));
    }
    Ok(true)
}
