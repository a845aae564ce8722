//! The metrics by actor type, in the text format.
//!
//! Invariant: they are made for each request from what is counted anyway, so a call pays nothing for them. Both sources limit their types.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use clinch_actor::trouble::{Kind, TypeTroubles};
use clinch_runner::PoolWork;
use clinch_shard::overview::TypeTotals;

use super::names::{
    ACTOR_CALL_DURATION, ACTOR_CALL_ERRORS, ACTOR_CALLS, ACTOR_FAILURES, ACTOR_STUCK_TURNS, Computed,
    RUNNER_MISSING, SENDS_OLDEST_AGE, SENDS_PENDING,
};

/// Writes one metric after the other. Writing into a String does not fail.
struct Text {
    out: String,
    name: &'static str,
}

impl Text {
    fn begin(&mut self, (name, help): Computed, kind: &str) {
        let _ = writeln!(self.out, "# HELP {name} {help}\n# TYPE {name} {kind}");
        self.name = name;
    }

    /// `suffix` follows the name of the metric, and `labels` follow the type.
    fn sample(&mut self, suffix: &str, actor_type: &str, labels: &str, value: impl Display) {
        let escaped = escaped(actor_type);
        let _ = writeln!(
            self.out,
            "{}{suffix}{{type=\"{escaped}\"{labels}}} {value}",
            self.name
        );
    }

    fn each<T, V: Display>(
        &mut self,
        metric: Computed,
        kind: &str,
        types: &BTreeMap<String, T>,
        value: fn(&T) -> V,
    ) {
        self.begin(metric, kind);
        for (name, numbers) in types {
            self.sample("", name, "", value(numbers));
        }
    }
}

fn escaped(label: &str) -> String {
    label
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

/// The sample with empty labels is always there. The label is not `namespace`, because Kubernetes gives that one to each target.
pub(crate) fn of_unserved(unserved: &[PoolWork]) -> String {
    let mut text = Text {
        out: String::new(),
        name: "",
    };
    text.begin(RUNNER_MISSING, "gauge");
    let labels = |namespace: &str, pool: &str| {
        format!(
            ",actor_namespace=\"{}\",pool=\"{}\"",
            escaped(namespace),
            escaped(pool)
        )
    };
    text.sample("", "", &labels("", ""), 0);
    for work in unserved {
        text.sample("", &work.name, &labels(&work.namespace, &work.pool), 1);
    }
    text.out
}

pub(crate) fn of_actors(
    calls: &BTreeMap<String, TypeTotals>,
    troubles: &BTreeMap<String, TypeTroubles>,
) -> String {
    let mut text = Text {
        out: String::new(),
        name: "",
    };
    text.each(ACTOR_CALLS, "counter", calls, |totals| totals.calls);
    text.each(ACTOR_CALL_ERRORS, "counter", calls, |totals| totals.errors);
    text.begin(ACTOR_CALL_DURATION, "histogram");
    for (name, TypeTotals { latency, .. }) in calls {
        for (end, count) in latency.cumulative() {
            text.sample(
                "_bucket",
                name,
                &format!(",le=\"{}\"", end.as_micros() as f64 / 1e6),
                count,
            );
        }
        text.sample("_bucket", name, ",le=\"+Inf\"", latency.count());
        text.sample("_sum", name, "", latency.sum().as_secs_f64());
        text.sample("_count", name, "", latency.count());
    }
    text.begin(ACTOR_FAILURES, "counter");
    for (name, numbers) in troubles {
        for (kind, count) in Kind::ALL.into_iter().zip(numbers.failures) {
            text.sample("", name, &format!(",kind=\"{}\"", kind.name()), count);
        }
    }
    text.each(ACTOR_STUCK_TURNS, "gauge", troubles, |numbers| numbers.stuck);
    text.each(SENDS_PENDING, "gauge", troubles, |numbers| numbers.sends.count);
    text.each(SENDS_OLDEST_AGE, "gauge", troubles, |numbers| {
        numbers.sends.oldest.as_secs()
    });
    text.out
}
