//! Counters of the CPU and the disk. Two readings show which of them limits a node.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Linux counts in hundredths of a second.
const TICK_MS: u64 = 10;

/// What a process and its machine have used so far. Without `/proc`, the CPU times are 0.
#[derive(Debug, Clone, Copy, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Usage {
    /// The cores that the process may use.
    pub cores: u64,
    /// Its CPU time.
    pub process_cpu_ms: u64,
    /// The time in which the cores of the machine were busy.
    pub machine_cpu_ms: u64,
    /// The time in which they were idle.
    pub machine_idle_ms: u64,
    /// The syncs of a node's log.
    pub log_syncs: u64,
    /// Their time.
    pub log_sync_ms: u64,
}

impl Usage {
    /// That of this process, without the log.
    pub fn of_cpu() -> Self {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let sum = |line: &str, first, count| {
            let fields = line.split_whitespace().skip(first).take(count);
            TICK_MS * fields.filter_map(|field| field.parse::<u64>().ok()).sum::<u64>()
        };
        let (process, machine) = (read("/proc/self/stat"), read("/proc/stat"));
        // The name of the program may contain blanks and parentheses.
        let process = process.rsplit(')').next().unwrap_or_default();
        Self {
            cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64),
            process_cpu_ms: sum(process, 11, 2),
            machine_cpu_ms: sum(&machine, 1, 3) + sum(&machine, 6, 3),
            machine_idle_ms: sum(&machine, 4, 2),
            ..Self::default()
        }
    }
}
