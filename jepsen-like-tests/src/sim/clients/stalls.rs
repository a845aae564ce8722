//! The part of the shop that is written naively: its turns await calls of other actors, without keys.
//!
//! A52: no sale is in a list twice, and one that has succeeded is in every list.
//! A53: nodes start with one of two builds, and the counter that only the newer one knows never gives a number twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch::Registry;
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

/// The actions of both builds.
macro_rules! actions {
    ($build:ident) => {
        #[clinch::actor(name = "shopStall")]
        impl $build {
            /// It changes nothing of its own. Returns the number of the sale, if the newer build has listed it.
            #[action]
            async fn sell(&self, c: &Ctx<Self>, sale: u64) -> Result<Option<u64>> {
                // An owner that is paused here calls after the next one has finished.
                sleep(Duration::from_millis(sale * 61 % 400)).await;
                c.get::<Self>(list("paid", sale)).pay(sale).await?;
                sleep(Duration::from_millis(sale * 97 % 400)).await;
                c.get::<Self>(list("sold", sale)).add(sale).await
            }

            #[action]
            async fn pay(&mut self, c: &Ctx<Self>, sale: u64) -> Result<()> {
                c.get::<Self>(list("taken", sale)).add(sale).await?;
                self.sales.push(sale);
                Ok(())
            }

            #[action]
            fn add(&mut self, sale: u64) -> Option<u64> {
                self.note(sale)
            }

            #[action]
            fn sales(&self) -> Vec<u64> {
                self.sales.clone()
            }
        }
    };
}

fn list(name: &str, sale: u64) -> String {
    format!("{name}-{}", sale % STALLS)
}

/// A list of sales.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::sim) struct Stall {
    sales: Vec<u64>,
    #[serde(default)]
    counter: u64,
}

impl Stall {
    #[expect(clippy::unnecessary_wraps, reason = "the older build has no number")]
    fn note(&mut self, sale: u64) -> Option<u64> {
        self.sales.push(sale);
        self.counter += 1;
        Some(self.counter)
    }
}

actions!(Stall);

/// The same in the older build.
#[derive(Default, Serialize, Deserialize)]
struct OlderStall {
    sales: Vec<u64>,
}

impl OlderStall {
    fn note(&mut self, sale: u64) -> Option<u64> {
        self.sales.push(sale);
        None
    }
}

actions!(OlderStall);

/// The sales of one run.
pub(in crate::sim) struct Stalls {
    builds: [Registry; 2],
    made: u64,
    /// With their numbers.
    sold: Arc<Mutex<BTreeMap<u64, Option<u64>>>>,
}

impl Stalls {
    /// `others` has all other actor types of the run.
    pub(in crate::sim) fn new(others: Registry) -> Self {
        Self {
            builds: [others.clone().actor::<OlderStall>(), others.actor::<Stall>()],
            made: 0,
            sold: Arc::default(),
        }
    }

    /// Makes a further sale through one of the nodes, and asks for it once more with the same key. Changes the build that nodes start with.
    pub(in crate::sim) fn tend(&mut self, sim: &mut Simulation) {
        self.made += 1;
        let (sale, sold) = (self.made, self.sold.clone());
        sim.deploy(self.builds[usize::from(sale.is_multiple_of(2))].clone());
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
                if let Ok(number) = call.timeout(CALL_MAX).await {
                    sold.lock().insert(sale, number);
                }
            }
        });
    }

    /// A52 and A53. Returns the number of sales that have succeeded.
    pub(in crate::sim) fn end(&self, sim: &mut Simulation, broken: &mut Vec<Broken>) -> anyhow::Result<u64> {
        let (numbers, mut given) = (self.sold.lock().clone(), BTreeMap::new());
        broken.extend(numbers.iter().find_map(|(sale, number)| {
            let number = (*number)?;
            let other = given.insert((sale % STALLS, number), sale)?;
            Some(Broken {
                law: "A53 older code keeps the fields of newer code".into(),
                text: format!("the sales {other} and {sale} both have the number {number}"),
            })
        }));
        let sold = BTreeSet::from_iter(numbers.into_keys());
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
                law: "A52 a call that a turn awaits takes effect once (G5)".into(),
                text,
            }));
        }
        Ok(sold.len() as u64)
    }
}
