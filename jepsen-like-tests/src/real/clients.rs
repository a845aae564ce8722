//! The clients of a round: Rust clients that find the owners, HTTP clients of single gateways, and a prober that reads from single
//! nodes, so that a replaced owner is asked, too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch_client::{Client, ClientConfig, Cluster};
use clinch_types::{NodeId, SessionId};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::finding::RECOVERS;
use super::payments::Payments;
use super::site::{Members, Site, until};
use crate::bed::keys;
use crate::doors::{Direct, Door, Gateway, Wire};
use crate::history::{Op, Outcome};
use crate::workload::Calls;

/// The name of the prober in histories.
pub(super) const PROBER: &str = "prober";
/// Timeout of a call.
const CALL_MAX: Duration = Duration::from_secs(3);
/// Number of counters. Their keys begin with `k`.
const COUNTERS: usize = 24;
/// The other actors, by the first letter of their keys: registers, lists, stamps, schedules, sums that are destroyed, accounts.
const OTHERS: [char; 6] = ['r', 'l', 's', 't', 'd', 'b'];
/// Number of actors of each of these kinds.
const EACH: i64 = 3;
/// Time after the last fault in which schedules that are overdue fire.
const REST: Duration = Duration::from_secs(3);

/// The way in which a client calls.
#[derive(Clone)]
enum Manner {
    Roaming(Cluster),
    Http,
    Probing(Direct),
}

/// Running clients.
pub(super) struct Clients {
    pub(super) client: Client,
    pub(super) counters: Arc<Vec<String>>,
    pub(super) payments: Option<Payments>,
    all: Arc<Vec<String>>,
    calls: Calls,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Clients {
    pub(super) async fn start(
        site: &Site,
        calls: &Calls,
        has_test_actors: bool,
        payments: Option<Payments>,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let seeds: Vec<String> = site
            .members
            .lock()
            .values()
            .map(|member| member.place.advertise.to_string())
            .collect();
        let config = ClientConfig {
            seeds: seeds.clone(),
            ..site.cluster.client_config()?
        };
        let counters = keys("k", COUNTERS);
        let others = OTHERS.iter().filter(|_| has_test_actors);
        let others = others.flat_map(|letter| (0..EACH).map(move |number| format!("{letter}{number}")));
        let clients = Self {
            client: Client::connect(config).await?,
            all: Arc::new(counters.iter().cloned().chain(others).collect()),
            counters: Arc::new(counters),
            payments,
            calls: calls.clone(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        let direct = Direct::to(
            NodeId(1),
            seeds[0].clone(),
            Wire::new(&site.cluster)?,
            SessionId(seed.into()),
        );
        let roaming = std::iter::repeat_n(Manner::Roaming(clients.client.cluster().clone()), 6);
        let manners = roaming
            .chain(std::iter::repeat_n(Manner::Http, 4))
            .chain([Manner::Probing(direct)]);
        for (number, manner) in (0u64..).zip(manners) {
            let caller = Caller {
                number,
                // Gateways answer with numbers only for counters.
                keys: if matches!(manner, Manner::Http) {
                    &clients.counters
                } else {
                    &clients.all
                }
                .clone(),
                manner,
                members: site.members.clone(),
                gateways: BTreeMap::new(),
                seen: BTreeMap::new(),
                calls: calls.clone(),
                rng: StdRng::seed_from_u64(seed.rotate_left(8) ^ number),
            };
            clients.tasks.spawn(caller.run(clients.stop.clone()));
        }
        Ok(clients)
    }

    /// Stops the clients, each after its current call.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Stops the clients, waits until all payments have arrived, and reads every actor.
    pub(super) async fn end(&mut self) -> anyhow::Result<()> {
        if let Some(payments) = self.payments.take() {
            payments.end().await?;
        }
        self.stop().await;
        tokio::time::sleep(REST).await;
        let door = Door::Roaming(self.client.cluster().clone());
        until(RECOVERS, async || {
            let balances = read(
                &self.calls,
                &door,
                self.all.iter().filter(|key| key.starts_with('b')),
            )
            .await?;
            let missing = -balances.iter().sum::<i64>();
            (missing == 0)
                .then_some(())
                .ok_or(format!("payments of {missing} have not arrived"))
        })
        .await?;
        until(RECOVERS, async || {
            read(&self.calls, &door, self.all.iter()).await.map(drop)
        })
        .await
    }

    /// Waits until every actor answers.
    pub(super) async fn served(&self) -> anyhow::Result<()> {
        if let Some(payments) = &self.payments {
            payments.served().await?;
        }
        let door = Door::Roaming(self.client.cluster().clone());
        until(RECOVERS, async || {
            read(&self.calls, &door, self.all.iter()).await.map(drop)
        })
        .await
    }
}

/// Reads these actors, all at once.
pub(super) async fn read(
    calls: &Calls,
    door: &Door,
    keys: impl Iterator<Item = &String>,
) -> Result<Vec<i64>, String> {
    let reads = keys.map(async |key| {
        let answer = calls.call(door, "reader", key, look(key), CALL_MAX).await;
        match answer.outcome {
            Outcome::Ok(value) => Ok(value),
            Outcome::Fail | Outcome::Unknown => {
                Err(format!("actor {key}: {}", answer.error.unwrap_or_default()))
            }
        }
    });
    futures_util::future::join_all(reads).await.into_iter().collect()
}

/// The read of an actor.
fn look(key: &str) -> Op {
    match key.chars().next() {
        Some('r') => Op::Get,
        Some('l') => Op::List,
        Some('s') => Op::Stamps,
        Some('t') => Op::Fired,
        Some('d') => Op::Sum,
        Some('b') => Op::Account,
        _ => Op::Read,
    }
}

/// One client.
struct Caller {
    number: u64,
    manner: Manner,
    keys: Arc<Vec<String>>,
    members: Members,
    gateways: BTreeMap<NodeId, Door>,
    /// The last known value of each actor, for compare-and-set.
    seen: BTreeMap<String, i64>,
    calls: Calls,
    rng: StdRng,
}

impl Caller {
    async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let key = self
                .keys
                .choose(&mut self.rng)
                .expect("there are counters")
                .clone();
            let door = self.door();
            let (name, op) = match self.manner {
                Manner::Probing(_) => (PROBER.to_owned(), look(&key)),
                Manner::Roaming(_) | Manner::Http => {
                    (format!("{}-{}", self.number, door.name()), self.draw(&key))
                }
            };
            let answer = self.calls.call(&door, &name, &key, op, CALL_MAX).await;
            if let Outcome::Ok(value) = answer.outcome {
                self.seen.insert(key, value);
            }
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(5..50))).await;
        }
    }

    fn door(&mut self) -> Door {
        let members = self.members.lock();
        let (&node, member) = members
            .iter()
            .choose(&mut self.rng)
            .expect("a cluster has members");
        match &self.manner {
            Manner::Roaming(cluster) => Door::Roaming(cluster.clone()),
            Manner::Probing(direct) => {
                Door::Direct(direct.turned_to(node, member.place.advertise.to_string()))
            }
            Manner::Http => {
                let open =
                    || Door::Gateway(Gateway::to(node, format!("http://{}", member.place.gateway)).into());
                self.gateways.entry(node).or_insert_with(open).clone()
            }
        }
    }

    fn draw(&mut self, key: &str) -> Op {
        if self.rng.random_bool(0.4) {
            return look(key);
        }
        let number = self.calls.number();
        match look(key) {
            Op::Get if self.rng.random_bool(0.5) => Op::Cas(self.seen.get(key).copied().unwrap_or(0), number),
            Op::Get => Op::Write(number),
            Op::List => Op::Append(number),
            Op::Stamps => Op::Stamp(number),
            Op::Fired => Op::Remind(number, self.rng.random_range(0..1000)),
            Op::Sum if self.rng.random_bool(0.1) => Op::End,
            Op::Sum => Op::Add(number),
            Op::Account => {
                let own: i64 = key[1..].parse().expect("a letter and a number");
                Op::Pay(number, (own + self.rng.random_range(1..EACH)) % EACH)
            }
            _ => Op::Increment(number),
        }
    }
}
