//! A disk that stays hung or full after all other faults have ended.
//!
//! A38: the other nodes take writes in each shard. If there are enough of them, they also get the replicas of that disk.

use std::time::Duration;

use clinch::Cluster;
use clinch::simulate::Simulation;
use futures_util::future::join_all;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::Nemesis;
use super::disks::LOW_SPACE;
use super::members::STAY_MIN;
use super::operator::ids_of;
use crate::sim::laws::groups::{ids, newest_view};
use crate::sim::run::RECOVERY_MAX;
use crate::sim::{Broken, Fault};

/// Enough keys to have some in each shard.
const KEYS: u64 = 16;
const CALL_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Nemesis {
    /// A38. Call it right after [`Nemesis::heal`].
    pub(in crate::sim) fn keep_one_disk_faulty(
        &mut self,
        sim: &mut Simulation,
        step: impl Fn(&mut Simulation),
        broken: &mut Vec<Broken>,
    ) {
        // Otherwise a shard may lack a second replica already.
        let are_all_there = self.damaged.is_empty()
            && self.wiped.is_none()
            && self.removal.is_none()
            && self.asked.is_empty();
        if !self.has_lasting_disk || !are_all_there {
            return;
        }
        let founders: Vec<usize> = [0, 1, 2].sample(&mut self.rng, 2).copied().collect();
        let (node, through, is_hung) = (founders[0], founders[1], self.rng.random());
        sim.disk(node).set_hung(is_hung);
        sim.disk(node).set_free((!is_hung).then_some(LOW_SPACE[2]));
        let what = format!(
            "the disk of node {} is {}",
            node + 1,
            if is_hung { "hung" } else { "full" }
        );
        self.recorder.mark(format!("{}: {what}", Fault::LastingDisk));
        self.fired.count(Fault::LastingDisk);
        let (until, machine, mut writes) = (sim.now() + RECOVERY_MAX, sim.machine(through), None);
        loop {
            let pause = sim.now() + LOOK_EVERY;
            while sim.now() < pause {
                self.tend(sim);
                step(sim);
            }
            writes = writes.or_else(|| {
                let cluster = sim.node(through)?.cluster().clone();
                sim.world().spawn(
                    machine,
                    join_all((0..KEYS).map(|key| write(cluster.clone(), key))),
                )
            });
            let is_served = writes.as_ref().is_some_and(|writes| writes.is_finished());
            let problem = if is_served {
                unreplaced(sim, node)
            } else {
                Some(format!("writes through node {} fail", through + 1))
            };
            let Some(problem) = problem else { break };
            if sim.now() > until {
                let view = newest_view(sim);
                broken.push(Broken {
                    law: "A38 a majority is enough (G11)".into(),
                    text: format!(
                        "{what}, and after {RECOVERY_MAX:?} {problem}: {} {} {}",
                        view["nodes"], view["shards"], view["split"]
                    ),
                });
                break;
            }
        }
        sim.disk(node).set_hung(false);
        sim.disk(node).set_free(None);
    }
}

async fn write(cluster: Cluster, key: u64) {
    let actor = cluster.raw("counter", format!("lasting{key}"));
    while actor
        .action::<i64>("increment", (1,))
        .timeout(CALL_MAX)
        .await
        .is_err()
    {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The shards that still count on a node although others could replace it.
fn unreplaced(sim: &Simulation, node: usize) -> Option<String> {
    let (view, id) = (newest_view(sim), node as u64 + 1);
    let others = ids_of(&view["nodes"], |other| {
        other["state"] == "up" && other["id"] != id
    });
    let shards = ids_of(&view["shards"], |shard| {
        ids(&shard["voters"]).contains(&id) || ids(&shard["voters"]).len() < STAY_MIN
    });
    // A control leader in another region does not see the disk.
    let is_possible = others.len() >= STAY_MIN && Nemesis::count_near(sim) == sim.len();
    (is_possible && !shards.is_empty()).then(|| format!("the shards {shards:?} lack three working replicas"))
}
