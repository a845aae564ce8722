//! Clusters of their own, in which each region in turn is cut off from the others.
//!
//! Not here: random faults between regions (`nemesis`), the same law for TypeScript actors (`tests/runners`).

mod law;

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch::Registry;
use clinch::simulate::{Simulate as _, Simulation};
use clinch_test_support::{HttpRequest, HttpResponse};
use serde_json::{Value, json};

pub(super) use self::law::broken;
pub use self::law::{keyed_retries_count_once, local_work_goes_on};
use super::run::RECOVERY_MAX;
use crate::actors::Courier;

/// The names of the regions.
pub const NAMES: [&str; 3] = ["eu", "us", "ap"];
/// The time after which all nodes have noticed a partition or its end. A connection ends after one keep-alive and the idle timeout.
pub const NOTICED: Duration = Duration::from_secs(7);
/// Maximum duration of a request that needs no unreachable region.
const REQUEST_MAX: Duration = Duration::from_secs(3);

/// A cluster whose regions have shards, and the same number of nodes. Each has a pinned namespace of its name.
pub struct Regions {
    /// Its nodes, region by region.
    pub sim: Simulation,
    size: usize,
}

impl Regions {
    /// Starts `count` regions of `size` nodes.
    ///
    /// # Errors
    /// When the cluster does not form.
    pub fn start(seed: u64, count: usize, size: usize) -> anyhow::Result<Self> {
        let builder = Registry::new()
            .actor::<Courier>()
            .simulate(seed)
            .shards(1)
            .nodes(size as u64);
        let builder = builder
            .gateways(((count - 1) * size) as u64)
            .region_size(size as u64);
        let sim = builder
            .round_trip(Duration::from_millis(10 + seed % 141))
            .start()?;
        let mut regions = Self { sim, size };
        for (number, name) in NAMES.iter().enumerate().take(count).skip(1) {
            regions.administer(
                "POST /cluster/regions",
                &json!({ "name": name, "number": number, "first": NAMES[0] }),
            )?;
            regions.sim.settle(RECOVERY_MAX)?;
        }
        for name in &NAMES[..count] {
            regions.administer("PUT /namespaces", &json!({ "name": name, "region": name }))?;
        }
        regions.sim.advance(NOTICED);
        regions.sim.settle(RECOVERY_MAX)?;
        Ok(regions)
    }

    fn administer(&mut self, line: &str, body: &Value) -> anyhow::Result<()> {
        let response = self.send(0, HttpRequest::line(line).json(body))?;
        ensure!(response.status == 200, "{line}: {response}");
        Ok(())
    }

    fn nodes(&self, region: usize) -> Range<usize> {
        region * self.size..(region + 1) * self.size
    }

    /// Drops all packets between a region and the others.
    pub fn cut_off(&mut self, region: usize) {
        let (inside, outside): (Vec<_>, Vec<_>) =
            (0..self.sim.len()).partition(|node| node / self.size == region);
        self.sim.partition(&inside, &outside);
    }

    /// Ends the partition, and waits until all nodes have noticed.
    ///
    /// # Errors
    /// When a node does not become ready.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        self.sim.heal();
        self.sim.advance(NOTICED);
        self.sim.settle(RECOVERY_MAX)
    }

    /// Cuts the power of these nodes at once, and waits until they have started again.
    ///
    /// # Errors
    /// When one does not start.
    pub fn restart(&mut self, mut nodes: Range<usize>) -> anyhow::Result<()> {
        nodes.clone().for_each(|node| self.sim.power_loss(node));
        nodes.clone().try_for_each(|node| self.sim.restart(node))?;
        let until = self.sim.now() + 4 * NOTICED;
        nodes.try_for_each(|node| {
            while self.sim.node(node).is_none() {
                ensure!(self.sim.now() < until, "node {} does not start", node + 1);
                self.sim.step();
            }
            Ok(())
        })
    }

    /// Sends a request to a gateway of a region.
    ///
    /// # Errors
    /// When there is no response.
    pub fn send(&mut self, region: usize, request: HttpRequest) -> anyhow::Result<HttpResponse> {
        self.send_within(region, request, RECOVERY_MAX)?
            .context("no response")
    }

    /// `None` if the response takes longer.
    fn send_within(
        &mut self,
        region: usize,
        request: HttpRequest,
        most: Duration,
    ) -> anyhow::Result<Option<HttpResponse>> {
        let index = self.nodes(region).start + self.sim.seed() as usize % self.size;
        let node = self.sim.node(index).context("the gateway is off")?;
        let response = async move { tokio::time::timeout(most, request.send(node.dial())).await.ok() };
        self.sim.wait(self.sim.machine(index), response)?.transpose()
    }

    /// As [`Self::send`], for the JSON of a request that must succeed soon.
    ///
    /// # Errors
    /// When it does not.
    pub fn served(&mut self, region: usize, request: HttpRequest) -> anyhow::Result<Value> {
        let response = self
            .send_within(region, request, REQUEST_MAX)?
            .context("no response in time")?;
        ensure!(response.status == 200, "{response}");
        Ok(serde_json::from_slice(&response.body)?)
    }

    /// Checks that a region finds an actor of the namespace `default` by its key.
    ///
    /// # Errors
    /// When it does not.
    pub fn look_up(&mut self, region: usize, name: &str, key: &str) -> anyhow::Result<()> {
        let found = self
            .served(
                region,
                HttpRequest::get(&format!("/actors?name={name}&key={key}")),
            )
            .context("a lookup")?;
        ensure!(found["actors"][0]["key"] == key, "a lookup finds {found}");
        Ok(())
    }
}

/// The request for an action. It creates a missing actor.
pub fn action((namespace, name, key): (&str, &str, &str), action: &str, args: &Value) -> HttpRequest {
    let query = format!("rvt-namespace={namespace}&rvt-method=getOrCreate&rvt-runner=default&rvt-key={key}");
    HttpRequest::new("POST", &format!("/gateway/{name}/action/{action}?{query}"))
        .json(json!({ "args": args }))
}
