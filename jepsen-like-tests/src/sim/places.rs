//! Named places in the code of the product (`fp!`). This module counts how often nodes reach them, and can cut the
//! power of a node at such a place. At most one common and one rare place are armed at a time.
//!
//! Invariant: nothing that a node does after the power cut reaches its disk or the network.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use clinch::simulate::{Machine, Simulation};
use clinch_types::probe;

/// The places of one run.
#[derive(Clone, Default)]
pub(super) struct Places {
    inner: Rc<RefCell<Inner>>,
}

#[derive(Default)]
struct Inner {
    /// The node that runs now.
    running: Option<usize>,
    /// How often nodes have reached each place.
    seen: BTreeMap<&'static str, u64>,
    /// One common and one rare place.
    armed: [Option<Armed>; 2],
    /// The node whose power was cut in this step, and the place.
    struck: Option<(usize, &'static str)>,
    /// How often the power was cut at each place.
    cut: BTreeMap<&'static str, u64>,
    /// The only place that is armed.
    only: Option<&'static str>,
}

struct Armed {
    /// The node; `None` for any.
    node: Option<usize>,
    /// The place; `None` for any.
    place: Option<&'static str>,
    /// How many times the place is passed before the cut.
    after: u64,
    /// The time from which another place may be armed.
    until: Duration,
    /// For each node, the function that cuts it off.
    sever: Vec<Box<dyn Fn()>>,
}

/// Time for which a place stays armed before another may replace it; the second one is for places in [`SELDOM`].
const PATIENCE: Duration = Duration::from_secs(8);
const LONG_PATIENCE: Duration = Duration::from_secs(20);

/// Rare places, which are armed more often.
pub(super) const SELDOM: [&str; 16] = [
    "checkpoint.part_written",
    "group.first_append",
    "log.before_truncate",
    "log.truncate",
    "log.segment_renamed",
    "machine.voters_change",
    "shard.before_transfer",
    "snapshot.chunk_received",
    "snapshot.installed",
    "snapshot.marked",
    "snapshot.part_installed",
    "snapshot.received",
    "split.after_mark",
    "split.before_finish",
    "split.before_mark",
    "split.quiet",
];

/// Every place in the product.
pub(super) const ALL: [&str; 67] = [
    "append.disk_full",
    "append.log_full",
    "checkpoint.after_write",
    "checkpoint.before_flush",
    "checkpoint.before_write",
    "checkpoint.flushed",
    "checkpoint.keys_written",
    "checkpoint.part_written",
    "group.first_append",
    "group.reopened",
    "group.state_ahead_of_log",
    "group.state_rebuilt",
    "group.usual_timeouts",
    "layout.marked",
    "life.erase",
    "log.after_sync",
    "log.after_write",
    "log.before_answer",
    "log.before_cut",
    "log.before_retire",
    "log.before_sync",
    "log.before_truncate",
    "log.before_vote",
    "log.before_write",
    "log.entries_fetched",
    "log.purge",
    "log.repaired",
    "log.roll",
    "log.segment_named",
    "log.segment_renamed",
    "log.truncate",
    "log.vote",
    "machine.after_apply",
    "machine.backlog_full",
    "machine.before_apply",
    "machine.voters_change",
    "meta.after_write",
    "meta.before_write",
    "owner.admitted",
    "owner.answered",
    "owner.before_answers",
    "replace.after_rename",
    "replace.before_rename",
    "shard.after_propose",
    "shard.after_take_over",
    "shard.before_propose",
    "shard.before_take_over",
    "shard.before_transfer",
    "shard.committed",
    "shard.lost",
    "shard.read_confirmed",
    "shard.read_under_lease",
    "shards.before_open",
    "snapshot.chunk_received",
    "snapshot.installed",
    "snapshot.marked",
    "snapshot.part_installed",
    "snapshot.received",
    "snapshot.unmarked",
    "split.after_mark",
    "split.before_finish",
    "split.before_mark",
    "split.quiet",
    "turn.effects_written",
    "turn.state_written",
    "verification.deferred",
    "verification.failed",
];

/// The place with this name.
pub(super) fn known(name: &str) -> anyhow::Result<&'static str> {
    let place = ALL.into_iter().find(|place| *place == name);
    place.with_context(|| format!("there is no place {name:?}: the places are {}", ALL.join(", ")))
}

impl Places {
    /// Starts watching this thread. There can be only one watcher at a time. With `only`, no other place is armed.
    pub(super) fn watch(only: Option<&'static str>) -> Self {
        let places = Self::default();
        places.inner.borrow_mut().only = only;
        let inner = places.inner.clone();
        probe::watch(Some(Rc::new(move |place| hit(&inner, place))));
        places
    }

    /// Sets the node that runs next.
    pub(super) fn running(&self, node: Option<usize>) {
        self.inner.borrow_mut().running = node;
    }

    /// Arms a place: the power of the node is cut after it has passed the place `after` more times. `None` means any
    /// node or any place. Does nothing if another place was armed recently, because rare places need time.
    pub(super) fn arm(&self, sim: &Simulation, node: Option<usize>, place: Option<&'static str>, after: u64) {
        let now = sim.now();
        let only = self.inner.borrow().only;
        let (node, place, after) = match only {
            Some(only) => (None, Some(only), 0),
            None => (node, place, after),
        };
        let is_seldom = place.is_some_and(|place| SELDOM.contains(&place));
        let slot = &mut self.inner.borrow_mut().armed[usize::from(is_seldom)];
        if slot.as_ref().is_some_and(|armed| armed.until > now) {
            return;
        }
        let patience = if is_seldom { LONG_PATIENCE } else { PATIENCE };
        let sever = (0..sim.len()).map(|node| Box::new(sim.severer(node)) as Box<dyn Fn()>);
        *slot = Some(Armed {
            node,
            place,
            after,
            until: now + patience,
            sever: sever.collect(),
        });
    }

    /// Disarms all places.
    pub(super) fn disarm(&self) {
        self.inner.borrow_mut().armed = [None, None];
    }

    /// The node whose power was cut since the last call, with the place.
    pub(super) fn struck(&self) -> Option<(usize, &'static str)> {
        self.inner.borrow_mut().struck.take()
    }

    /// How often nodes have reached a place so far.
    pub(super) fn seen(&self, place: &str) -> u64 {
        self.inner.borrow().seen.get(place).copied().unwrap_or(0)
    }

    /// For each place, how often nodes reached it, and how often the power was cut there.
    pub(super) fn counts(&self) -> BTreeMap<String, (u64, u64)> {
        let inner = self.inner.borrow();
        let cut = |place| inner.cut.get(place).copied().unwrap_or(0);
        inner
            .seen
            .iter()
            .map(|(place, seen)| ((*place).to_owned(), (*seen, cut(place))))
            .collect()
    }
}

fn hit(inner: &RefCell<Inner>, place: &'static str) {
    let mut inner = inner.borrow_mut();
    *inner.seen.entry(place).or_default() += 1;
    let Some(node) = inner.running.filter(|_| inner.struck.is_none()) else {
        return;
    };
    for slot in 0..inner.armed.len() {
        let Some(armed) = inner.armed[slot].take() else {
            continue;
        };
        match armed.comes_by(node, place) {
            Some(armed) => inner.armed[slot] = Some(armed),
            None => {
                inner.struck = Some((node, place));
                *inner.cut.entry(place).or_default() += 1;
                return;
            }
        }
    }
}

impl Armed {
    /// Handles a node that reaches a place. Returns `None` if its power was cut there.
    fn comes_by(mut self, node: usize, place: &'static str) -> Option<Self> {
        let is_other_node = self.node.is_some_and(|armed| armed != node);
        if is_other_node || self.place.is_some_and(|name| name != place) {
            return Some(self);
        }
        if let Some(after) = self.after.checked_sub(1) {
            self.after = after;
            return Some(self);
        }
        if let Some(sever) = self.sever.get(node) {
            sever();
        }
        None
    }
}

/// The node on a machine, if there is one.
pub(super) fn node_of(machines: &[Machine], machine: Machine) -> Option<usize> {
    machines.iter().position(|m| *m == machine)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn marks(dir: &Path, found: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(dir).expect("a folder of the repository") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                marks(&path, found);
            } else if path.extension().is_some_and(|e| e == "rs") {
                let text = std::fs::read_to_string(&path).expect("a source file");
                let names = text.split("fp!(\"").skip(1);
                found.extend(names.filter_map(|rest| rest.split('"').next()).map(str::to_owned));
            }
        }
    }

    #[test]
    fn every_place_in_the_product_is_known_here() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut found = BTreeSet::new();
        for package in [
            "node/server",
            "storage",
            "membership",
            "crates/shard",
            "crates/raft",
            "crates/transport",
            "crates/client",
            "crates/gateway",
            "crates/actor",
        ] {
            marks(&root.join(package).join("src"), &mut found);
        }
        assert_eq!(found, ALL.into_iter().map(str::to_owned).collect());
        assert!(SELDOM.iter().all(|place| ALL.contains(place)));
    }
}
