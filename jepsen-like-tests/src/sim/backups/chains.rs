//! Writers that make one step after the other. A step begins only when the one before is acknowledged, so each moment of the cluster has
//! the first steps of each chain, without a gap.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clinch::simulate::Simulation;
use clinch::{Client, Cluster};
use futures_util::future::join_all;

use crate::actors::{Diary, Step};
use crate::sim::clients::Crew;

pub(super) const CHAINS: usize = 2;
/// Timeout of one attempt. A short one leaves an owner that is cut off soon.
const CALL_MAX: Duration = Duration::from_millis(700);
const AGAIN: Duration = Duration::from_millis(20);
/// Time between two bursts of steps.
const REST: Duration = Duration::from_millis(400);

/// For each chain, the number of its last acknowledged step. The next one may have begun.
pub(super) type Counts = Arc<[AtomicU64; CHAINS]>;

/// Starts the chains on a machine of their own. They end with the faults.
pub(super) fn begin(sim: &mut Simulation, crew: &Crew, has_two_homes: bool) -> anyhow::Result<Counts> {
    let machine = sim.add_machine()?;
    let config = sim.client_config(machine, sim.addresses().to_vec());
    let (counts, stop) = (Counts::default(), crew.stop.clone());
    let shared = counts.clone();
    sim.world().spawn(machine, async move {
        let Ok(client) = Client::connect(config).await else {
            return;
        };
        let chains = (0..).zip(shared.iter());
        join_all(chains.map(|(chain, count)| write(client.cluster(), chain, count, &stop, has_two_homes)))
            .await;
    });
    Ok(counts)
}

async fn write(cluster: &Cluster, chain: u64, count: &AtomicU64, stop: &AtomicBool, has_two_homes: bool) {
    // The first chain stays in one region, where its steps follow each other quickly.
    let is_spread = has_two_homes && chain > 0;
    while !stop.load(Ordering::Relaxed) {
        let step = Step(chain, count.load(Ordering::Relaxed) + 1);
        let region = if step.1.is_multiple_of(2) { "us" } else { "eu" };
        let mut diary = cluster.get::<Diary>(step.key());
        if is_spread {
            diary = diary.in_region(region);
        }
        if diary
            .step(step)
            .idempotency_key(format!("{step:?}"))
            .timeout(CALL_MAX)
            .await
            .is_err()
        {
            tokio::time::sleep(AGAIN).await;
            continue;
        }
        count.store(step.1, Ordering::Relaxed);
        if is_spread && step.1.is_multiple_of(7) {
            // The move may fail. The actor is in one region either way.
            let _failed = diary.go(region.to_owned()).timeout(CALL_MAX).await;
        }
        if step.ends_burst() {
            tokio::time::sleep(REST).await;
        }
    }
}
