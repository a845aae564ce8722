//! The encodings of the protocol: JSON, CBOR and BARE, percent-encoding, and traces as OTLP.
//!
//! Invariant: pure functions. Arbitrary bytes end in a value or an error, in bounded time and memory.

pub(crate) mod answers;
pub(crate) mod bare;
pub(crate) mod cbor;
pub(crate) mod frames;
pub(crate) mod otlp;
pub(crate) mod percent;
pub(crate) mod plain;
