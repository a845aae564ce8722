//! One-way sends that their targets refuse.
//!
//! A36: the sender learns of each failure once. The other sends of its batch arrive once, and in order.
//! A37: while only one node has a wrong clock, no turn sees a time in the future.

use std::sync::Arc;
use std::time::Duration;

use clinch::Cluster;
use clinch::simulate::Simulation;
use clinch_types::Clock as _;
use parking_lot::Mutex;

use super::Crew;
use crate::actors::Sender;
use crate::sim::Broken;
use crate::sim::faults::{Fault, Plan};

const SENDERS: u64 = 3;
const CALL_MAX: Duration = Duration::from_secs(20);
/// Seconds in which the last failures must be reported.
const END_MAX_S: u64 = 30;
/// More than the nodes tolerate, and much less than a wrong clock is off.
const AHEAD_MAX_MS: u64 = 10_000;

/// The sends of one run.
#[derive(Default)]
pub(in crate::sim) struct FailedSends {
    made: u64,
    are_most_clocks_right: bool,
    acknowledged: Arc<Mutex<Vec<u64>>>,
}

impl FailedSends {
    pub(in crate::sim) fn new(plan: &Plan, grows: bool) -> Self {
        // A node that is alone in its cluster or region trusts its clock.
        let is_any_alone = grows || plan.has_regions();
        let are_most_clocks_right =
            !is_any_alone && !plan.has_any(&[Fault::ClockJump, Fault::ClockSkew, Fault::ClockDrift]);
        Self {
            are_most_clocks_right,
            ..Self::default()
        }
    }

    /// Makes a further send, through one of the nodes.
    pub(in crate::sim) fn tend(&mut self, sim: &mut Simulation, crew: &Crew) {
        self.made += 1;
        let (number, acknowledged, crew) = (self.made, self.acknowledged.clone(), crew.clone());
        let through = (number / SENDERS) as usize % sim.len();
        let Some(cluster) = sim.node(through).map(|node| node.cluster().clone()) else {
            return;
        };
        let machine = sim.machine(through);
        let (clock, are_most_clocks_right) = (sim.world().clock(machine), self.are_most_clocks_right);
        sim.world().spawn(machine, async move {
            let sender = cluster.get::<Sender>(number % SENDERS);
            let Ok(seen) = sender
                .post(number, (number + 1) % SENDERS)
                .timeout(CALL_MAX)
                .await
            else {
                return;
            };
            acknowledged.lock().push(number);
            let ahead = seen.saturating_sub(clock.wall().0.saturating_add_signed(-clock.skew_ms()));
            // All clocks jump when the clients stop.
            if are_most_clocks_right
                && ahead > AHEAD_MAX_MS
                && !crew.stop.load(std::sync::atomic::Ordering::Relaxed)
            {
                crew.broken.lock().push(Broken {
                    law: "A37 no single clock decides (G7)".into(),
                    text: format!("the turn of send {number} has seen a time that is {ahead} ms ahead"),
                });
            }
        });
    }

    /// A36. Returns the number of acknowledged sends.
    pub(in crate::sim) fn end(&self, sim: &mut Simulation, broken: &mut Vec<Broken>) -> u64 {
        let acknowledged = self.acknowledged.lock().clone();
        let count = acknowledged.len() as u64;
        let result = sim.run(|cluster| async move {
            for _ in 0..END_MAX_S {
                if check(&cluster, &acknowledged).await.is_ok() {
                    return Ok(());
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            check(&cluster, &acknowledged).await
        });
        broken.extend(result.and_then(|checked| checked).err().map(|error| Broken {
            law: "A36 a failed send is reported once (G5)".into(),
            text: error.to_string(),
        }));
        count
    }
}

async fn check(cluster: &Cluster, acknowledged: &[u64]) -> anyhow::Result<()> {
    for key in 0..SENDERS {
        let (mut sent, mut failed, _) = cluster.get::<Sender>(key).lists().timeout(CALL_MAX).await?;
        let (.., got) = cluster
            .get::<Sender>((key + 1) % SENDERS)
            .lists()
            .timeout(CALL_MAX)
            .await?;
        let count = Sender::AROUND * sent.len();
        anyhow::ensure!(
            got.iter().copied().eq(0..count),
            "sender {key} has made {count} sends that succeed, and {got:?} have arrived"
        );
        sent.sort_unstable();
        failed.sort_unstable();
        let has_all = acknowledged
            .iter()
            .all(|number| number % SENDERS != key || sent.contains(number));
        anyhow::ensure!(
            has_all && sent == failed,
            "of {acknowledged:?}, sender {key} has sent {sent:?}, and knows of the failures {failed:?}"
        );
    }
    Ok(())
}
