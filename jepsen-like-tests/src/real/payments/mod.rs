//! TypeScript actors in a real run: wallets on durable runners, which get payments with idempotency keys and charge a provider.
//!
//! Invariant: each wallet has one client, which repeats a payment under its key until the answer is final.

mod provider;
mod runner;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_client::HttpClient;
use clinch_types::{code, group};
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::provider::Charges;
use self::runner::Runner;
use super::finding::{Finding, RECOVERS};
use super::site::{Members, Site, until};

const ONCE: &str = "a payment with a key takes effect at most once (G5)";
const KEPT: &str = "an answered payment is kept (G1)";
const COMMITTED: &str = "a charge leaves only after the changes before it are committed (G6)";

const RUNNERS: usize = 3;
const WALLETS: usize = 8;
const CALL_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

/// The options of a run for its runners.
#[derive(Debug, clap::Args)]
pub(super) struct PaymentArgs {
    /// A folder `node_modules` with RivetKit: adds durable runners, payments and their faults. Needs Node.js 26
    #[arg(long, value_name = "DIR")]
    pub(super) rivetkit: Option<PathBuf>,
    /// The program whose preload the runners get; default: that of the nodes
    #[arg(long, value_name = "PATH", requires = "rivetkit")]
    runner_program: Option<PathBuf>,
}

/// When a wallet charges the provider.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
enum Order {
    RecordFirst,
    ChargeFirst,
    InTransaction,
}

impl Order {
    fn of(id: u64) -> Self {
        [Self::RecordFirst, Self::ChargeFirst, Self::InTransaction][(id % 3) as usize]
    }
}

/// What the clients of the wallets share.
struct Ledger {
    members: Members,
    last_id: AtomicU64,
    /// They go to the gateways in turns.
    requests: AtomicU64,
    charges: Charges,
    /// The payments of each wallet, and whether they were acknowledged.
    payments: Mutex<[BTreeMap<u64, bool>; WALLETS]>,
    last_error: Mutex<String>,
    finding: Mutex<Option<Finding>>,
}

/// Runners, provider and clients. Dropping it ends them.
pub(super) struct Payments {
    pub(super) runners: Vec<Arc<Runner>>,
    ledger: Arc<Ledger>,
    stop_paying: CancellationToken,
    _tasks: JoinSet<()>,
}

impl PaymentArgs {
    /// Starts nothing without `--rivetkit`.
    pub(super) async fn start(&self, site: &Site, program: &PathBuf) -> anyhow::Result<Option<Payments>> {
        let Some(modules) = &self.rivetkit else {
            return Ok(None);
        };
        ensure!(
            modules.join("rivetkit").is_dir(),
            "--rivetkit {} has no package rivetkit: give the folder node_modules of `npm install rivetkit`",
            modules.display()
        );
        let program = self
            .runner_program
            .as_ref()
            .unwrap_or(program)
            .canonicalize()
            .context("--runner-program")?;
        let dir = site.cluster.dir().join("runners");
        std::fs::create_dir(&dir)?;
        std::os::unix::fs::symlink(modules.canonicalize()?, dir.join("node_modules"))?;
        std::fs::write(dir.join("server.mjs"), include_str!("server.mjs"))?;
        let ledger = Arc::new(Ledger {
            members: site.members.clone(),
            last_id: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            charges: Charges::default(),
            payments: Mutex::default(),
            last_error: Mutex::default(),
            finding: Mutex::default(),
        });
        let (listener, mut tasks) = (TcpListener::bind("127.0.0.1:0").await?, JoinSet::new());
        let provider_port = listener.local_addr()?.port();
        tasks.spawn(provider::serve(listener, ledger.charges.clone()));
        let runners = Vec::from_iter((0..RUNNERS).map(|number| {
            Arc::new(Runner {
                number,
                program: program.clone(),
                dir: dir.clone(),
                provider_port,
                members: site.members.clone(),
                process: Mutex::default(),
            })
        }));
        for runner in runners.clone() {
            tasks.spawn(async move { runner.supervise().await });
        }
        until(RECOVERS, async || {
            let listed = ledger
                .gateway()
                .request(http::Method::GET, "/runners", None)
                .await
                .map_err(|error| error.to_string())?;
            (0..RUNNERS)
                .all(|number| listed["runners"][number]["durable"] == true)
                .then_some(())
                .ok_or(format!(
                    "fewer than {RUNNERS} runners are durable: see {}",
                    dir.display()
                ))
        })
        .await?;
        let stop_paying = CancellationToken::new();
        for wallet in 0..WALLETS {
            let (ledger, stop) = (ledger.clone(), stop_paying.clone());
            tasks.spawn(async move {
                stop.run_until_cancelled(ledger.pay(wallet)).await;
            });
        }
        Ok(Some(Payments {
            runners,
            ledger,
            stop_paying,
            _tasks: tasks,
        }))
    }
}

impl Ledger {
    fn gateway(&self) -> HttpClient {
        let members = self.members.lock();
        let member = members
            .values()
            .nth(self.requests.fetch_add(1, Ordering::Relaxed) as usize % members.len())
            .expect("a cluster has members");
        HttpClient::new(&format!("http://{}", member.place.gateway), None, CALL_MAX)
    }

    async fn pay(&self, wallet: usize) {
        // The last payment that the state must have, and why.
        let mut known = (0, KEPT);
        loop {
            let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
            self.payments.lock()[wallet].insert(id, false);
            if let Some(highest) = self.attempts(wallet, id).await {
                if highest < known.0 {
                    let text = format!(
                        "payment {id} has found the state of wallet {wallet} at {highest}, without payment {}",
                        known.0
                    );
                    self.finding.lock().get_or_insert(Finding::new(known.1, text));
                }
                self.payments.lock()[wallet].insert(id, true);
                known = (id, KEPT);
            } else if Order::of(id) == Order::RecordFirst && self.charges.lock().contains_key(&id) {
                known = (id, COMMITTED);
            }
        }
    }

    /// The answer to a payment, or `None` if its outcome stays unknown.
    async fn attempts(&self, wallet: usize, id: u64) -> Option<u64> {
        let (key, args) = ([wallet.to_string()], json!([id, Order::of(id)]).to_string());
        loop {
            tokio::time::sleep(PAUSE).await;
            match self
                .gateway()
                .call_idempotent("wallet", &key, "pay", &args, &id.to_string())
                .await
            {
                Ok((answer, _)) => return answer.as_u64(),
                Err(error) => {
                    *self.last_error.lock() = error.to_string();
                    if error.group != group::GUARD || error.code == code::ANSWER_LOST {
                        return None;
                    }
                }
            }
        }
    }
}

impl Payments {
    /// Waits until each wallet has answered a new payment. Fails if a law is broken so far.
    pub(super) async fn served(&self) -> anyhow::Result<()> {
        let (ledger, from) = (&self.ledger, self.ledger.last_id.load(Ordering::Relaxed) + 1);
        until(RECOVERS, async || {
            let silent = ledger
                .payments
                .lock()
                .iter()
                .position(|payments| !payments.range(from..).any(|(_, is_answered)| *is_answered));
            silent.map_or(Ok(()), |wallet| {
                Err(format!(
                    "wallet {wallet} answers no payment: {}",
                    ledger.last_error.lock()
                ))
            })
        })
        .await?;
        if let Some((id, count)) = ledger.charges.lock().iter().find(|(_, count)| **count > 1) {
            return Err(Finding::new(
                ONCE,
                format!("payment {id} ({:?}) was charged {count} times", Order::of(*id)),
            )
            .into());
        }
        ledger
            .finding
            .lock()
            .take()
            .map_or(Ok(()), |finding| Err(finding.into()))
    }

    /// Compares the answers, the charges and the rows, and ends the runners.
    pub(super) async fn end(self) -> anyhow::Result<()> {
        self.stop_paying.cancel();
        // In this order, because the last payments may still run.
        let wallets = self.ledger.payments.lock().clone();
        let charges = self.ledger.charges.lock().clone();
        for (wallet, payments) in wallets.iter().enumerate() {
            let read = async || {
                self.ledger
                    .gateway()
                    .call("wallet", &[wallet.to_string()], "rows", json!([]))
                    .await
                    .map_err(|error| format!("wallet {wallet}: {error}"))
            };
            let ids: Vec<u64> = serde_json::from_value(until(RECOVERS, read).await?)?;
            for (id, is_answered) in payments {
                let (rows, charged) = (
                    ids.iter().filter(|row| *row == id).count(),
                    charges.get(id).copied().unwrap_or(0),
                );
                let law = match (rows, charged) {
                    (2.., _) | (_, 2..) => ONCE,
                    (0, _) | (_, 0) if *is_answered => KEPT,
                    (0, 1) if Order::of(*id) == Order::RecordFirst => COMMITTED,
                    _ => continue,
                };
                return Err(Finding::new(
                    law,
                    format!(
                        "payment {id} ({:?}) of wallet {wallet} has {rows} rows and {charged} charges",
                        Order::of(*id)
                    ),
                )
                .into());
            }
        }
        let all = || wallets.iter().flat_map(BTreeMap::values);
        println!(
            "payments: {} sent, {} acknowledged, {} charged",
            all().count(),
            all().filter(|is_answered| **is_answered).count(),
            charges.len()
        );
        Ok(())
    }
}
