//! How a search reads the stored data of an actor, outside of any turn.
//!
//! Not here: the search (`clinch-shard`), the formats of hosted actors (`clinch-runner`).

use std::sync::Arc;

use bytes::Bytes;
use clinch_types::find::Run;

use crate::{Error, KvEntry};

pub use crate::workflow::view::stored_runs;

/// The committed KV entries of one actor. Reads may block, and turns may be committed between them.
pub trait StoredKv: Send + Sync {
    /// The value of a key.
    ///
    /// # Errors
    /// When the store fails, or the time is up.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Passes on the entries with this prefix, a few at a time and in order.
    ///
    /// # Errors
    /// As [`StoredKv::get`], and those of `take`.
    fn scan(&self, prefix: &[u8], take: &mut dyn FnMut(&[KvEntry]) -> Result<(), Error>)
    -> Result<(), Error>;

    /// Whether time is left for this actor.
    fn goes_on(&self) -> bool;
}

/// Reads something of a hosted actor from the state and the entries of its storage actor.
pub type ReadHosted<T> = fn(&[u8], Arc<dyn StoredKv>) -> Result<Option<T>, Error>;

/// The readers of hosted actors. A node has them among the data of its registry.
pub struct HostedReader {
    /// The CBOR of the state, and whether it has the markers of RivetKit 2.3 and later.
    pub state: ReadHosted<(Vec<u8>, bool)>,
    /// The run of the workflow.
    pub run: ReadHosted<Run>,
}

/// A stored `Date`, in seconds since 1970, as JavaScript writes it in JSON. `None` for an invalid one.
pub fn date_text(seconds: f64) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond((seconds * 1000.0).round() as i64).ok()?;
    seconds.is_finite().then(|| format!("{time:.3}"))
}
