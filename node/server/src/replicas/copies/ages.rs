//! The metric of the ages of the copies that this node keeps.

use std::collections::{BTreeMap, BTreeSet};

use super::Pair;
use crate::telemetry::metric_names::COPY_AGE;

/// The series that have a value.
#[derive(Default)]
pub(super) struct AgeGauges(BTreeSet<Pair>);

impl AgeGauges {
    /// Sets the age of each copy, in seconds. A gauge cannot be removed, so that of a copy that has gone gets no number, and `/metrics`
    /// leaves it out.
    pub(super) fn show(&mut self, ages: &BTreeMap<Pair, f64>) {
        let before = std::mem::replace(&mut self.0, ages.keys().copied().collect());
        for pair in before.union(&self.0) {
            let labels = [("shard", pair.0.to_string()), ("source", pair.1.to_string())];
            metrics::gauge!(COPY_AGE, &labels).set(ages.get(pair).copied().unwrap_or(f64::NAN));
        }
    }
}
