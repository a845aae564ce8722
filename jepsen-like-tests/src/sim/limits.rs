//! Lowers the sizes of pages, steps and batches (`limit!` in the product), so that the little data of a run needs many rounds of each loop.

use clinch::ProposerConfig;
use clinch_types::{hash_128, probe};

/// Limits of loops that pause after each page: for a tick, a commit, or the round trip to another region. They must end in the time that
/// the laws give them.
const PACED: [&str; 3] = ["split.clear", "purges.per_batch", "copy-source.page"];

/// The value of a limit in a seed: from 2 to 64, and unchanged in a quarter of the seeds. Each limit has its own.
fn highest(seed: u64, name: &str) -> usize {
    let least = match name {
        // These count bytes, and a record has some hundred.
        _ if name.starts_with("images.") => 128,
        "storage.batch_bytes" | "storage.cache_bytes" => 512,
        _ if PACED.contains(&name) => 16,
        _ => 2,
    };
    match hash_128(&[&seed.to_le_bytes(), name.as_bytes()]) % 8 {
        shift @ 0..6 => least << shift,
        _ => usize::MAX,
    }
}

/// The size of a segment in a run with the fault `small-limits`.
pub(super) const SMALL_SEGMENT: u64 = 4 << 10;

/// The other half of the clusters begin as upgraded ones, and get the newest layout among the faults.
pub(super) fn begins_with_newest_layout(seed: u64) -> bool {
    seed / 4 % 2 == 1
}

fn value(seed: u64, are_small: bool, has_shop: bool, name: &str) -> usize {
    match name {
        // As in production, the log has room for at least eight segments.
        "storage.log_bytes" if are_small => (8 * SMALL_SEGMENT as usize) << (seed % 2),
        "storage.waiting_bytes" | "verification.log_bytes" if are_small => 2048 << (seed / 2 % 6),
        "storage.log_bytes" | "storage.waiting_bytes" | "verification.log_bytes" => usize::MAX,
        "layout.first" => {
            usize::from(clinch_types::LAYOUT_OLDEST) + usize::from(begins_with_newest_layout(seed))
        }
        "slow_votes.kept_s" => 1 + (seed % 2) as usize,
        // Each restore of the shop reads all records of the cluster, and should end before the faults do.
        "backup.page" | "discard.step" if has_shop => highest(seed, name).saturating_mul(16),
        _ => highest(seed, name),
    }
}

/// Lets a source keep its log for a copy as long as in production. With less than a round trip, no copy gets complete under load.
pub(super) fn let_copies_keep_up(seed: u64) {
    probe::lower_limits(Some(Box::new(move |name| match name {
        "storage.copy_wait_ms" => usize::MAX,
        // The switch discards a namespace, as a restore of the shop does.
        _ => value(seed, false, true, name),
    })));
}

/// Lowers the limits in this thread, and with `are_small` also those that slow writes down. Returns the limits of batches, which are settings.
pub(super) fn lower(seed: u64, are_small: bool, has_shop: bool) -> ProposerConfig {
    probe::lower_limits(Some(Box::new(move |name| value(seed, are_small, has_shop, name))));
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
