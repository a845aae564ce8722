//! How a search or an import reads the stored data of an actor, outside of any turn.
//!
//! Not here: the search (`clinch-shard`), the formats of hosted actors (`clinch-runner`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ciborium::Value;
use clinch_types::WallMs;
use clinch_types::find::Run;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Error, KvEntry};

pub use crate::workflow::entries::{discarded_run, unfinished_run};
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

/// Reads the page with a number, counted from 1.
pub type ReadPage = Box<dyn Fn(u32) -> Result<Vec<u8>, Error> + Send + Sync>;

/// The committed SQL database of one actor.
#[expect(missing_docs, reason = "the number of pages, and their reader")]
pub struct StoredPages {
    pub count: u32,
    pub page: ReadPage,
}

/// What the SQL of a search gets from its node.
#[expect(missing_docs, reason = "the clock and the chance of the node")]
pub struct Surroundings {
    pub now: WallMs,
    pub random: Box<dyn Fn() -> u128 + Send + Sync>,
    /// Whether time is left for this actor.
    pub goes_on: Box<dyn Fn() -> bool + Send + Sync>,
}

/// The result of the SQL of a search in one database: the names of the columns, all different, and the rows.
pub type Selected = (Vec<String>, Vec<Vec<Value>>);

/// Reads something of a hosted actor from the state and the entries of its storage actor.
pub type ReadHosted<T> = fn(&[u8], Arc<dyn StoredKv>) -> Result<Option<T>, Error>;

/// As [`ReadHosted`], for the database. An actor without one has no pages.
pub type ReadPages = fn(&[u8], Arc<dyn StoredKv>) -> Result<StoredPages, Error>;

/// The readers of hosted actors. A node has them among the data of its registry.
pub struct HostedReader {
    /// The CBOR of the state, and whether it has the markers of RivetKit 2.3 and later.
    pub state: ReadHosted<(Vec<u8>, bool)>,
    /// The run of the workflow.
    pub run: ReadHosted<Run>,
    /// The database.
    pub pages: ReadPages,
}

/// The KV entries of one actor between two of its turns. All methods fail when the store does.
pub trait IdleKv {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// The first keys from `start` on, and before `end`.
    fn keys(&self, start: &[u8], end: &[u8], most: usize) -> Result<Vec<Vec<u8>>, Error>;
}

/// A step towards a database of a hosted actor that has no patches.
#[derive(Default)]
pub struct UnpatchedKv {
    /// Writes that change no page. `None` deletes the entry.
    pub writes: BTreeMap<Vec<u8>, Option<Bytes>>,
    /// The key at which the next step begins. `None` after the last one.
    pub next: Option<Vec<u8>>,
    /// Whether a dictionary is left, which only the node of the actor's runner can delete.
    pub is_in_use: bool,
}

/// Finds the step that begins at a key, from the state and the entries of a storage actor.
pub type Unpatch = fn(&[u8], &[u8], &dyn IdleKv) -> Result<UnpatchedKv, Error>;

/// A node has it among the data of its registry.
pub struct HostedUnpatcher(pub Unpatch);

/// The SQL database of a hosted actor, in the state and the entries of its storage actor. An error says why it cannot be replaced.
pub trait StoredDatabase: Send {
    /// Takes the state. It comes before the entries.
    fn read_state(&mut self, state: &[u8]) -> Result<(), String>;

    /// Whether the entry with this key belongs to the database.
    fn has(&self, key: &[u8]) -> bool;

    /// Takes the next of these entries. Returns its page with the number, if it has one that counts.
    fn read_entry(&mut self, key: &[u8], value: &[u8]) -> Result<Option<(u32, Vec<u8>)>, String>;

    /// The number of pages.
    fn count(&self) -> u32;

    /// The state after all these entries are replaced by so many packed pages.
    fn state_with(&mut self, count: u32) -> Result<Vec<u8>, String>;

    /// The key of such a page.
    fn key_of(&self, number: u32) -> Vec<u8>;
}

/// The CBOR of a query, a page or another message between nodes.
pub fn to_cbor(message: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    ciborium::into_writer(message, &mut out).expect("texts, numbers and bytes are always CBOR");
    out
}

/// The message in such bytes, or why they have none.
pub fn from_cbor<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    // The buffer must hold the longest name of a member.
    ciborium::de::from_reader_with_buffer(bytes, &mut vec![0; bytes.len()]).map_err(|error| error.to_string())
}

/// A stored `Date`, in seconds since 1970, as JavaScript writes it in JSON. `None` for an invalid one.
pub fn date_text(seconds: f64) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond((seconds * 1000.0).round() as i64).ok()?;
    seconds.is_finite().then(|| format!("{time:.3}"))
}

/// The arguments of pending work for people: like JSON, and cut after 100 bytes.
pub fn arguments_text(cbor: &[u8]) -> String {
    fn write(value: &Value) -> String {
        match value {
            Value::Text(text) => format!("{text:?}"),
            Value::Integer(number) => i128::from(*number).to_string(),
            Value::Float(number) => number.to_string(),
            Value::Bool(flag) => flag.to_string(),
            Value::Bytes(bytes) => format!("({} bytes)", bytes.len()),
            Value::Tag(_, value) => write(value),
            Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(write)).join(",")),
            Value::Map(pairs) => {
                let pairs = pairs
                    .iter()
                    .map(|(name, value)| write(name) + ":" + &write(value));
                format!("{{{}}}", Vec::from_iter(pairs).join(","))
            }
            _ => "null".to_owned(),
        }
    }
    let text =
        crate::cbor::value(cbor).map_or_else(|_| format!("({} bytes)", cbor.len()), |value| write(&value));
    match text.split_at(text.floor_char_boundary(100)) {
        (_, "") => text,
        (start, _) => format!("{start}…"),
    }
}

/// Whether the actor of a turn has its variables. A paused actor that is only inspected has none.
pub fn has_vars<A>(c: &crate::Ctx<A>) -> bool {
    c.turn().life.vars().is_some()
}
