//! Namespaces with copies: one lives in the second region, the actors of the other one in both. Their counters are incremented during the run.
//!
//! A25: soon after the end of all faults, the copy has everything that was acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch::simulate::Simulation;
use clinch::{Cluster, Consistency, Node};
use serde_json::json;

use crate::sim::Broken;
use crate::sim::clients::callers::request;
use crate::sim::promotions::Operator;
use crate::sim::run::RECOVERY_MAX;

/// The namespaces, each with its region if it has only one.
const NAMESPACES: [(&str, Option<&str>); 2] = [("copied", Some("us")), ("shared", None)];
const KEYS: u64 = 6;
/// Maximum age of a read from the copy. Reads that the copy cannot answer go to the actor.
const AGE: Duration = Duration::from_secs(5);
const CALL_MAX: Duration = Duration::from_secs(20);

/// The writers of one run.
#[derive(Default)]
pub(in crate::sim) struct Copies {
    is_on: bool,
    made: Arc<AtomicU64>,
}

impl Copies {
    /// Creates the namespaces and their copies, if the second region has shards.
    pub(in crate::sim) fn begin(sim: &mut Simulation, has_two_homes: bool) -> anyhow::Result<Self> {
        if !has_two_homes {
            return Ok(Self::default());
        }
        let requests = NAMESPACES.map(|(name, region)| {
            let mut namespace = json!({ "name": name });
            if let Some(region) = region {
                namespace["region"] = json!(region);
            }
            let copy = (format!("/namespaces/{name}/copy"), json!({ "region": "eu" }));
            [("/namespaces".to_owned(), namespace), copy]
        });
        for (path, body) in requests.into_iter().flatten() {
            let Some(node) = sim.node(0) else {
                anyhow::bail!("node 1 is off")
            };
            let (machine, body) = (sim.machine(0), body.to_string());
            let answer = sim.wait(machine, async move { request(&node, "PUT", &path, &body).await })??;
            anyhow::ensure!(answer.status == 200, "the copy is refused: {answer}");
        }
        Ok(Self {
            is_on: true,
            made: Arc::default(),
        })
    }

    /// The namespace that lives in the second region, if the run has copies.
    pub(in crate::sim) fn namespace(&self) -> Option<&'static str> {
        self.is_on.then_some(NAMESPACES[0].0)
    }

    /// Increments one of the counters, through one of the nodes.
    pub(in crate::sim) fn tend(&self, sim: &mut Simulation) {
        let made = self.made.fetch_add(1, Ordering::Relaxed);
        let through = usize::try_from(made).unwrap_or_default() % sim.len();
        let Some(node) = sim.node(through).filter(|_| self.is_on) else {
            return;
        };
        let machine = sim.machine(through);
        sim.world().spawn(machine, async move {
            let (namespace, _) = NAMESPACES[usize::from(made / KEYS % 2 == 1)];
            let counter = counters(&node, namespace).raw("counter", format!("c{}", made % KEYS));
            // The call may fail during a fault. Only what the copy shows in the end counts.
            let _failed = counter.action::<i64>("increment", (1,)).timeout(CALL_MAX).await;
        });
    }

    /// A30: lets an operator promote the copies, at wrong moments and at the right one. It changes the homes, so it comes last.
    pub(in crate::sim) fn promote(
        &self,
        sim: &mut Simulation,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        match self.is_on && broken.is_empty() {
            true => Operator::new(sim, broken).run(),
            false => Ok(()),
        }
    }

    /// A60: lets an operator switch a namespace between the regions.
    pub(in crate::sim) fn switch(&self, sim: &mut Simulation, broken: &mut Vec<Broken>) {
        if self.is_on && broken.is_empty() {
            crate::sim::switches::rehearse(sim, broken);
        }
    }

    /// A25: compares the copy with the actors until they are equal.
    pub(in crate::sim) fn catch_up(
        &self,
        sim: &mut Simulation,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        if !self.is_on {
            return Ok(());
        }
        let until = sim.now() + RECOVERY_MAX;
        loop {
            let Some(node) = sim.node(0) else { return Ok(()) };
            let Some(difference) = sim.wait(sim.machine(0), async move { difference(&node).await })? else {
                return Ok(());
            };
            if sim.now() > until {
                broken.push(Broken {
                    law: "A25 a copy gets everything (G1)".into(),
                    text: format!("{RECOVERY_MAX:?} after the last call, {difference}"),
                });
                return Ok(());
            }
            let pause = sim.now() + Duration::from_secs(1);
            while sim.now() < pause {
                sim.step();
            }
        }
    }
}

fn counters(node: &Node, namespace: &str) -> Cluster {
    node.cluster().in_namespace(namespace)
}

/// The first counter whose copy is not there, or differs.
async fn difference(node: &Node) -> Option<String> {
    let counters = NAMESPACES.into_iter().flat_map(|(namespace, _)| {
        (0..KEYS).map(move |number| {
            (
                namespace,
                number,
                counters(node, namespace).raw("counter", format!("c{number}")),
            )
        })
    });
    for (namespace, number, counter) in counters {
        let fresh = counter.action::<i64>("getCount", ()).timeout(CALL_MAX).await;
        let copied = counter
            .action::<i64>("getCount", ())
            .consistency(Consistency::stale(AGE));
        match (fresh, copied.timeout(CALL_MAX).meta().await) {
            (Ok(fresh), Ok((copied, meta))) if meta.shard.is_in_first_region() && copied == fresh => {}
            (fresh, copied) => {
                let path = format!("/namespaces/{namespace}/copy");
                let report = request(node, "GET", &path, "").await;
                return Some(format!(
                    "counter {number} of {namespace} is {fresh:?}, and its copy {copied:?}: {report:?}"
                ));
            }
        }
    }
    None
}
