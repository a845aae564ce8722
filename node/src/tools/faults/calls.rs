//! The calls of each second, from the counters of the nodes. A node that is killed takes its last ones with it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use clinch_harness::page::Second;
use clinch_types::NodeId;
use http::Method;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::overview::{Counts, Failure, Overview};
use super::site::{NODES, Site};

const SECOND: Duration = Duration::from_secs(1);
/// An overview with so many kinds of failures may lack others.
const FAILURES_LISTED: usize = 20;

/// The sums of a run so far.
#[derive(Clone, Default)]
pub(super) struct Totals {
    succeeded: u64,
    failed: u64,
    /// By [`Failure::kind`].
    pub(super) failures: BTreeMap<String, Failure>,
    /// The last counters of each node, incarnation, type and language.
    counts: BTreeMap<(u64, Option<u64>, String, bool), Counts>,
    /// The counts of failures that are added already. Those of an overview are sums over the nodes that answer.
    added: BTreeMap<String, u64>,
}

impl Totals {
    /// The calls of Rust actors that a node has run.
    pub(super) fn rust_calls(&self, node: NodeId) -> u64 {
        let own = self
            .counts
            .iter()
            .filter(|((id, .., typescript), _)| *id == node.0 && !typescript);
        own.map(|(_, counts)| counts.calls).sum()
    }

    /// Adds what is new in an overview, and returns that.
    pub(super) fn add(&mut self, overview: &Overview) -> Second {
        let (mut second, mut buckets) = (Second::default(), BTreeMap::<usize, u64>::new());
        for node in &overview.nodes {
            for new in &node.types {
                let old = self
                    .counts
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
                old.clone_from(new);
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
        self.succeeded += second.calls[0];
        self.failed += second.calls[1];
        self.add_failures(overview);
        second
    }

    fn add_failures(&mut self, overview: &Overview) {
        // A node that is silent may come back with its counts.
        let is_whole =
            !overview.nodes.is_empty() && overview.nodes.iter().all(|node| node.incarnation.is_some());
        if is_whole && overview.failures.len() < FAILURES_LISTED {
            self.added
                .retain(|kind, _| overview.failures.iter().any(|failure| failure.kind() == *kind));
        }
        for new in &overview.failures {
            let (added, total) = (
                self.added.entry(new.kind()).or_default(),
                self.failures.entry(new.kind()).or_default(),
            );
            *total = Failure {
                count: total.count + new.count.saturating_sub(*added),
                ..new.clone()
            };
            *added = if is_whole {
                new.count
            } else {
                new.count.max(*added)
            };
        }
    }
}

#[derive(Default)]
pub(super) struct Calls {
    pub(super) seconds: RefCell<Vec<Second>>,
    pub(super) totals: RefCell<Totals>,
    /// The last overview that has come.
    pub(super) overview: RefCell<Rc<Overview>>,
    /// The node of the present fault. Another one is asked.
    pub(super) victim: Cell<Option<NodeId>>,
    /// The requests that have begun.
    requests: Cell<usize>,
}

impl Calls {
    /// The calls that have succeeded so far.
    pub(super) fn succeeded(&self) -> u64 {
        self.totals.borrow().succeeded
    }

    pub(super) fn failed(&self) -> u64 {
        self.totals.borrow().failed
    }

    /// Waits until the nodes have been asked for all calls up to now.
    pub(super) async fn refresh(&self) {
        let earlier = self.requests.get();
        while self.seconds.borrow().len() <= earlier {
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Never returns.
    pub(super) async fn follow(&self, site: &Site, began: Instant) {
        for index in 1.. {
            sleep_until(began + SECOND * index).await;
            self.requests.set(index as usize);
            let asked = NODES[usize::from(self.victim.get() == Some(NODES[0]))];
            let answer = timeout_at(
                began + SECOND * (index + 2),
                site.ask(asked, Method::GET, "/cluster/overview"),
            )
            .await;
            let mut second = Second::default();
            if let Some(overview) = answer
                .ok()
                .and_then(|answer| serde_json::from_value(answer.ok()?).ok())
            {
                second = self.totals.borrow_mut().add(&overview);
                self.overview.replace(Rc::new(overview));
            }
            self.seconds.borrow_mut().push(second);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn errors_count_once_through_a_pause_and_a_restart() {
        let mut totals = Totals::default();
        let counts = [(Some(1), 5), (None, 2), (Some(1), 6), (Some(2), 2), (Some(2), 3)].map(|(incarnation, count)| {
            totals.add(&from_value(json!({ "nodes": [{ "incarnation": incarnation }], "failures": [{ "count": count }] })).unwrap());
            totals.failures.values().next().unwrap().count
        });
        assert_eq!(counts, [5, 5, 6, 6, 7]);
    }
}
