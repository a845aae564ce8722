//! A shard's part of the metric of sends that have not arrived.
//!
//! Invariant: what an ownership has added to the metric is subtracted when it ends.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::sends::SendStatus;
use clinch_types::{ActorError, Target, hosted};
use parking_lot::Mutex;

use super::hosted_work::action_of;
use crate::metric_names::SENDS_UNDELIVERED;
use crate::store::records::SendRecord;

/// Sets of labels in a process. Programs choose the names of queues and errors freely, and a series is never removed.
const LABELS_MAX: usize = 200;

/// The type of the target, the action and the cause. Empty beyond [`LABELS_MAX`].
pub(super) type Labels = [String; 3];
pub(super) type Counts = BTreeMap<Labels, usize>;

pub(super) fn labels_of(send: &SendRecord, error: &ActorError) -> Labels {
    static USED: Mutex<BTreeSet<Labels>> = Mutex::new(BTreeSet::new());
    let target = match &send.target {
        Target::Key { name, .. } => hosted::shown_name(name),
        Target::Id(_) => "by id",
    };
    let action = action_of(&send.op).unwrap_or_else(|| clinch_actor::action_of_send(&send.op).0);
    let labels = [
        target.to_owned(),
        action,
        format!("{}.{}", error.group, error.code),
    ];
    let mut used = USED.lock();
    if used.len() < LABELS_MAX {
        used.insert(labels.clone());
    }
    if used.contains(&labels) {
        labels
    } else {
        Labels::default()
    }
}

/// The sends of one status.
pub(super) struct Gauges {
    status: SendStatus,
    counts: Counts,
}

impl Gauges {
    pub(super) fn new(status: SendStatus) -> Self {
        let gauges = Self {
            status,
            counts: Counts::new(),
        };
        // The metric exists before the first such send.
        gauges.add(Labels::default(), 0.0);
        gauges
    }

    pub(super) fn set(&mut self, counts: Counts) {
        let mut before = std::mem::replace(&mut self.counts, counts);
        for (labels, count) in &self.counts {
            self.add(
                labels.clone(),
                *count as f64 - before.remove(labels).unwrap_or(0) as f64,
            );
        }
        for (labels, count) in before {
            self.add(labels, -(count as f64));
        }
    }

    fn add(&self, [target, action, cause]: Labels, change: f64) {
        let status = self.status.name();
        metrics::gauge!(SENDS_UNDELIVERED, "status" => status, "target" => target, "action" => action, "cause" => cause).increment(change);
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.set(Counts::new());
    }
}
