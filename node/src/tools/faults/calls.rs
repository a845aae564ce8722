//! The calls of each second, from the counters of the nodes. A node that is killed takes its last ones with it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clinch_harness::page::Second;
use clinch_types::NodeId;
use http::Method;
use serde::Deserialize;
use tokio::time::Instant;

use super::site::{NODES, Site};

const SECOND: Duration = Duration::from_secs(1);

/// The part of `GET /cluster/overview` that is needed here.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Overview {
    bucket_ends_us: Vec<f64>,
    nodes: Vec<Node>,
    failures: Vec<Failure>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    id: u64,
    incarnation: u64,
    types: Vec<Counts>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Counts {
    name: String,
    typescript: bool,
    calls: u64,
    errors: u64,
    latency: Vec<(usize, u64)>,
}

#[derive(Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
pub(super) struct Failure {
    pub(super) name: String,
    pub(super) what: String,
    pub(super) group: String,
    pub(super) code: String,
}

#[derive(Default)]
pub(super) struct Calls {
    pub(super) seconds: RefCell<Vec<Second>>,
    pub(super) failures: RefCell<BTreeSet<Failure>>,
    /// The node of the present fault. Another one is asked.
    pub(super) victim: Cell<Option<NodeId>>,
}

impl Calls {
    /// The calls that have succeeded so far.
    pub(super) fn succeeded(&self) -> u64 {
        self.seconds.borrow().iter().map(|second| second.calls[0]).sum()
    }

    /// Never returns.
    pub(super) async fn follow(&self, site: &Site, began: Instant) {
        let mut known = BTreeMap::<_, Counts>::new();
        for index in 1.. {
            tokio::time::sleep_until(began + SECOND * index).await;
            let asked = NODES[usize::from(self.victim.get() == Some(NODES[0]))];
            let answer = tokio::time::timeout_at(
                began + SECOND * (index + 2),
                site.ask(asked, Method::GET, "/cluster/overview"),
            )
            .await;
            let overview: Overview = answer
                .ok()
                .and_then(|answer| serde_json::from_value(answer.ok()?).ok())
                .unwrap_or_default();
            let (mut second, mut buckets) = (Second::default(), BTreeMap::<usize, u64>::new());
            for node in overview.nodes {
                for new in node.types {
                    let old = known
                        .entry((node.id, node.incarnation, new.name.clone(), new.typescript))
                        .or_default();
                    // Another gateway may have an older overview.
                    if new.calls <= old.calls {
                        continue;
                    }
                    let errors = new.errors.saturating_sub(old.errors);
                    second.calls[0] += (new.calls - old.calls).saturating_sub(errors);
                    second.calls[1] += errors;
                    for (bucket, count) in &new.latency {
                        let before = old
                            .latency
                            .iter()
                            .find(|(other, _)| other == bucket)
                            .map_or(0, |(_, count)| *count);
                        *buckets.entry(*bucket).or_default() += count.saturating_sub(before);
                    }
                    *old = new;
                }
            }
            let percentile = |percent: u64| {
                let (all, mut seen) = (buckets.values().sum::<u64>(), 0);
                let (bucket, _) = buckets.iter().find(|(_, count)| {
                    seen += **count;
                    seen > 0 && seen * 100 >= all * percent
                })?;
                Some(overview.bucket_ends_us.get(*bucket)? / 1000.0)
            };
            second.latency = percentile(50).zip(percentile(99)).map(Into::into);
            self.seconds.borrow_mut().push(second);
            self.failures.borrow_mut().extend(overview.failures);
        }
    }
}
