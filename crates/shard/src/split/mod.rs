//! The part of a shard in its split: the slots that it has given away, and the records that go with them (`slots`), and the steps of
//! its owner (`splitting`).
//!
//! Not here: copying the records to the new shard, and the order of the steps (crate `clinch`).

pub(crate) mod slots;
pub(crate) mod splitting;
