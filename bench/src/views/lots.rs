//! The lots of the cluster: creating them, writing to them, and their view.

use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use clinch::{Cluster, SystemClock, ViewStatus};
use clinch_harness::load::{Caller, Failure};
use clinch_types::Clock as _;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::NODES;
use crate::actors::Lot;
use crate::bed::Bed;
use crate::caller::OPERATION_MAX;
use crate::usage;

pub(super) const VIEW: &str = "lots";
/// What each search, feed and view has of a lot.
pub(super) const FIELDS: [&str; 3] = ["title", "price", "at"];
/// Prices are spread evenly below this prime.
pub(super) const PRICES: u64 = 1_000_003;
/// Concurrent calls while the lots are created, and the timeout of each.
const IN_FLIGHT: usize = 768;
const CREATE_MAX: Duration = Duration::from_secs(60);
/// Enough that a write which is due finds a free caller.
pub(super) const WRITERS: u64 = 256;
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(super) fn now_ms() -> u64 {
    SystemClock.wall().0
}

/// The CPU time of all running nodes, in µs.
pub(super) fn cpu_us(bed: &Bed) -> anyhow::Result<f64> {
    let used = bed.cluster.pids().into_values().map(usage::cpu);
    Ok(used.sum::<anyhow::Result<Duration>>()?.as_secs_f64() * 1e6)
}

/// Creates the lots with these numbers, and waits until the nodes have stored them.
pub(super) async fn fill(bed: &Bed, numbers: Range<u32>) -> anyhow::Result<()> {
    let mut creators = JoinSet::new();
    for first in 0..IN_FLIGHT {
        let (cluster, numbers) = (bed.client().clone(), numbers.clone());
        creators.spawn(async move {
            for number in numbers.skip(first).step_by(IN_FLIGHT) {
                let lot = cluster.get::<Lot>(format!("lot-{number}"));
                let price = u64::from(number) * 618_034 % PRICES;
                // An overloaded node may refuse one.
                if lot.bid(price, 0).timeout(CREATE_MAX).await.is_err() {
                    sleep(LOOK_EVERY).await;
                    lot.bid(price, 0).timeout(CREATE_MAX).await?;
                }
            }
            Ok::<(), clinch::Error>(())
        });
    }
    while let Some(created) = creators.join_next().await {
        created??;
    }
    rest(bed).await
}

/// Waits for up to 5 s until the nodes use less than a fifth of a core.
async fn rest(bed: &Bed) -> anyhow::Result<()> {
    for _ in 0..20 {
        let before = cpu_us(bed)?;
        sleep(LOOK_EVERY).await;
        if cpu_us(bed)? - before < LOOK_EVERY.as_secs_f64() * 1e6 / 5.0 {
            break;
        }
    }
    Ok(())
}

/// Gives random lots random prices, with the time of the call.
pub(super) struct Bidder {
    cluster: Cluster,
    actors: u32,
    rng: SmallRng,
}

impl Bidder {
    pub(super) fn many(bed: &Bed, actors: u32) -> Vec<Self> {
        // Each run draws other lots.
        let seed = now_ms() * WRITERS;
        let one = |number: u64| Self {
            cluster: bed.client().clone(),
            actors,
            rng: SmallRng::seed_from_u64(seed + number),
        };
        (0..WRITERS).map(one).collect()
    }
}

impl Caller for Bidder {
    async fn call(&mut self) -> Result<i64, Failure> {
        let number = self.rng.random_range(0..self.actors);
        let price = self.rng.random_range(0..PRICES);
        let lot = self.cluster.get::<Lot>(format!("lot-{number}"));
        Ok(lot.bid(price, now_ms()).timeout(OPERATION_MAX).await?)
    }
}

/// The view on each node that keeps it.
pub(super) async fn copies(bed: &Bed) -> anyhow::Result<Vec<ViewStatus>> {
    let views = bed.cluster.status().await?["views"].take();
    Ok(serde_json::from_value::<Option<Vec<ViewStatus>>>(views)?.unwrap_or_default())
}

/// The view on the node that answers its queries.
pub(super) async fn answering(bed: &Bed) -> anyhow::Result<ViewStatus> {
    bed.client()
        .views()
        .list()
        .await?
        .pop()
        .context("the view is missing")
}

/// Creates the view unless it exists, and waits for its copies.
pub(super) async fn build_view(bed: &Bed) -> anyhow::Result<()> {
    let (views, lots) = (bed.client().views(), bed.client().find::<Lot>().fields(FIELDS));
    views.create(VIEW, &lots).index(["price"]).index(["at"]).await?;
    let built = Instant::now();
    loop {
        let copies = copies(bed).await?;
        let have_begun = copies.len() >= NODES as usize || built.elapsed() > OPERATION_MAX;
        if have_begun && copies.iter().all(|copy| !copy.building) {
            return rest(bed).await;
        }
        sleep(LOOK_EVERY).await;
    }
}
