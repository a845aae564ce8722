//! The requests of one stream whose callers have gone.
//!
//! Invariant: a request whose caller stays is never looked at, so it costs nothing. Entries are therefore not removed by an answer, but
//! pushed out by later ones. A forgotten entry only means that its request is executed.

use std::collections::BTreeSet;

/// Correlation numbers. It keeps at least the latest `kept`, and at most twice as many.
#[derive(Debug, Default)]
pub(super) struct Gone {
    newer: BTreeSet<u64>,
    older: BTreeSet<u64>,
}

impl Gone {
    pub(super) fn add(&mut self, correlation: u64, kept: usize) {
        if self.newer.len() >= kept {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(correlation);
    }

    pub(super) fn has(&self, correlation: u64) -> bool {
        self.newer.contains(&correlation) || self.older.contains(&correlation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_are_kept() {
        let mut gone = Gone::default();
        for correlation in 0..5 {
            gone.add(correlation, 2);
        }
        let kept: Vec<u64> = (0..6).filter(|correlation| gone.has(*correlation)).collect();
        assert_eq!(kept, [2, 3, 4]);
    }
}
