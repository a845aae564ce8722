//! Small clusters of their own, with what a random run hardly aims at a feed or a view.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch::Cluster;
use clinch::cli::actors;
use clinch::simulate::{Simulate as _, Simulation};
use parking_lot::Mutex;

use super::table::{self, Facts, Table};
use super::{AT_REST, OF_PAGES, PREFIX, are_on, query, views};
use crate::sim::run::RECOVERY_MAX;
use crate::sim::{Broken, Options};

/// The laws that a seed breaks.
pub(in crate::sim) fn broken(options: &Options) -> Option<Broken> {
    let seed = options.seed;
    // The run before may have begun with the older layout, which has no views.
    clinch_types::probe::lower_limits(None);
    let (law, result) = match seed % 4 {
        _ if !are_on(options) => return None,
        0 => (AT_REST, lost_write(seed)),
        1 => (OF_PAGES, replaced_owner(seed)),
        _ => (views::LAW, queries_during_rounds(seed)),
    };
    Some(Broken {
        law: law.into(),
        text: format!("{:#}", result.err()?),
    })
}

#[derive(Clone)]
struct Bed {
    table: Arc<Mutex<Table>>,
    facts: Arc<Mutex<Facts>>,
}

fn begin(seed: u64, nodes: u64) -> anyhow::Result<(Simulation, Bed)> {
    let sim = actors::registry().simulate(seed).nodes(nodes).shards(1).start()?;
    let table = Arc::new(Mutex::new(Table::new("default", query(&[], PREFIX))));
    let facts = Arc::default();
    Ok((sim, Bed { table, facts }))
}

fn cluster_of(sim: &Simulation, node: usize) -> anyhow::Result<Cluster> {
    Ok(sim.node(node).context("a node is off")?.cluster().clone())
}

impl Bed {
    fn increment(&self, sim: &mut Simulation, node: usize, number: u32) -> anyhow::Result<()> {
        let (cluster, facts) = (cluster_of(sim, node)?, self.facts.clone());
        let call = async move { table::increment(&cluster, &facts, &format!("{PREFIX}{number}")).await };
        Ok(sim.wait(sim.machine(node), call)??)
    }

    fn page(&self, sim: &mut Simulation, node: usize, limit: u32) -> anyhow::Result<()> {
        let (cluster, facts, mut next) = (
            cluster_of(sim, node)?,
            self.facts.clone(),
            self.table.lock().clone(),
        );
        let page = async move { next.follow(&cluster, &facts, limit).await.map(|_| next) };
        *self.table.lock() = sim.wait(sim.machine(node), page)??;
        Ok(())
    }

    fn compare(&self, sim: &mut Simulation) -> anyhow::Result<()> {
        let (cluster, Self { table, facts }) = (cluster_of(sim, 0)?, self.clone());
        sim.wait(sim.machine(0), async move {
            table::compare(&cluster, &table, &facts).await
        })?
    }
}

/// The whole cluster loses a write that a page has shown, but none of the entries up to the position of that page.
fn lost_write(seed: u64) -> anyhow::Result<()> {
    let (mut sim, bed) = begin(seed, 1)?;
    bed.compare(&mut sim)?;
    (0..3).try_for_each(|number| bed.increment(&mut sim, 0, number))?;
    let image = sim.disk(0).image();
    bed.increment(&mut sim, 0, 0)?;
    bed.page(&mut sim, 0, 1)?;
    sim.put_back(0, &image);
    sim.restart(0)?;
    sim.settle(RECOVERY_MAX)?;
    // The log gets as long as it was. An actor may go back here, so only the result counts.
    (1..3).try_for_each(|number| bed.increment(&mut sim, 0, number))?;
    bed.compare(&mut sim)
}

/// Each node in turn is paused while the others write. Its first work afterwards is a page.
fn replaced_owner(seed: u64) -> anyhow::Result<()> {
    let (mut sim, bed) = begin(seed, 3)?;
    for node in 0..3 {
        bed.compare(&mut sim)?;
        sim.pause(node, Duration::from_secs(5));
        bed.increment(&mut sim, (node + 1) % 3, 0)?;
        bed.page(&mut sim, node, 1000)?;
        sim.settle(RECOVERY_MAX)?;
    }
    let problem = bed.facts.lock().problems.pop();
    problem.map_or(Ok(()), |problem| Err(anyhow::Error::msg(problem)))
}

/// Some clients write and then query without a pause. So a query arrives during a round that has read its shard before its write.
fn queries_during_rounds(seed: u64) -> anyhow::Result<()> {
    let mut sim = actors::registry().simulate(seed).nodes(3).shards(4).start()?;
    let (cluster, facts) = (cluster_of(&sim, 0)?, Arc::<Mutex<Facts>>::default());
    let noted = facts.clone();
    let clients = async move {
        views::create(&cluster).await?;
        let client = |number: u64| {
            let (cluster, facts) = (cluster.clone(), facts.clone());
            async move {
                for round in 0..10 {
                    tokio::time::sleep(Duration::from_millis((number + round) % 3)).await;
                    table::increment(&cluster, &facts, &format!("{PREFIX}{number}")).await?;
                    views::query(&cluster, &facts).await?;
                }
                Ok::<(), clinch::Error>(())
            }
        };
        let all = Vec::from_iter((0..8).map(client));
        futures_util::future::try_join_all(all).await.map(drop)
    };
    sim.wait(sim.machine(0), clients)??;
    let problem = noted.lock().of_views.pop();
    problem.map_or(Ok(()), |problem| Err(anyhow::Error::msg(problem)))
}
