//! `clinch runners` and `clinch pools`: the processes that run TypeScript actors, and the settings that they share.

use std::time::Duration;

use clap::Subcommand;
use clinch_client::{HttpClient, percent_encode};
use clinch_types::text;
use http::Method;
use serde_json::{Map, Value, json};

use super::status::cell;
use crate::cli::exit::{Failure, Outcome};
use crate::cli::remote::Common;
use crate::cli::terminal::{Progress, print, say, table};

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
        /// URL of a web server with `registry.handler()`; nodes ask it to run actors
        #[arg(long, value_name = "URL")]
        serverless: Option<String>,
        /// Header of the requests to it; may be repeated
        #[arg(long, value_name = "NAME: VALUE", requires = "serverless")]
        header: Vec<String>,
        /// Seconds that one request to it may last [default: 300]
        #[arg(long, value_name = "SECONDS", requires = "serverless")]
        lifespan: Option<u32>,
        /// Its runners connect by themselves
        #[arg(long, conflicts_with = "serverless")]
        no_serverless: bool,
        /// Whether actors leave a runner when one with a higher version connects
        #[arg(long, value_name = "true|false")]
        drain_on_upgrade: Option<bool>,
        #[command(flatten)]
        of: Of,
    },
    /// Forget the settings of a pool; its actors stay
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

    /// The items of a list.
    async fn list(&self, client: &HttpClient, what: &str) -> Outcome<Vec<Value>> {
        let mut answer = client
            .request(Method::GET, &self.path(&format!("/{what}")), None)
            .await?;
        Ok(serde_json::from_value(answer[what].take()).unwrap_or_default())
    }

    fn show(&self, answer: &Value, text: &str) -> Outcome {
        print(&if self.common.json {
            answer.to_string()
        } else {
            text.to_owned()
        })
    }
}

fn yes_or_no(value: &Value) -> String {
    if *value == true { "yes" } else { "no" }.to_owned()
}

fn short_key(runner: &Value) -> String {
    cell(&runner["key"]).chars().take(KEY_SHOWN).collect()
}

pub(crate) async fn runners(args: &RunnersArgs) -> Outcome {
    match &args.command {
        RunnersCommand::Ls { of } => {
            let runners = of.list(&of.common.remote.client()?, "runners").await?;
            let row = |runner: &Value| {
                let [namespace, pool, version, node, actors, status] =
                    ["namespace_id", "pool_name", "version", "node", "actors", "status"]
                        .map(|name| cell(&runner[name]));
                vec![
                    short_key(runner),
                    pool,
                    version,
                    yes_or_no(&runner["durable"]),
                    node,
                    actors,
                    status,
                    namespace,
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
            of.show(
                &json!({ "runners": runners }),
                &table(&head, &Vec::from_iter(runners.iter().map(row))),
            )?;
            if runners.is_empty() {
                say("no runner is connected: start one, as in `clinch runner -- node server.mjs`");
            }
            for (runner, name) in runners
                .iter()
                .flat_map(|runner| hidden_names(runner).map(move |name| (runner, name)))
            {
                say(&format!(
                    "note: runner {} gets no calls for {name}: the nodes have a Rust actor of this name",
                    short_key(runner)
                ));
            }
            Ok(())
        }
        RunnersCommand::Drain { runner, of } => drain(text::setting(runner), of).await,
    }
}

fn hidden_names(runner: &Value) -> impl Iterator<Item = &Value> {
    runner["hidden_names"].as_array().into_iter().flatten()
}

async fn drain(wanted: &str, of: &Of) -> Outcome {
    let client = of.common.remote.client()?;
    let runners = of.list(&client, "runners").await?;
    let is_meant = |runner: &&Value| {
        !wanted.is_empty() && runner["key"].as_str().is_some_and(|key| key.starts_with(wanted))
    };
    let exact = runners.iter().find(|runner| runner["key"] == wanted);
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
    let [key, namespace] =
        ["key", "namespace_id"].map(|name| percent_encode(runner[name].as_str().unwrap_or_default()));
    client
        .request(
            Method::POST,
            &format!("/runners/{key}/drain?namespace={namespace}"),
            None,
        )
        .await?;
    let is_peer = |other: &&Value| {
        ["pool_name", "namespace_id"]
            .iter()
            .all(|name| other[name] == runner[name])
    };
    if !runners
        .iter()
        .filter(is_peer)
        .any(|other| other["key"] != runner["key"] && other["status"] == "ready")
    {
        say("note: its pool has no other runner, so calls wait until one connects");
    }
    let mut progress = Progress::new();
    loop {
        let runners = of.list(&client, "runners").await?;
        match runners
            .iter()
            .find(|other| other["key"] == runner["key"] && other["create_ts"] == runner["create_ts"])
        {
            Some(now) if now["actors"] != 0 || now["status"] != "draining" => {
                if progress.is_live() {
                    progress.update(&format!("{} actors are left", now["actors"]));
                }
                tokio::time::sleep(LOOK).await;
            }
            _ => break,
        }
    }
    drop(progress);
    let done = format!(
        "runner {} has no actors: its process can be stopped",
        short_key(runner)
    );
    of.show(&json!({ "drained": runner["key"] }), &done)
}

pub(crate) async fn pools(args: &PoolsArgs) -> Outcome {
    let path_of = |of: &Of, name: &str| of.path(&format!("/pools/{}", percent_encode(name)));
    let shown = |pools: &[Value]| {
        let row = |pool: &Value| {
            let [name, runners, actors] = ["name", "runners", "actors"].map(|name| cell(&pool[name]));
            vec![
                name,
                runners,
                actors,
                yes_or_no(&pool["drain_on_version_upgrade"]),
                cell(&pool["serverless"]["url"]),
            ]
        };
        table(
            &["POOL", "RUNNERS", "ACTORS", "DRAINS ON UPGRADE", "SERVERLESS"],
            &Vec::from_iter(pools.iter().map(row)),
        )
    };
    match &args.command {
        PoolsCommand::Ls { of } => {
            let pools = of.list(&of.common.remote.client()?, "pools").await?;
            of.show(&json!({ "pools": pools }), &shown(&pools))
        }
        PoolsCommand::Set {
            name,
            serverless,
            header,
            lifespan,
            no_serverless,
            drain_on_upgrade,
            of,
        } => {
            let mut settings = json!({ "drain_on_version_upgrade": drain_on_upgrade, "normal": no_serverless.then(Map::new) });
            if let Some(url) = serverless {
                settings["serverless"] = json!({ "url": text::setting(url), "headers": headers(header)?, "request_lifespan": lifespan });
            }
            let answer = of
                .common
                .remote
                .client()?
                .request(Method::PUT, &path_of(of, name), Some(&settings))
                .await?;
            if serverless.is_some() && answer["names"] == json!([]) {
                say("note: the URL has named no actors yet. A call says why");
            }
            of.show(&answer, &shown(std::slice::from_ref(&answer["pool"])))
        }
        PoolsCommand::Remove { name, of } => {
            let answer = of
                .common
                .remote
                .client()?
                .request(Method::DELETE, &path_of(of, name), None)
                .await?;
            of.show(&answer, &format!("pool {name:?} has no settings"))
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
