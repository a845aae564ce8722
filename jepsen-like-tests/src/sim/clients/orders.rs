//! Orders that are workflows. Two of three are approved, and the others time out.
//!
//! A31: without further calls, each order ends shipped if it was approved, and else wholly undone. Each step has one key, the update
//! happens once, and finished rounds leave no records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clinch::simulate::Simulation;
use clinch::{Cluster, Error};
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::payouts;
use crate::actors::{Order, Shop};
use crate::sim::Broken;
use crate::sim::nemesis::Nemesis;

const CALL_MAX: Duration = Duration::from_secs(20);
/// Time in which all orders must end. It is shorter than the minute after which a schedule would wake a forgotten one.
const END_MAX: Duration = Duration::from_secs(30);
/// One payout begins with so many orders.
const ORDERS_PER_PAYOUT: u64 = 7;
const SHIPPED: [&str; 5] = ["reserve", "charge", "pack", "pack", "ship"];
const UNDONE: [&str; 4] = ["reserve", "charge", "refund", "release"];

/// The orders of one run.
pub(in crate::sim) struct Orders {
    shop: Shop,
    made: u64,
    /// Orders whose placing was acknowledged.
    placed: Arc<Mutex<BTreeSet<u64>>>,
    /// Orders whose approval was acknowledged.
    approved: Arc<Mutex<BTreeSet<u64>>>,
}

fn is_approved(number: u64) -> bool {
    !number.is_multiple_of(3)
}

async fn approve(cluster: &Cluster, number: u64) -> Result<(), Error> {
    let approvals = cluster.get::<Order>(number).queue("approval");
    approvals.push(true).timeout(CALL_MAX).await.map(drop)
}

impl Orders {
    pub(in crate::sim) fn new(shop: Shop) -> Self {
        Self {
            shop,
            made: 0,
            placed: Arc::default(),
            approved: Arc::default(),
        }
    }

    /// Places a further order, through one of the nodes. Its approval comes early, or when it sleeps.
    pub(in crate::sim) fn tend(&mut self, sim: &mut Simulation) {
        self.made += 1;
        let (number, placed, approved) = (self.made, self.placed.clone(), self.approved.clone());
        let through = usize::try_from(number / 3).unwrap_or_default() % sim.len();
        let Some(cluster) = sim.node(through).map(|node| node.cluster().clone()) else {
            return;
        };
        let pause = Duration::from_millis(number * 997 % 4000);
        let wait = if is_approved(number) {
            Duration::from_secs(3600)
        } else {
            pause
        };
        let machine = sim.machine(through);
        if number.is_multiple_of(ORDERS_PER_PAYOUT) {
            sim.world()
                .spawn(machine, payouts::start(cluster.clone(), payouts::FIRST + number));
        }
        sim.world().spawn(machine, async move {
            if cluster
                .get::<Order>(number)
                .place(wait)
                .timeout(CALL_MAX)
                .await
                .is_err()
            {
                return;
            }
            placed.lock().insert(number);
            tokio::time::sleep(pause).await;
            if is_approved(number) && approve(&cluster, number).await.is_ok() {
                approved.lock().insert(number);
            }
        });
    }

    /// The orders that exist for certain.
    fn known(&self) -> BTreeSet<u64> {
        let mut known = self.placed.lock().clone();
        known.extend(
            self.shop
                .0
                .lock()
                .keys()
                .filter(|number| **number < payouts::FIRST),
        );
        known
    }

    /// The first order whose requests to the shop are not those of its end.
    fn unfinished(&self, numbers: &BTreeSet<u64>) -> Option<String> {
        let shop = self.shop.0.lock();
        numbers.iter().find_map(|number| {
            let requests: Vec<&str> = shop
                .get(number)
                .into_iter()
                .flatten()
                .map(|(name, _)| *name)
                .collect();
            let expected = if is_approved(*number) {
                &SHIPPED[..]
            } else {
                &UNDONE[..]
            };
            (requests != expected)
                .then(|| format!("order {number} has asked for {requests:?}, not for {expected:?}"))
        })
    }

    /// A31, and A44 for the payouts.
    pub(in crate::sim) fn end(
        &self,
        sim: &mut Simulation,
        nemesis: &mut Nemesis,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        let (known, approved) = (self.known(), self.approved.lock().clone());
        let unsure: Vec<u64> = known
            .iter()
            .copied()
            .filter(|n| is_approved(*n) && !approved.contains(n))
            .collect();
        let approvals =
            sim.run(|cluster| async move { join_all(unsure.iter().map(|n| approve(&cluster, *n))).await })?;
        let mut problem = approvals
            .into_iter()
            .find_map(Result::err)
            .map(|error| format!("an approval fails: {error}"));
        problem = problem.or_else(|| nemesis.wait(sim, END_MAX, |_| self.unfinished(&known)));
        if problem.is_none() {
            problem = sim.run(|cluster| async move {
                join_all(known.iter().map(|number| look(&cluster, *number)))
                    .await
                    .into_iter()
                    .flatten()
                    .next()
            })?;
        }
        broken.extend(problem.map(|text| Broken {
            law: "A31 an order ends shipped or wholly undone (G1, G5)".into(),
            text,
        }));
        let payouts = payouts::end(sim, &self.shop, broken)?;
        nemesis.fired.add("workflow-continued", payouts);
        Ok(())
    }
}

/// Reads an order whose last step has begun. Returns what is wrong.
async fn look(cluster: &Cluster, number: u64) -> Option<String> {
    let order = cluster.get::<Order>(number);
    let result = order.fulfil_run().result().await;
    match (is_approved(number), &result, order.look().timeout(CALL_MAX).await) {
        (true, Ok(()), Ok((1, 6))) => None,
        (false, Err(error), Ok((0, 5))) if error.is("user", "not_approved") => None,
        (_, _, seen) => Some(format!(
            "order {number} has the result {result:?}, and these shipments and records: {seen:?}"
        )),
    }
}
