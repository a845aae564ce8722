//! Virtual machines in one thread. Their time, network and crashes are determined by one seed.
//!
//! Each [`Machine`](World::add) has its own runtime, whose clock advances only with the world. A crash is realistic:
//! everything in memory is lost at once. The network carries UDP packets. It can delay, lose, duplicate, reorder or
//! refuse them. This crate does not know the programs on the machines.
//!
//! Invariant: if [`entropy::seed`] is called first, in a process with one world, the same seed gives the same
//! [`World::trace`]: equal packets at equal times.
//! Not here: disks (`clinch-storage`'s `SimDisk`), clusters and fault plans (`clinch`, `jepsen-like-tests`).

mod clock;
pub mod entropy;
mod names;
mod net;
mod socket;
mod trace;
mod world;

pub use clock::MachineClock;
pub use names::Lookups;
pub use net::{LinkRule, NetCounts};
pub use socket::MachineSockets;
pub use trace::Trace;
pub use world::{Machine, World};
