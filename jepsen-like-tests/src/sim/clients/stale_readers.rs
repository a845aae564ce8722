//! Clients that read from a node while it may not know that it was replaced as an owner.
//!
//! A stale response is possible only between the replacement of an owner and the moment in which its node learns about
//! it. Occasional reads rarely hit this time. So the nemesis marks nodes that may be in this situation, and a looker
//! reads all actors from such a node repeatedly.
//!
//! Invariant: a looker changes nothing, and every read is recorded in the history before it is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::watch;

use super::Crew;
use super::roles::Role;
use crate::doors::Door;
use crate::history::Outcome;

/// Pause after the node has refused the reads of all actors.
const REFUSED: Duration = Duration::from_millis(40);

/// Nodes that may have been replaced as owners without knowing it, each with the end of this suspicion. Cheap to clone.
#[derive(Clone, Default)]
pub(in crate::sim) struct Suspects(watch::Sender<BTreeMap<usize, Duration>>);

impl Suspects {
    /// Adds a node, from now until this time.
    pub(in crate::sim) fn add(&self, node: usize, until: Duration) {
        self.0.send_modify(|nodes| {
            let known = nodes.entry(node).or_default();
            *known = until.max(*known);
        });
    }

    fn has(&self, node: usize, now: Duration) -> bool {
        is_among(&self.0.borrow(), node, now)
    }

    /// Waits until the node is suspected.
    async fn wait_for(&self, node: usize, now: impl Fn() -> Duration) {
        let mut nodes = self.0.subscribe();
        // This cannot fail, because `self` has the sender.
        let _ = nodes.wait_for(|nodes| is_among(nodes, node, now())).await;
    }
}

fn is_among(nodes: &BTreeMap<usize, Duration>, node: usize, now: Duration) -> bool {
    nodes.get(&node).is_some_and(|until| now < *until)
}

/// A client that reads from one node only.
pub(in crate::sim) struct StaleReader {
    pub(in crate::sim) crew: Crew,
    pub(in crate::sim) name: String,
    pub(in crate::sim) node: usize,
    pub(in crate::sim) rng: StdRng,
}

impl StaleReader {
    /// Reads whenever the node is suspected. Never returns.
    pub(in crate::sim) async fn look(mut self, door: Door) {
        loop {
            self.crew.suspects.wait_for(self.node, || self.now()).await;
            self.look_closely(&door).await;
        }
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.crew.calls.recorder.now_ns())
    }

    /// Reads until the node is not suspected any more.
    async fn look_closely(&mut self, door: &Door) {
        let keys = self.crew.keys.clone();
        let mut refused: BTreeSet<&String> = BTreeSet::new();
        while self.crew.suspects.has(self.node, self.now()) {
            let left: Vec<&String> = keys.iter().filter(|key| !refused.contains(key)).collect();
            if left.is_empty() {
                refused.clear();
                tokio::time::sleep(REFUSED).await;
                continue;
            }
            let key = left[self.rng.random_range(0..left.len())];
            let timeout = Duration::from_millis(self.rng.random_range(20..150));
            let op = Role::of(key).look();
            let answer = self.crew.calls.call(door, &self.name, key, op, timeout).await;
            if answer.outcome == Outcome::Fail {
                refused.insert(key);
            }
            let pause = self.rng.random_range(3..15);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicion_lasts_until_its_latest_end() {
        let (suspects, second) = (Suspects::default(), Duration::from_secs(1));
        suspects.add(1, second * 3);
        suspects.add(1, second * 2);
        assert!(suspects.has(1, second * 2) && !suspects.has(1, second * 3));
        assert!(!suspects.has(0, second));
    }

    #[tokio::test]
    async fn suspicion_wakes_the_readers_of_its_node() {
        let (suspects, second) = (Suspects::default(), Duration::from_secs(1));
        let wait = async {
            suspects.wait_for(1, || Duration::ZERO).await;
            assert!(suspects.has(1, Duration::ZERO));
        };
        let add = async {
            for node in [0, 1] {
                tokio::task::yield_now().await;
                suspects.add(node, second);
            }
        };
        tokio::join!(wait, add);
    }
}
