//! A shop with SQL, sends, schedules and workflows, whose namespace is set back to earlier cuts during all faults.
//!
//! Its provider charges once for each key, and each key names its sale. Its customer repeats some sales, also those that a restore has undone.
//! Not here: the laws at rest (`laws`), the restores (`operator`).

mod actors;
mod laws;
mod operator;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch::simulate::{Machine, Simulation};
use clinch::{Client, Cluster, Consistency, Error, Registry};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::sleep;

pub(super) use self::actors::Provider;
use self::actors::{FUND, TILLS, Till, Voucher};
use self::operator::Operator;
use super::backups::command::Gateways;
use super::clients::Crew;
use super::clients::callers::request;
use super::fired::Fired;
use super::nemesis::Nemesis;
use super::run::RECOVERY_MAX;
use super::{Broken, Fault, limits};

const NAMESPACE: &str = "shop";
/// So many sales in a row have each kind of payment at each till.
const ROUND: i64 = 15;
/// Timeouts of a call, with and without faults.
const CALL_MAX: Duration = Duration::from_secs(1);
const LAST_CALL_MAX: Duration = Duration::from_secs(20);
/// Seconds in which the last sends, schedules and workflows must end.
const END_MAX_S: u64 = 30;

/// Adds the actors of the shop.
pub(super) fn register(registry: Registry, provider: &Provider) -> Registry {
    registry.actor::<Till>().actor::<Voucher>().data(provider.clone())
}

/// What the customer and the operator know.
#[derive(Default)]
struct Known {
    /// The number of the newest sale.
    newest: i64,
    /// The sales that the books must have.
    certain: BTreeSet<i64>,
    is_restoring: bool,
    /// For each finished restore, the acknowledged sales that it was allowed to undo.
    restores: Vec<BTreeSet<i64>>,
    /// Why the present restore has last failed.
    last_error: Option<String>,
    /// The first violation of [`laws::WHOLE`] during the run.
    problem: Option<String>,
    fired: Fired,
}

impl Known {
    fn next_sale(&mut self) -> i64 {
        self.newest += 1;
        self.newest
    }

    fn begin_restore(&mut self) {
        (self.is_restoring, self.last_error) = (true, None);
    }

    fn end_restore(&mut self, certain: BTreeSet<i64>) {
        self.restores.push(&self.certain - &certain);
        (self.is_restoring, self.certain) = (false, certain);
    }
}

#[derive(Clone)]
struct Customer {
    cluster: Cluster,
    known: Arc<Mutex<Known>>,
}

impl Customer {
    async fn buy(&self, sale: i64, timeout: Duration) -> Result<(), Error> {
        let call = self
            .cluster
            .get::<Till>(sale % TILLS)
            .sell(sale)
            .idempotency_key(sale.to_string())
            .timeout(timeout);
        let restores = self.known.lock().restores.len();
        match call.await {
            Err(error) if error.is("user", "spoilt") => return Ok(()),
            other => other?,
        }
        let mut known = self.known.lock();
        if !known.is_restoring && known.restores.len() == restores {
            known.certain.insert(sale);
        }
        Ok(())
    }

    /// Makes new sales, which must all succeed.
    async fn buy_round(&self) -> Result<(), Error> {
        let sales = Vec::from_iter((0..ROUND).map(|_| self.known.lock().next_sale()));
        try_join_all(sales.into_iter().map(|sale| self.buy(sale, LAST_CALL_MAX)))
            .await
            .map(drop)
    }

    /// Buys until the faults end, and reads each till while it sells.
    async fn run(self, mut rng: StdRng, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Relaxed) {
            let sale = match rng.random_ratio(1, 5) {
                true => self.known.lock().newest - rng.random_range(0..ROUND),
                false => self.known.lock().next_sale(),
            };
            let consistency = match rng.random_ratio(1, 3) {
                true => Consistency::Linearizable,
                false => Consistency::Stale { max_age_ms: 5000 },
            };
            let read = async {
                sleep(Duration::from_millis(rng.random_range(0..30))).await;
                self.cluster
                    .get::<Till>(sale % TILLS)
                    .agrees()
                    .consistency(consistency)
                    .timeout(CALL_MAX)
                    .await
            };
            let (bought, agrees) = tokio::join!(self.buy(sale, CALL_MAX), read);
            let mut errors = bought.as_ref().err().into_iter().chain(agrees.as_ref().err());
            // No schedule can be set while the clocks differ too much.
            let is_refusal = |error: &Error| {
                error.is("storage", "full")
                    || error.is("guard", "service_unavailable")
                        && error.message().starts_with("no schedule can be set")
            };
            if matches!(agrees, Ok(false))
                || errors.any(|error| !error.is_perhaps() && !error.is_retryable() && !is_refusal(error))
            {
                self.known.lock().problem.get_or_insert(format!(
                    "sale {sale} gives {bought:?}, and a read ({consistency:?}) of whether rows and state agree gives {agrees:?}"
                ));
            }
            sleep(Duration::from_millis(rng.random_range(0..500))).await;
        }
    }
}

/// The shop of one run.
pub(super) struct RestoredShop {
    pub(super) machine: Machine,
    customer: Customer,
    provider: Provider,
    gateways: Arc<Gateways>,
    tasks: [JoinHandle<()>; 2],
}

impl RestoredShop {
    /// Opens the shop, and takes a first cut. Under some faults no other backup succeeds.
    pub(super) fn begin(sim: &mut Simulation, crew: &Crew, has_two_homes: bool) -> anyhow::Result<Self> {
        let mut rng = StdRng::seed_from_u64(sim.seed() ^ 0x7368_6f70);
        let mut namespace = json!({ "name": NAMESPACE });
        if has_two_homes {
            namespace["region"] = json!(if rng.random() { "eu" } else { "us" });
        }
        let (node, body) = (sim.node(0).context("node 1 is off")?, namespace.to_string());
        let answer = sim.wait(sim.machine(0), async move {
            request(&node, "PUT", "/namespaces", &body).await
        })??;
        ensure!(
            answer.status == 200,
            "the namespace of the shop is refused: {answer}"
        );
        let machine = sim.add_machine()?;
        let mut config = sim.client_config(machine, sim.addresses().to_vec());
        // Each simulation counts its sessions from 1, also that of a cluster which is restored from this one.
        config.session = Some(clinch_types::SessionId(rng.random()));
        let (gateways, provider) = (
            Arc::new(Gateways::new(rng.random(), Arc::default())),
            crew.provider.clone(),
        );
        let operator = Operator {
            gateways: gateways.clone(),
            clock: Box::new(sim.world().clock(machine)),
            rng: Mutex::new(StdRng::from_rng(&mut rng)),
            known: Arc::default(),
            stop: crew.stop.clone(),
        };
        gateways.clone().wait(sim, machine, |_| {}, async move {
            let client = Client::connect(config).await?;
            let customer = Customer {
                cluster: client.cluster().in_namespace(NAMESPACE),
                known: operator.known.clone(),
            };
            // The client lives as long as its machine.
            tokio::spawn(async move {
                let _client = client;
                std::future::pending::<()>().await;
            });
            let (_, fund) = customer.cluster.get::<Till>(FUND).agrees().meta().await?;
            for key in 0..TILLS {
                customer.cluster.get::<Till>(key).open(fund.actor).await?;
            }
            customer.buy_round().await?;
            let image = operator.export().await.context("the first backup of the shop")?;
            let tasks = [
                tokio::spawn(customer.clone().run(rng, operator.stop.clone())),
                tokio::spawn(operator.run(image)),
            ];
            Ok(Self {
                machine,
                customer,
                provider,
                gateways,
                tasks,
            })
        })?
    }

    /// Carries the requests of the operator to the nodes. Call it with each step.
    pub(super) fn tend(&self, sim: &mut Simulation) {
        self.gateways.carry(sim);
    }

    /// After the faults: waits for the last restore, and makes the last sales.
    pub(super) fn close(
        &self,
        sim: &mut Simulation,
        nemesis: &mut Nemesis,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        let until = sim.now() + RECOVERY_MAX;
        while self.customer.known.lock().is_restoring && sim.now() < until {
            nemesis.tend(sim);
            self.tend(sim);
            sim.step();
        }
        self.tasks.iter().for_each(JoinHandle::abort);
        let customer = self.customer.clone();
        let problem = if customer.known.lock().is_restoring {
            let error = customer.known.lock().last_error.take();
            Some(format!(
                "a restore has not ended {RECOVERY_MAX:?} after the recovery; its last error: {error:?}"
            ))
        } else {
            let sales = async move { customer.buy_round().await };
            let bought = self
                .gateways
                .clone()
                .wait(sim, self.machine, |sim| nemesis.tend(sim), sales)?;
            bought
                .err()
                .map(|error| format!("one of the last sales fails: {error}"))
        };
        broken.extend(problem.map(|text| Broken {
            law: laws::SERVES.into(),
            text,
        }));
        Ok(())
    }

    /// Checks the books, and counts what the restores have done.
    pub(super) fn audit(
        self,
        sim: &mut Simulation,
        fired: &mut Fired,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        let known = std::mem::take(&mut *self.customer.known.lock());
        broken.extend(known.problem.map(|text| Broken {
            law: laws::WHOLE.into(),
            text,
        }));
        let (until, mut was_right) = (sim.now() + Duration::from_secs(END_MAX_S), false);
        let tills = loop {
            let reads = (0..=FUND).map(|key| {
                self.customer
                    .cluster
                    .get::<Till>(key)
                    .books()
                    .timeout(LAST_CALL_MAX)
            });
            let reads = Vec::from_iter(reads);
            let tills = match sim.wait(self.machine, async {
                try_join_all(reads.into_iter().map(IntoFuture::into_future)).await
            })? {
                Ok(tills) => tills,
                Err(error) => {
                    broken.push(Broken {
                        law: laws::SERVES.into(),
                        text: format!("the books cannot be read: {error}"),
                    });
                    return Ok(());
                }
            };
            let was_upgraded = !limits::begins_with_newest_layout(sim.seed());
            let wrong = laws::check(&tills, &self.provider.0.lock(), &known.certain, was_upgraded);
            // They must stay right: a doubled send may be the last one.
            if was_right || sim.now() > until {
                broken.extend(wrong);
                break tills;
            }
            was_right = wrong.is_empty();
            sim.advance(Duration::from_secs(1));
        };
        let sold = BTreeSet::from_iter(tills.iter().flat_map(|till| &till.sales).map(|(sale, _)| *sale));
        let charges = self.provider.0.lock();
        for undone in known.restores.iter().map(|allowed| allowed - &sold) {
            fired.count(Fault::NamespaceRestore);
            fired.add("namespace-restore-undid-sales", (!undone.is_empty()).into());
            fired.add(
                "charged-sale-undone",
                charges
                    .sales
                    .values()
                    .filter(|sale| undone.contains(sale))
                    .count() as u64,
            );
        }
        fired.add("charge-repeated", charges.repeated);
        let changed = charges.automatic.len().saturating_sub(charges.sales.len());
        fired.add("charge-repeated-with-new-automatic-key", changed as u64);
        known
            .fired
            .into_map()
            .iter()
            .for_each(|(name, times)| fired.add(name, *times));
        Ok(())
    }
}
