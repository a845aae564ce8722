//! Actors that the tests of whole nodes use, too.

pub mod alarm;
pub mod base;
pub mod metronome;
pub mod post;
pub mod probe;
pub mod room;
pub mod visited;
pub mod worker;
