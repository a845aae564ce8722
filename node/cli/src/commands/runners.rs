//! `clinch runners` and `clinch pools`: the processes that run TypeScript actors, and the settings that they share.

use std::time::Duration;

use clap::Subcommand;
use clinch_client::{HttpClient, percent_encode};
use clinch_types::text;
use http::Method;
use serde_json::{Map, Value, json};

use super::status::cell;
use crate::exit::{Failure, Outcome, UPGRADE};
use crate::remote::Common;
use crate::terminal::{Progress, say, table};
use crate::typed::{Ask as _, WithJson};
use clinch_server::internal::model::{PoolDetails, PoolList, PoolView, RunnerList, RunnerState, RunnerView};

/// Characters of a runner's key in a table.
const KEY_SHOWN: usize = 8;
/// Time between two looks at a runner that is drained.
const LOOK: Duration = Duration::from_millis(200);

/// List and drain the runners of TypeScript actors
#[derive(Debug, clap::Args)]
pub(crate) struct RunnersArgs {
    #[command(subcommand)]
    command: RunnersCommand,
}

#[derive(Debug, Subcommand)]
enum RunnersCommand {
    /// List the runners that are connected
    Ls {
        #[command(flatten)]
        of: Of,
    },
    /// Move the actors of a runner to the others, and give it no more while it stays connected
    Drain {
        /// Its key, or the beginning of it
        runner: String,
        #[command(flatten)]
        of: Of,
    },
}

#[derive(Debug, clap::Args)]
struct Of {
    /// Namespace [default: `default`; for runners and an admin token, all]
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    common: Common,
}

/// List and set the pools of runners
#[derive(Debug, clap::Args)]
pub(crate) struct PoolsArgs {
    #[command(subcommand)]
    command: PoolsCommand,
}

#[derive(Debug, Subcommand)]
enum PoolsCommand {
    /// List the pools of a namespace
    Ls {
        #[command(flatten)]
        of: Of,
    },
    /// Create a pool, or change its settings
    #[command(after_help = "Example:\n  clinch pools set default --serverless https://app.example/api/rivet")]
    Set {
        /// Name of the pool
        name: String,
        /// URL of a web server with `registry.handler()`; nodes ask it to run actors. It replaces the earlier URL, headers and lifespan
        #[arg(long, value_name = "URL")]
        serverless: Option<String>,
        /// Header for serverless requests; may be repeated
        #[arg(long, value_name = "NAME: VALUE", requires = "serverless")]
        header: Vec<String>,
        /// How long one request to it may last [default: 5m]
        #[arg(long, value_name = "DURATION", requires = "serverless", value_parser = crate::duration::whole("s", "0s", "137y"))]
        lifespan: Option<u64>,
        /// Use only runners that connect on their own
        #[arg(long, conflicts_with = "serverless")]
        no_serverless: bool,
        /// Whether actors leave a runner when one with a higher version connects
        #[arg(long, value_name = "true|false")]
        drain_on_upgrade: Option<bool>,
        /// Admit runners without the preload; a crash may then lose the last second of `c.state`
        #[arg(long)]
        allow_plain: bool,
        /// Refuse them again, from their next connection on
        #[arg(long, conflicts_with = "allow_plain")]
        no_allow_plain: bool,
        #[command(flatten)]
        of: Of,
    },
    /// Forget the settings of a pool; its actors stay
    #[command(name = "rm", alias = "remove")]
    Remove {
        /// Name of the pool
        name: String,
        #[command(flatten)]
        of: Of,
    },
}

impl Of {
    fn path(&self, path: &str) -> String {
        let query = self
            .namespace
            .as_ref()
            .map(|name| format!("?namespace={}", percent_encode(name)));
        format!("{path}{}", query.unwrap_or_default())
    }

    /// The connected runners.
    async fn runners(&self, client: &HttpClient) -> Outcome<Vec<WithJson<RunnerView>>> {
        Ok(client
            .get::<RunnerList<_>>(&self.path("/runners"))
            .await?
            .value
            .runners)
    }
}

fn yes_or_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// The beginning of the key, or all of it if another key begins alike.
fn short_key(runner: &RunnerView, all: &[WithJson<RunnerView>]) -> String {
    let short = String::from_iter(runner.key.chars().take(KEY_SHOWN));
    let is_shared = all
        .iter()
        .any(|other| other.key != runner.key && other.key.starts_with(&short));
    cell(if is_shared { &runner.key } else { &short })
}

pub(crate) async fn runners(args: &RunnersArgs) -> Outcome {
    match &args.command {
        RunnersCommand::Ls { of } => {
            let runners = of.runners(&of.common.remote.client()?).await?;
            let row = |runner: &WithJson<RunnerView>| {
                vec![
                    short_key(runner, &runners),
                    cell(&runner.pool_name),
                    cell(&runner.version),
                    yes_or_no(runner.durable),
                    cell(&runner.node),
                    cell(&runner.actors),
                    cell(&runner.status),
                    cell(&runner.namespace_id),
                ]
            };
            let head = [
                "RUNNER",
                "POOL",
                "VERSION",
                "DURABLE",
                "NODE",
                "ACTORS",
                "STATUS",
                "NAMESPACE",
            ];
            of.common.show(
                &json!({ "runners": runners }),
                &table(&head, &Vec::from_iter(runners.iter().map(row))),
            )?;
            if runners.is_empty() {
                say(&format!(
                    "no runner is connected: start one, as in `clinch runner -- node server.mjs`. {}",
                    clinch_runner::REFUSAL_HINT
                ));
            }
            for (runner, name) in runners
                .iter()
                .flat_map(|runner| runner.hidden_names.iter().map(move |name| (runner, name)))
            {
                say(&format!(
                    "note: runner {} gets no calls for {name:?}: the nodes have a Rust actor of this name",
                    short_key(runner, &runners)
                ));
            }
            Ok(())
        }
        RunnersCommand::Drain { runner, of } => drain(text::setting(runner), of).await,
    }
}

async fn drain(wanted: &str, of: &Of) -> Outcome {
    let client = of.common.remote.client()?;
    let runners = of.runners(&client).await?;
    let is_meant = |runner: &&WithJson<RunnerView>| !wanted.is_empty() && runner.key.starts_with(wanted);
    let exact = runners.iter().find(|runner| runner.key == wanted);
    let runner = match (exact, &Vec::from_iter(runners.iter().filter(is_meant))[..]) {
        (Some(runner), _) | (None, &[runner]) => runner,
        (None, []) => {
            return Err(Failure::failed(format!(
                "there is no runner {wanted:?}: `clinch runners ls` lists them"
            )));
        }
        (None, _) => {
            return Err(Failure::usage(format!(
                "several runners begin with {wanted:?}: give more of the key"
            )));
        }
    };
    let [key, namespace] = [&runner.key, &runner.namespace_id].map(|text| percent_encode(text));
    client
        .request(
            Method::POST,
            &format!("/runners/{key}/drain?namespace={namespace}"),
            None,
        )
        .await?;
    let is_peer = |other: &&WithJson<RunnerView>| {
        other.pool_name == runner.pool_name && other.namespace_id == runner.namespace_id
    };
    if !runners
        .iter()
        .filter(is_peer)
        .any(|other| other.key != runner.key && other.status == RunnerState::Ready)
    {
        say("note: its pool has no other runner, so calls wait until one connects");
    }
    let mut progress = Progress::new();
    loop {
        let runners = of.runners(&client).await?;
        match runners
            .iter()
            .find(|other| other.key == runner.key && other.create_ts == runner.create_ts)
        {
            Some(now) if now.actors != 0 || now.status != RunnerState::Draining => {
                if progress.is_live() {
                    progress.update(&format!("{} actors are left", now.actors));
                }
                tokio::time::sleep(LOOK).await;
            }
            _ => break,
        }
    }
    drop(progress);
    let done = format!(
        "runner {} has no actors: its process can be stopped",
        short_key(runner, &runners)
    );
    of.common.show(&json!({ "drained": runner.key }), &done)
}

pub(crate) async fn pools(args: &PoolsArgs) -> Outcome {
    let path_of = |of: &Of, name: &str| of.path(&format!("/pools/{}", percent_encode(name)));
    let shown = |pools: Vec<&PoolView>| {
        let row = |pool: &PoolView| {
            vec![
                cell(&pool.name),
                cell(&pool.runners),
                cell(&pool.actors),
                yes_or_no(pool.drain_on_version_upgrade),
                cell(&pool.serverless.as_ref().map(|to| &to.url)),
                yes_or_no(pool.allow_plain),
            ]
        };
        table(
            &[
                "POOL",
                "RUNNERS",
                "ACTORS",
                "DRAINS ON UPGRADE",
                "SERVERLESS",
                "ALLOWS PLAIN",
            ],
            &Vec::from_iter(pools.into_iter().map(row)),
        )
    };
    match &args.command {
        PoolsCommand::Ls { of } => {
            let client = of.common.remote.client()?;
            let list: PoolList<WithJson<PoolView>> = client.get(&of.path("/pools")).await?.value;
            of.common.show(
                &json!({ "pools": list.pools }),
                &shown(list.pools.iter().map(|pool| &pool.value).collect()),
            )
        }
        PoolsCommand::Set {
            name,
            serverless,
            header,
            lifespan,
            no_serverless,
            drain_on_upgrade,
            allow_plain,
            no_allow_plain,
            of,
        } => {
            let headers = headers(header)?;
            let server = serverless.as_deref().map(text::setting);
            let server =
                server.map(|url| json!({ "url": url, "headers": headers, "request_lifespan": lifespan }));
            let settings = json!({
                "drain_on_version_upgrade": drain_on_upgrade, "normal": no_serverless.then(Map::new), "serverless": server,
                "allow_plain": (*allow_plain || *no_allow_plain).then_some(*allow_plain),
            });
            let answer = of
                .common
                .remote
                .client()?
                .ask::<PoolDetails>(Method::PUT, &path_of(of, name), Some(&settings))
                .await?;
            // The last release ignores settings that it does not know.
            if (*allow_plain || *no_allow_plain) && answer.json["pool"]["allow_plain"].is_null() {
                return Err(Failure::failed(format!(
                    "pool {name:?} has the other settings, but none for plain runners: {UPGRADE}"
                )));
            }
            if serverless.is_some() && answer.names.is_empty() {
                say("note: the URL has named no actors yet. A call says why");
            }
            of.common.show(&answer.json, &shown(vec![&answer.pool]))
        }
        PoolsCommand::Remove { name, of } => {
            let answer = of
                .common
                .remote
                .client()?
                .request(Method::DELETE, &path_of(of, name), None)
                .await?;
            of.common.show(&answer, &format!("pool {name:?} has no settings"))
        }
    }
}

fn headers(given: &[String]) -> Outcome<Map<String, Value>> {
    let pairs = given.iter().map(|header| {
        let (name, value) = header.split_once(':')?;
        Some((name.trim().to_owned(), value.trim().into()))
    });
    // The error does not show the header, which may be secret.
    pairs
        .collect::<Option<_>>()
        .ok_or_else(|| Failure::usage("--header must be like 'x-rivet-token: VALUE'"))
}
