//! Runs the program of `dev --` and `up --` beside each node, and starts it again after a crash.

use std::time::Duration;

use clinch_client::HttpClient;
use clinch_types::NodeId;
use futures_util::future::{join_all, try_join_all};
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::time::Instant;

use super::Program;
use crate::exit::Outcome;
use crate::local::process::Process;
use crate::terminal::{announce, say};
use crate::typed::Ask as _;
use clinch_server::internal::model::{PoolDetails, RunnerList, RunnerState, RunnerView};

/// The first and the longest pause before a restart. A process that has run for the longest one gets the first again.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long the line `ready` waits for the runners, and how often it looks.
const CONNECT_MAX: Duration = Duration::from_secs(20);
const LOOK: Duration = Duration::from_millis(50);
/// Time between two checks whether the node of a runner runs.
const NODE_LOOK: Duration = Duration::from_secs(1);
/// How long a runner may take to end, besides the grace periods of its actors.
const STOP_MAX: Duration = Duration::from_secs(35);
/// How long it may wait for its running work, before it tells its node that it stops.
const WORK_MAX: Duration = Duration::from_secs(600);

/// See the module.
pub(crate) struct Supervisor {
    program: Program,
    serverless: Option<String>,
    is_json: bool,
    /// An admin token, if the gateways require one.
    token: Option<String>,
    runners: Vec<Runner>,
}

struct Runner {
    node: NodeId,
    gateway: String,
    process: Mutex<Option<Arc<Process>>>,
}

impl Runner {
    /// Returns when the port of its gateway is open, or when it is closed.
    async fn until_node_is(&self, running: bool) {
        loop {
            tokio::time::sleep(NODE_LOOK).await;
            let connected = tokio::net::TcpStream::connect(self.gateway.trim_start_matches("http://")).await;
            if connected.is_ok() == running {
                return;
            }
        }
    }
}

/// Whether the port of a URL takes connections.
async fn is_listening(url: &str) -> bool {
    let Ok(url) = url.trim().parse::<http::Uri>() else {
        return false;
    };
    let usual = if url.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    let address = format!(
        "{}:{}",
        url.host().unwrap_or_default(),
        url.port_u16().unwrap_or(usual)
    );
    let connected = tokio::time::timeout(NODE_LOOK, tokio::net::TcpStream::connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

impl Supervisor {
    /// Without a command it does nothing. A serverless program is one web server for all nodes.
    pub(crate) fn new(
        program: &Program,
        serverless: Option<String>,
        is_json: bool,
        gateways: Vec<(NodeId, String)>,
    ) -> Self {
        let count = if serverless.is_some() { 1 } else { gateways.len() };
        let runners = gateways.into_iter().take(count).filter(|_| program.is_given());
        Self {
            program: program.clone(),
            serverless,
            is_json,
            token: None,
            runners: runners
                .map(|(node, gateway)| Runner {
                    node,
                    gateway,
                    process: Mutex::default(),
                })
                .collect(),
        }
    }

    /// For gateways that require this admin token. The runners get it, too.
    pub(crate) fn with_token(self, token: Option<String>) -> Self {
        Self { token, ..self }
    }

    /// Starts the processes, and returns when they have connected, one has ended, or a while has passed. Returns the names of all
    /// TypeScript actors. Call it on the main thread.
    pub(crate) async fn start(&self) -> Outcome<Vec<String>> {
        let Some(first) = self.runners.first() else {
            return Ok(Vec::new());
        };
        let client = HttpClient::new(&first.gateway, self.token.clone(), CONNECT_MAX);
        if let Some(url) = &self.serverless {
            // A Worker cannot say that it is plain on purpose.
            let allows_plain = self.program.no_preload.then_some(true);
            let settings = json!({ "serverless": { "url": url }, "allow_plain": allows_plain });
            client
                .request(Method::PUT, "/pools/default", Some(&settings))
                .await?;
        }
        let processes = self
            .runners
            .iter()
            .map(|runner| self.spawn(runner))
            .collect::<Outcome<Vec<_>>>()?;
        let deadline = Instant::now() + CONNECT_MAX;
        while processes.iter().all(|process| process.exited().is_none()) && !self.are_connected(&client).await
        {
            if Instant::now() >= deadline {
                say(&match self.serverless {
                    Some(_) => format!(
                        "note: the URL of --serverless has not answered with actors within {CONNECT_MAX:?}. A call says why"
                    ),
                    None => format!(
                        "note: no runner has connected within {CONNECT_MAX:?}. The program must call `registry.start()`; one that calls \
                         `registry.serve()` or `registry.handler()` needs a web server and --serverless URL. A runner is refused if it \
                         has lost the preload in NODE_OPTIONS, or cannot use it: --no-preload admits it"
                    ),
                });
                break;
            }
            tokio::time::sleep(LOOK).await;
        }
        if processes.iter().any(|process| process.exited().is_some()) {
            say("note: the program has ended, so only the nodes are ready");
        }
        let pool = client
            .get::<PoolDetails>("/pools/default")
            .await
            .unwrap_or_default();
        Ok(pool.value.names)
    }

    async fn are_connected(&self, client: &HttpClient) -> bool {
        if let Some(url) = &self.serverless {
            // The pool may have the names of an earlier run.
            if !is_listening(url).await {
                return false;
            }
            // Setting the URL asks the program for its names.
            let settings = json!({ "serverless": { "url": url } });
            let set = client
                .ask::<PoolDetails>(Method::PUT, "/pools/default", Some(&settings))
                .await;
            return set.is_ok_and(|set| !set.names.is_empty());
        }
        let listed = client.get::<RunnerList>("/runners").await;
        // A gateway with tokens does not say.
        listed.map_or(true, |listed| listed.runners.len() >= self.runners.len())
    }

    fn spawn(&self, runner: &Runner) -> Outcome<Arc<Process>> {
        let mut command = self.program.command(&runner.gateway)?;
        super::variables::replace_local_engine(&mut command, &runner.gateway);
        command.envs(self.token.as_ref().map(|token| ("RIVET_TOKEN", token)));
        if self.is_json {
            command.stdout(std::io::stderr());
        }
        let process = Process::spawn(command.into()).map_err(|error| self.program.cannot_run(&error))?;
        Ok(runner.process.lock().insert(Arc::new(process)).clone())
    }

    /// The processes, for the line `ready`.
    pub(crate) fn json(&self) -> Value {
        let pid = |runner: &Runner| runner.process.lock().as_ref().map(|process| process.pid());
        self.runners
            .iter()
            .map(|runner| json!({ "node": runner.node, "pid": pid(runner) }))
            .collect()
    }

    /// Restarts each process that fails. Ends only with an error.
    pub(crate) async fn watch(&self) -> Outcome {
        try_join_all(self.runners.iter().map(|runner| self.restart(runner))).await?;
        std::future::pending().await
    }

    async fn restart(&self, runner: &Runner) -> Outcome {
        let (node, mut pause, mut process) = (runner.node, PAUSE_MIN, runner.process.lock().clone());
        while let Some(running) = process {
            let began = Instant::now();
            let status = tokio::select! {
                status = running.wait() => Some(status),
                () = runner.until_node_is(false), if self.serverless.is_none() => None,
            };
            running.end_group();
            match status {
                Some(status) if status.success() => {
                    say(&format!("the runner of node {node} has ended"));
                    break;
                }
                Some(status) => {
                    if began.elapsed() >= PAUSE_MAX {
                        pause = PAUSE_MIN;
                    }
                    say(&format!(
                        "the runner of node {node} has ended ({status}); it starts again in {pause:?}"
                    ));
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
                // It can save nothing, and would log an error for each attempt to connect.
                None => {
                    running.kill_group();
                    say(&format!(
                        "the runner of node {node} is stopped until its node runs again"
                    ));
                    runner.until_node_is(true).await;
                }
            }
            let started = self.spawn(runner)?;
            if self.is_json {
                announce(&json!({ "runner": { "node": node, "pid": started.pid() } }).to_string());
            }
            process = Some(started);
        }
        Ok(())
    }

    /// Lets the runners save their actors and end.
    pub(crate) async fn stop(&self) {
        let processes = Vec::from_iter(
            self.runners
                .iter()
                .filter_map(|runner| runner.process.lock().take()),
        );
        join_all(
            processes
                .iter()
                .map(|process| process.stop_group(self.patience())),
        )
        .await;
    }

    /// Returns when the runners have had enough time to end.
    async fn patience(&self) {
        let began = tokio::time::Instant::now();
        let is_stopping = |runner: &RunnerView| {
            runner.actors != 0 && (runner.status == RunnerState::Draining || began.elapsed() < WORK_MAX)
        };
        tokio::time::sleep(NODE_LOOK).await;
        while self.listed().await.iter().flatten().any(is_stopping) {
            tokio::time::sleep(NODE_LOOK).await;
        }
        tokio::time::sleep(STOP_MAX).await;
    }

    /// The connected runners. A gateway with tokens does not say.
    async fn listed(&self) -> Option<Vec<RunnerView>> {
        for runner in &self.runners {
            let client = HttpClient::new(&runner.gateway, self.token.clone(), CONNECT_MAX);
            if let Ok(listed) = client.get::<RunnerList>("/runners").await {
                return Some(listed.value.runners);
            }
        }
        None
    }
}
