//! Simulated clusters: the seed determines the faults and the clients of a run. The result has the broken laws, and the
//! command that repeats the run.
//!
//! A run has two phases. In the safety phase all faults may happen. In the liveness phase all faults have ended, and
//! the cluster must answer every client again. The nodes run the product itself (`clinch::simulate`).
//!
//! Invariant: a run depends only on its seed and its options. It needs its own process for this.
//! Not here: the laws ([`crate::checkers`]).

mod backups;
pub mod bugs;
pub mod check;
pub mod cli;
mod clients;
mod ending;
mod faults;
mod feeds;
mod fired;
mod laws;
mod limits;
mod nemesis;
pub mod partitions;
mod places;
pub mod planted;
mod prefix;
mod promotions;
mod rates;
pub mod report;
mod run;
mod shop;
mod sources;
mod summary;
mod switches;
mod totals;

pub use faults::Fault;
pub use run::{Options, run};
pub use sources::for_each_seed;
pub use summary::{Broken, Summary};
