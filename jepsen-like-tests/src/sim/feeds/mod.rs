//! Consumers of feeds that crash, stall and repeat pages, and the counters that they follow.
//!
//! A61: after healing, each consumer equals a search, also after a promotion. So nothing is left of a destroyed actor.
//! A62: the laws of each page (`table`). That calls succeed beside a stalled consumer is A13.
//! Not here: faults that are aimed at a feed (`aimed`), the law of views (`views`).

mod aimed;
mod table;
mod views;

use std::sync::Arc;
use std::time::Duration;

use clinch::Cluster;
use clinch::simulate::Simulation;
use clinch_types::find::Query;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinHandle;

pub(super) use self::aimed::broken;
use self::table::{Facts, Table};
use super::run::RECOVERY_MAX;
use super::{Broken, Options};

const AT_REST: &str = "A61 a consumer of a feed ends with the result of a search";
const OF_PAGES: &str = "A62 each page of a feed keeps its promises";
/// The keys of the counters begin with this.
const PREFIX: &str = "fed";
/// Counters that are never destroyed.
const LASTING: u64 = 8;
/// Most pages of a consumer before it goes to another node.
const PAGES_MAX: usize = 6;
/// The planted bugs that only these laws notice.
const BUGS: [&str; 9] = [
    "joins-running-round",
    "gap-without-walk",
    "split-drops-ids",
    "seen-is-after",
    "old-region-stays",
    "follow-unconfirmed",
    "split-deletes-clear",
    "walk-without-clear",
    "reader-pins-log",
];

/// Whether a run has consumers. Not drawn, so that all other runs stay as they are.
fn are_on(options: &Options) -> bool {
    options.seed.is_multiple_of(3) || options.bug.as_deref().is_some_and(|bug| BUGS.contains(&bug))
}

fn query(conditions: &[&str], key_prefix: &str) -> Query {
    Query {
        name: Some("counter".into()),
        key_prefix: key_prefix.into(),
        conditions: conditions.iter().map(|text| (*text).to_owned()).collect(),
        fields: vec!["count".into()],
        ..Query::default()
    }
}

struct Consumer {
    /// It outlasts the nodes.
    table: Arc<Mutex<Table>>,
    task: Option<JoinHandle<()>>,
    stalls_until: Duration,
}

/// The consumers and the writers of one run.
pub(super) struct Feeds {
    rng: StdRng,
    facts: Arc<Mutex<Facts>>,
    consumers: Vec<Consumer>,
    writers: Vec<JoinHandle<()>>,
    /// Whether clients query a view, until it is compared.
    has_view: bool,
}

impl Feeds {
    /// `copied` is a namespace whose copy may take over in the end.
    pub(super) fn new(options: &Options, copied: Option<&'static str>) -> Self {
        let tables = [
            Table::new("default", query(&[], PREFIX)),
            Table::new("default", query(&[], PREFIX)),
            Table::new("default", query(&["count!=2"], PREFIX)),
        ];
        let copied = copied.map(|namespace| Table::new(namespace, query(&[], "")));
        let consumers = tables.into_iter().chain(copied).map(|table| Consumer {
            table: Arc::new(Mutex::new(table)),
            task: None,
            stalls_until: Duration::ZERO,
        });
        Self {
            rng: StdRng::seed_from_u64(options.seed ^ 0x6665_6564),
            facts: Arc::default(),
            consumers: consumers.filter(|_| are_on(options)).collect(),
            writers: Vec::new(),
            has_view: are_on(options),
        }
    }

    /// Begins some writes, and some pages for each consumer that is idle. Each goes through one of the nodes, and ends with it.
    pub(super) fn tend(&mut self, sim: &mut Simulation) {
        if self.consumers.is_empty() {
            return;
        }
        for is_lasting in [true, false] {
            let through = self.rng.random_range(0..sim.len());
            let Some(node) = sim.node(through) else { continue };
            let key = match is_lasting {
                true => format!("{PREFIX}{}", self.rng.random_range(0..LASTING)),
                false => format!("{PREFIX}-{}", self.writers.len()),
            };
            let is_destroyed = !is_lasting && self.rng.random_bool(0.6);
            let life = live(node.cluster().clone(), self.facts.clone(), key, is_destroyed);
            let machine = sim.machine(through);
            self.writers.extend(sim.world().spawn(machine, life));
        }
        let through = self.rng.random_range(0..sim.len());
        if let Some(node) = sim.node(through) {
            let (key, removes) = (
                format!("{PREFIX}{}", self.rng.random_range(0..LASTING)),
                self.rng.random_bool(0.02),
            );
            let visit = views::visit(node.cluster().clone(), self.facts.clone(), key, removes);
            let machine = sim.machine(through);
            self.writers.extend(sim.world().spawn(machine, visit));
        }
        for consumer in &mut self.consumers {
            if sim.now() < consumer.stalls_until
                || consumer.task.as_ref().is_some_and(|task| !task.is_finished())
            {
                continue;
            }
            if self.rng.random_bool(0.08) {
                consumer.stalls_until = sim.now() + Duration::from_secs(self.rng.random_range(1..20));
            }
            let through = self.rng.random_range(0..sim.len());
            let Some(node) = sim.node(through) else { continue };
            let (rng, machine) = (StdRng::seed_from_u64(self.rng.random()), sim.machine(through));
            let pages = consume(
                node.cluster().clone(),
                consumer.table.clone(),
                self.facts.clone(),
                rng,
            );
            consumer.task = sim.world().spawn(machine, pages);
        }
    }

    /// A61, and what the pages have broken. Needs a cluster without faults.
    pub(super) fn compare(&mut self, sim: &mut Simulation, broken: &mut Vec<Broken>) -> anyhow::Result<()> {
        if !broken.is_empty() {
            return Ok(());
        }
        let tasks = self
            .consumers
            .iter()
            .filter_map(|consumer| consumer.task.as_ref());
        let (mut tasks, until) = (
            Vec::from_iter(tasks.chain(&self.writers)),
            sim.now() + RECOVERY_MAX,
        );
        while !tasks.is_empty() && sim.now() < until {
            sim.step();
            tasks.retain(|task| !task.is_finished());
        }
        for consumer in &self.consumers {
            let (table, facts) = (consumer.table.clone(), self.facts.clone());
            let compared =
                sim.run(|cluster| async move { table::compare(&cluster, &table, &facts).await })?;
            broken.extend(compared.err().map(|error| Broken {
                law: AT_REST.into(),
                text: format!("{error:#}"),
            }));
        }
        if std::mem::take(&mut self.has_view) {
            let facts = self.facts.clone();
            let compared = sim.run(|cluster| async move { views::compare(&cluster, &facts).await })?;
            let noted = self.facts.lock().of_views.drain(..).next();
            let text = noted.or(compared.err().map(|error| format!("{error:#}")));
            broken.extend(text.map(|text| Broken {
                law: views::LAW.into(),
                text,
            }));
        }
        let problems = std::mem::take(&mut self.facts.lock().problems);
        broken.extend(problems.into_iter().take(1).map(|text| Broken {
            law: OF_PAGES.into(),
            text,
        }));
        Ok(())
    }
}

/// Increments a counter twice, and may destroy it.
async fn live(cluster: Cluster, facts: Arc<Mutex<Facts>>, key: String, is_destroyed: bool) {
    for _ in 0..2 {
        if table::increment(&cluster, &facts, &key).await.is_err() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
    if is_destroyed {
        facts.lock().doomed.insert(key.clone());
        if cluster.raw("counter", key.clone()).destroy().await.is_ok() {
            facts.lock().destroyed.insert(key);
        }
    }
}

/// Asks for pages until one is current.
async fn consume(cluster: Cluster, table: Arc<Mutex<Table>>, facts: Arc<Mutex<Facts>>, mut rng: StdRng) {
    let limit = 1 << rng.random_range(0..8_u32);
    for _ in 0..PAGES_MAX {
        let mut next = table.lock().clone();
        let Ok(is_current) = next.follow(&cluster, &facts, limit).await else {
            return;
        };
        match rng.random_range(0..40) {
            // It crashes before it has stored the page, or only the cursor.
            0..3 => return,
            3..6 => next.cursor.clone_from(&table.lock().cursor),
            6 => next.cursor = None,
            _ => {}
        }
        *table.lock() = next;
        if is_current {
            return;
        }
    }
}
