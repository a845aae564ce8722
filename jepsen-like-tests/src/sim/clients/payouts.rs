//! Workflows without compensation whose steps fail for good. An operator continues each, and sends every command twice.
//!
//! A44: each payout ends, each of its payments has one key, and its update happens once.

use std::time::Duration;

use clinch::simulate::Simulation;
use clinch::{Cluster, Error};
use futures_util::future::join_all;

use crate::actors::{Order, Shop};
use crate::sim::Broken;

/// The orders from this number on are payouts.
pub(super) const FIRST: u64 = 1_000_000;
const END_MAX: Duration = Duration::from_secs(30);
/// More than the failures of one payout.
const RESUMES_MAX: usize = 8;
const PAYMENTS: [&str; 6] = ["first", "last", "left", "left", "right", "right"];

/// Continues a payout until it has ended well.
async fn finish(cluster: &Cluster, number: u64) -> Result<(), Error> {
    let run = || cluster.get::<Order>(number).pay_out_run();
    for _ in 0..RESUMES_MAX {
        match run().result().await {
            Err(error) if error.group() == "shop" => {}
            ended => return ended,
        }
        tokio::try_join!(run().resume().into_future(), run().resume().into_future())?;
    }
    run().result().await
}

/// Starts a payout, and continues it for as long as this node can.
pub(super) async fn start(cluster: Cluster, number: u64) {
    if cluster.get::<Order>(number).pay_out().launch().await.is_ok() {
        // `end` continues it after a fault, and reports what is wrong.
        drop(finish(&cluster, number).await);
    }
}

/// Finishes a payout. Returns what is wrong.
async fn look(cluster: &Cluster, shop: &Shop, number: u64) -> Option<String> {
    let ended = tokio::time::timeout(END_MAX, finish(cluster, number)).await;
    let updates = cluster
        .get::<Order>(number)
        .look()
        .await
        .map(|(updates, _)| updates);
    let mut paid = Vec::from_iter(shop.0.lock()[&number].iter().map(|(name, _)| *name));
    paid.sort_unstable();
    (paid != PAYMENTS || !matches!((&ended, &updates), (Ok(Ok(())), Ok(1)))).then(|| {
        format!("payout {number} has paid {paid:?}, with the result {ended:?} and the updates {updates:?}")
    })
}

/// A44. Returns the number of payouts.
pub(super) fn end(sim: &mut Simulation, shop: &Shop, broken: &mut Vec<Broken>) -> anyhow::Result<u64> {
    let numbers = Vec::from_iter(shop.0.lock().range(FIRST..).map(|(number, _)| *number));
    let shop = shop.clone();
    let problems = sim.run(|cluster| async move {
        join_all(numbers.iter().map(|number| look(&cluster, &shop, *number))).await
    })?;
    let count = problems.len() as u64;
    broken.extend(problems.into_iter().flatten().next().map(|text| Broken {
        law: "A44 a continued workflow pays no step twice (G5)".into(),
        text,
    }));
    Ok(count)
}
