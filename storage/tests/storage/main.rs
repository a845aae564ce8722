//! Tests of the storage through its public interface: openraft's suite, contracts, damage, crashes, snapshots.

mod contract;
mod damage;
mod digests;
#[cfg(target_os = "linux")]
mod engines;
mod failures;
mod layout;
mod log;
mod machine;
#[cfg(target_os = "linux")]
mod memory;
mod messages;
mod openraft_suite;
mod pages;
mod replaced_entries;
mod room;
mod shared_syncs;
mod simulated_crash;
mod snapshot;
mod util;
#[cfg(target_os = "linux")]
mod verification;
mod write_order;
