//! The part of the shop that is written naively: its turns await calls of other actors, without keys.
//!
//! A50: no sale is in a list twice, and one that has succeeded is in every list.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clinch::prelude::*;
use clinch::simulate::Simulation;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::sim::{Broken, limits};

const CALL_MAX: Duration = Duration::from_secs(20);
const STALLS: u64 = 3;
const LISTS: [&str; 3] = ["paid", "taken", "sold"];

/// A list of sales.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::sim) struct Stall(Vec<u64>);

fn list(c: &Ctx<Stall>, name: &str, sale: u64) -> StallHandle {
    c.get::<Stall>(format!("{name}-{}", sale % STALLS))
}

#[clinch::actor(name = "shopStall")]
impl Stall {
    /// It changes nothing of its own.
    #[action]
    async fn sell(&self, c: &Ctx<Self>, sale: u64) -> Result<()> {
        // An owner that is paused here calls after the next one has finished.
        sleep(Duration::from_millis(sale * 61 % 400)).await;
        list(c, "paid", sale).pay(sale).await?;
        sleep(Duration::from_millis(sale * 97 % 400)).await;
        list(c, "sold", sale).add(sale).await
    }

    #[action]
    async fn pay(&mut self, c: &Ctx<Self>, sale: u64) -> Result<()> {
        list(c, "taken", sale).add(sale).await?;
        self.add(sale);
        Ok(())
    }

    #[action]
    fn add(&mut self, sale: u64) {
        self.0.push(sale);
    }

    #[action]
    fn sales(&self) -> Vec<u64> {
        self.0.clone()
    }
}

/// The sales of one run.
#[derive(Default)]
pub(in crate::sim) struct Stalls {
    made: u64,
    sold: Arc<Mutex<BTreeSet<u64>>>,
}

impl Stalls {
    /// Makes a further sale through one of the nodes, and asks for it once more with the same key.
    pub(in crate::sim) fn tend(&mut self, sim: &mut Simulation) {
        self.made += 1;
        let (sale, sold) = (self.made, self.sold.clone());
        let through = usize::try_from(sale / 2).unwrap_or_default() % sim.len();
        let node = sim
            .node(through)
            .filter(|_| limits::begins_with_newest_layout(sim.seed()));
        let Some(stall) = node.map(|node| node.cluster().get::<Stall>(sale % STALLS)) else {
            return;
        };
        let machine = sim.machine(through);
        sim.world().spawn(machine, async move {
            for _attempt in 0..2 {
                let call = stall.sell(sale).idempotency_key(sale.to_string());
                if call.timeout(CALL_MAX).await.is_ok() {
                    sold.lock().insert(sale);
                }
            }
        });
    }

    /// A50. Returns the number of sales that have succeeded.
    pub(in crate::sim) fn end(&self, sim: &mut Simulation, broken: &mut Vec<Broken>) -> anyhow::Result<u64> {
        let sold = self.sold.lock().clone();
        for name in LISTS.into_iter().filter(|_| !sold.is_empty()) {
            let lists = sim.run(|cluster| async move {
                let read = |key| {
                    cluster
                        .get::<Stall>(format!("{name}-{key}"))
                        .sales()
                        .timeout(CALL_MAX)
                };
                try_join_all((0..STALLS).map(|key| read(key).into_future())).await
            })?;
            let mut seen = BTreeSet::new();
            let problem =
                match lists.map(|lists| lists.into_iter().flatten().find(|sale| !seen.insert(*sale))) {
                    Err(error) => Some(format!("the sales that are {name} cannot be read: {error}")),
                    Ok(Some(sale)) => Some(format!("sale {sale} is {name} twice")),
                    Ok(None) => (sold.difference(&seen).next())
                        .map(|sale| format!("sale {sale} has succeeded, and is not {name}")),
                };
            broken.extend(problem.map(|text| Broken {
                law: "A50 a call that a turn awaits takes effect once (G5)".into(),
                text,
            }));
        }
        Ok(sold.len() as u64)
    }
}
