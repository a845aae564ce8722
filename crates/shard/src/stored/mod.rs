//! Reads what a shard has stored of its actors, in pages, for a program that checks whether it can read them.
//!
//! Invariant: nothing here wakes an actor or writes.
//! Not here: decoding with the program's types (`clinch actors check`), the order of the shards (crate `clinch`).

mod page;
mod search;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
pub use clinch_actor::stored::to_cbor;
use clinch_types::ActorId;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use self::page::PageReader;
pub(crate) use self::search::TypeSearch;

/// The request of [`CallOp::Stored`](clinch_types::CallOp::Stored). Its target only leads to the shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredQuery {
    /// Only the actors of this namespace.
    pub namespace: Option<String>,
    /// Only the actors for whose type the owner has no code, without their contents.
    pub without_code: bool,
    /// The [`StoredPage::next`] of the previous page.
    pub after: Option<Blob>,
    /// Only this actor, with the pages of its database from this number on.
    #[serde(default)]
    pub database: Option<(ActorId, u32)>,
}

/// A page of the actors of one shard, ordered by id. It may be empty although others follow. TypeScript actors are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPage {
    /// The actors.
    pub actors: Vec<StoredActor>,
    /// Where the next page begins; `None` at the end of the shard.
    pub next: Option<Blob>,
}

/// What is stored of one actor. If that does not fit into a page, the next page begins with the same actor and has further rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredActor {
    /// Its id.
    pub id: ActorId,
    /// Its namespace.
    pub namespace: String,
    /// The name of its type.
    pub name: String,
    /// Its key, as text.
    pub key: String,
    /// Its state. `None` if an earlier page has it, or if it was not asked for.
    pub state: Option<StoredValue>,
    /// Its schedules.
    pub schedules: Vec<StoredSchedule>,
    /// Keys and values of its KV entries whose keys begin with 0xFF and `w`: the records of its workflows.
    pub workflows: Vec<(Blob, Blob)>,
    /// Its SQL database, which may be empty. It comes with the state.
    #[serde(default)]
    pub database: Option<StoredDatabase>,
}

/// Pages of a database in one answer, unless the database ends first.
pub const DATABASE_PAGES: u32 = 256;

/// A stored SQL database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDatabase {
    /// The number of its pages.
    pub count: u32,
    /// The hash of the migrations that have run.
    pub schema: u64,
    /// With `pages`: the version of the actor. Pages of one version are of one moment.
    pub version: u64,
    /// The packed pages that [`StoredQuery::database`] asks for. A missing one is empty.
    pub pages: Vec<Blob>,
}

/// A stored state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredValue {
    /// The `version` of the actor type that wrote it.
    pub version: u32,
    /// Its CBOR. `None` if its records are damaged.
    pub cbor: Option<Blob>,
}

/// A stored schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSchedule {
    /// The name of its action.
    pub action: String,
    /// The CBOR of its arguments.
    pub args: Blob,
}

/// Bytes: base64 in JSON, and a byte string in CBOR.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Blob(pub Bytes);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&STANDARD.encode(&self.0))
        } else {
            serializer.serialize_bytes(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = match ciborium::Value::deserialize(deserializer)? {
            ciborium::Value::Bytes(bytes) => bytes,
            ciborium::Value::Text(text) => STANDARD.decode(text).map_err(D::Error::custom)?,
            _ => return Err(D::Error::custom("expected bytes or base64")),
        };
        Ok(Self(bytes.into()))
    }
}
