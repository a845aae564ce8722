//! The size of the budget, and the shares of its users.

use clinch_shard::memory::Pressure;

use crate::config::tuning::{MEMORY_MIB_MIN, Tuning};

/// What is assumed of a machine whose memory is unknown.
const UNKNOWN: u64 = 4 << 30;

/// The memory that a node may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    bytes: u64,
    /// From here on, actors that cannot sleep keep others from waking.
    ceiling: u64,
}

impl Budget {
    /// `memory-mib`, or three quarters of the machine or the container.
    pub(crate) fn of(tuning: &Tuning) -> Self {
        match tuning.memory_mib << 20 {
            0 => Self::of_machine(super::system::available().unwrap_or(UNKNOWN)),
            bytes => Self {
                bytes,
                ceiling: bytes,
            },
        }
    }

    /// Nobody has chosen this budget, so a program that needs more goes on until its machine is nearly full.
    fn of_machine(available: u64) -> Self {
        let bytes = (available / 4 * 3).max(MEMORY_MIB_MIN << 20);
        Self {
            bytes,
            ceiling: bytes.max(available / 20 * 19),
        }
    }

    pub(crate) fn bytes(self) -> u64 {
        self.bytes
    }

    /// Whether so much memory in use leaves room for new connections, although it may exceed a default budget.
    pub(super) fn has_room_for_connections(self, used: u64) -> bool {
        used < self.ceiling - self.ceiling / 16
    }

    /// The cache of the state store, which takes about four times as much. Beyond the maximum, the page cache uses the memory better.
    pub(crate) fn store_cache(self) -> u64 {
        (self.bytes / 32).min(512 << 20)
    }

    /// Large values in sled.
    pub(crate) fn large_values(self) -> u64 {
        (self.bytes / 64).min(16 << 20)
    }

    /// Writes that wait for a checkpoint.
    pub(crate) fn waiting_writes(self) -> u64 {
        self.bytes / 8
    }

    pub(super) fn pressure(self, used: u64) -> Pressure {
        // Calls and entries under way take about the same memory with any budget.
        let full = self.bytes - (64 << 20).clamp(self.bytes / 10, self.bytes / 5);
        if used >= self.ceiling {
            Pressure::Exceeded
        } else if used >= full {
            Pressure::Full
        } else if used >= full - self.bytes / 100 * 15 {
            Pressure::High
        } else {
            Pressure::Low
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_budget_is_exceeded_only_on_a_nearly_full_machine() {
        let at = |budget: Budget| [700, 900, 960].map(|mib| budget.pressure(mib << 20));
        assert_eq!(
            at(Budget::of_machine(1000 << 20)),
            [Pressure::Full, Pressure::Full, Pressure::Exceeded]
        );
        let has_room = |mib: u64| Budget::of_machine(1000 << 20).has_room_for_connections(mib << 20);
        assert_eq!([880, 900].map(has_room), [true, false]);
        let chosen = Tuning {
            memory_mib: 750,
            ..Tuning::default()
        };
        assert_eq!(
            at(Budget::of(&chosen)),
            [Pressure::Full, Pressure::Exceeded, Pressure::Exceeded]
        );
    }
}
