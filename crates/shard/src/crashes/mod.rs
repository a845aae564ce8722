//! Turns that end or block the process: noticing them (`signal_handler`, `watchdog`), noting them in the store (`notes`), and whether
//! they may run again (`policy`).
//!
//! Not here: panics, which end only their turn (`crate::runtime::run`).

pub(crate) mod notes;
pub(crate) mod policy;
pub(crate) mod signal_handler;
pub(crate) mod watchdog;
