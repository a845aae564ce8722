//! Fault tests with histories and checkers, on clusters of real processes ([`real`]) and on simulated clusters ([`sim`]).
//!
//! Clients call actors and record every operation with its result ([`history`]). Meanwhile nodes are killed and paused.
//! Afterwards [`checkers`] decide whether a correct system could have returned these results.
//!
//! Invariant: a checker never trusts the cluster. It uses the versions in responses only to check in linear time, and
//! verifies them against values, amounts and real time.
//! Not here: the product's own tests, and starting processes (`clinch::cli::local`).

pub mod actors;
pub mod bank;
pub mod bed;
pub mod checkers;
pub mod doors;
pub mod history;
pub mod power;
pub mod real;
pub mod sim;
pub mod stats;
pub mod workload;
