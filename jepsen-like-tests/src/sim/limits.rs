//! Lowers the sizes of pages, steps and batches (`limit!` in the product), so that the little data of a run needs many rounds of each loop.

use clinch::ProposerConfig;
use clinch_types::{hash_128, probe};

/// Limits of loops that pause after each page: for a tick, a commit, or the round trip to another region. They must end in the time that
/// the laws give them.
const PACED: [&str; 3] = ["splitting::CLEAR_MAX", "purges::PER_BATCH", "source::PAGE_MAX"];

/// A seed draws the value of a limit from the path of its constant. These modules draw from another path than their own, because the
/// seeds of the corpus and of the rates were chosen with it. Add a line when you move a module that has a limit.
const DRAWN_AS: [(&str, &str); 13] = [
    ("clinch::replicas::copies::source", "clinch::copies::source"),
    ("clinch::replicas::split", "clinch::splitting"),
    ("clinch_shard::calls::dedup", "clinch_shard::dedup"),
    (
        "clinch_shard::connections::subscribers",
        "clinch_shard::shard::connections::subscribers",
    ),
    ("clinch_shard::durable::kv", "clinch_shard::kv"),
    ("clinch_shard::durable::outbox", "clinch_shard::outbox"),
    ("clinch_shard::durable::schedules", "clinch_shard::schedules"),
    (
        "clinch_shard::regions::copies::discard",
        "clinch_shard::shard::discarding",
    ),
    (
        "clinch_shard::regions::copies::promote",
        "clinch_shard::shard::copying",
    ),
    (
        "clinch_shard::regions::copies::store",
        "clinch_shard::copies::store",
    ),
    (
        "clinch_shard::regions::copies::upkeep",
        "clinch_shard::copies::upkeep",
    ),
    ("clinch_shard::split::splitting", "clinch_shard::shard::splitting"),
    ("clinch_shard::store::purges", "clinch_shard::purges"),
];

fn drawn_as(path: &str) -> String {
    let (module, name) = path.rsplit_once("::").unwrap_or_default();
    let other = DRAWN_AS.iter().find(|(own, _)| *own == module);
    other.map_or_else(|| path.to_owned(), |(_, other)| format!("{other}::{name}"))
}

/// The value of a limit in a seed: from 2 to 64, and unchanged in a quarter of the seeds. Each limit has its own.
fn highest(seed: u64, name: &str) -> usize {
    let least = if PACED.iter().any(|paced| name.ends_with(paced)) {
        16
    } else {
        2
    };
    match hash_128(&[&seed.to_le_bytes(), name.as_bytes()]) % 8 {
        shift @ 0..6 => least << shift,
        _ => usize::MAX,
    }
}

/// Lowers the limits in this thread. Returns the limits of batches, which are settings.
pub(super) fn lower(seed: u64) -> ProposerConfig {
    probe::lower_limits(Some(Box::new(move |path| highest(seed, &drawn_as(path)))));
    let usual = ProposerConfig::default();
    ProposerConfig {
        batch_turns_max: highest(seed, "batch-turns-max").min(usual.batch_turns_max),
        batch_bytes_max: (highest(seed, "batch-bytes-max").saturating_mul(512)).min(usual.batch_bytes_max),
        ..usual
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_limit_is_tiny_in_some_seeds_and_unchanged_in_others() {
        let values: BTreeSet<usize> = (0..100).map(|seed| highest(seed, "PAGE")).collect();
        assert_eq!(values, [2, 4, 8, 16, 32, 64, usize::MAX].into());
    }
}
