//! The size of the budget, and the shares of its users.

use clinch_shard::memory::Pressure;

use crate::config::tuning::{MEMORY_MIB_MIN, Tuning};

/// What is assumed of a machine whose memory is unknown.
const UNKNOWN: u64 = 4 << 30;

/// The memory that a node may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget(u64);

impl Budget {
    /// `memory-mib`, or three quarters of the machine or the container.
    pub(crate) fn of(tuning: &Tuning) -> Self {
        Self(match tuning.memory_mib {
            0 => (super::system::available().unwrap_or(UNKNOWN) / 4 * 3).max(MEMORY_MIB_MIN << 20),
            mib => mib << 20,
        })
    }

    pub(crate) fn bytes(self) -> u64 {
        self.0
    }

    /// The cache of the state store, which takes about four times as much. Beyond the maximum, the page cache uses the memory better.
    pub(crate) fn store_cache(self) -> u64 {
        (self.0 / 32).min(64 << 20)
    }

    /// Large values in sled.
    pub(crate) fn large_values(self) -> u64 {
        (self.0 / 64).min(16 << 20)
    }

    /// Writes that wait for a checkpoint.
    pub(crate) fn waiting_writes(self) -> u64 {
        self.0 / 8
    }

    pub(super) fn pressure(self, used: u64) -> Pressure {
        // Calls and entries under way take about the same memory with any budget.
        let full = self.0 - (64 << 20).clamp(self.0 / 10, self.0 / 5);
        if used >= self.0 {
            Pressure::Exceeded
        } else if used >= full {
            Pressure::Full
        } else if used >= full - self.0 / 100 * 15 {
            Pressure::High
        } else {
            Pressure::Low
        }
    }
}
