//! Lists and maps beside the state: typed views of the actor's key-value store.
//!
//! The keys of a collection's KV entries begin with [`RESERVED`], a letter for the kind, the length of the name (1 byte) and the name. The
//! key of its head has nothing after that. The head knows the length.
//!
//! Invariant: an item and the head change together, in a turn that runs alone.
//! Not here: committing and rolling back, which are those of all KV entries.

mod chunk;
mod key;
mod list;
mod map;

use std::sync::Arc;

use bytes::Bytes;
use clinch_types::{group, limits};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::key::{AsMapKey, MapKey, MapPrefix};
pub use self::list::List;
pub use self::map::Map;
use crate::context::kv::{RESERVED, after_prefix};
use crate::context::partial_reads;
use crate::context::turn::Effect;
use crate::{ActionKind, Ctx, Error, Kv, KvEntry, KvIter, Turn, cbor};

impl<A> Ctx<A> {
    /// One of the actor's lists. A turn reads and writes only the items that it uses, however many there are. A name that was never
    /// used is an empty list.
    pub fn list<T>(&self, name: impl Into<String>) -> List<T> {
        List::new(Entries::new(self.turn(), "list", name.into()))
    }

    /// One of the actor's ordered maps. A turn reads and writes only the entries that it uses, however many there are. A name that was
    /// never used is an empty map.
    pub fn map<K, V>(&self, name: impl Into<String>) -> Map<K, V> {
        Map::new(Entries::new(self.turn(), "map", name.into()))
    }
}

/// The KV entries of one collection.
#[derive(Clone)]
struct Entries {
    turn: Arc<Turn>,
    /// `list` or `map`. Its first letter is in the keys.
    kind: &'static str,
    name: String,
}

impl Entries {
    fn new(turn: &Arc<Turn>, kind: &'static str, name: String) -> Self {
        let turn = turn.clone();
        Self { turn, kind, name }
    }

    /// The KV key for the bytes that name an item. For no bytes, it is the key of the head.
    fn key(&self, item: &[u8]) -> Result<Vec<u8>, Error> {
        let (kind, name) = (self.kind, self.name.as_bytes());
        let Ok(len) = u8::try_from(name.len()) else {
            let message = format!(
                "the name of a {kind} has {} bytes, at most 255 are allowed: shorten it",
                name.len()
            );
            return Err(Error::new(group::KV, "key_too_large", message));
        };
        let key = [&[RESERVED, kind.as_bytes()[0], len], name, item].concat();
        if key.len() > limits::KV_KEY_MAX {
            let (len, max) = (item.len(), limits::KV_KEY_MAX + item.len() - key.len());
            let message = format!(
                "a key of {self} takes {len} bytes, at most {max} are allowed: use a shorter key, such as a hash"
            );
            return Err(Error::new(group::KV, "key_too_large", message));
        }
        Ok(key)
    }

    fn get(&self, item: &[u8]) -> Result<Option<Bytes>, Error> {
        Kv::new(&self.turn).get_bytes(self.key(item)?)
    }

    fn encode<T: Serialize + DeserializeOwned>(&self, value: &T) -> Result<Bytes, Error> {
        let mut bytes = Vec::with_capacity(128);
        cbor::write_kept(value, &mut bytes)?;
        if bytes.len() > limits::KV_VALUE_MAX {
            let (len, max) = (bytes.len(), limits::KV_VALUE_MAX);
            let message = format!(
                "an item of {self} has {len} bytes, at most {max} are allowed: store it as several items"
            );
            return Err(Error::new(group::KV, "value_too_large", message));
        }
        Ok(bytes.into())
    }

    fn put(&self, item: &[u8], value: Bytes) -> Result<Effect, Error> {
        Ok(Effect::Kv(self.key(item)?, Some(value)))
    }

    fn delete(&self, item: &[u8]) -> Result<Effect, Error> {
        Ok(Effect::Kv(self.key(item)?, None))
    }

    /// Records all of these effects or none.
    fn write(&self, effects: Vec<Effect>) -> Result<(), Error> {
        if self.turn.kind == ActionKind::Interleaved {
            // Two such actions would both write the same index, or count the same length.
            let message = format!(
                "{self} is changed in an action without `self` or in background work, which run beside other turns: change it inside \
                 `c.try_update`"
            );
            return Err(Error::new(group::ACTOR, "no_turn", message));
        }
        self.turn.record_all(effects)
    }

    fn decode<T: DeserializeOwned>(&self, what: impl std::fmt::Display, bytes: &[u8]) -> Result<T, Error> {
        cbor::from_slice_strict(bytes).map_err(|error| {
            Error::internal(format!(
                "{what} of {self} is not a {}: {error}",
                std::any::type_name::<T>()
            ))
        })
    }

    /// As [`Entries::decode`], for an item that the turn may write again.
    fn read<T: DeserializeOwned>(
        &self,
        item: &[u8],
        what: impl std::fmt::Display,
        bytes: &[u8],
    ) -> Result<T, Error> {
        let place = (self.kind, &self.name, item);
        partial_reads::read(&self.turn, place, cbor::fits_strictly::<T>, || {
            self.decode(what, bytes)
        })
    }

    /// As [`Entries::encode`], for a value that replaces `old`.
    fn encode_over<T: Serialize + DeserializeOwned>(
        &self,
        item: &[u8],
        old: Option<&Bytes>,
        value: &T,
    ) -> Result<Bytes, Error> {
        let (new, place) = (self.encode(value)?, (self.kind, &self.name, item));
        partial_reads::check_write(
            &self.turn,
            (place, format_args!("an item of {self}")),
            || Ok(old),
            &new,
        )?;
        Ok(new)
    }

    /// The entries from `start` (included) to `end` (excluded; `None` is the end of the collection), without the head.
    fn range(&self, start: &[u8], end: Option<&[u8]>) -> Result<KvIter, Error> {
        let all = self.key(&[])?;
        let start = [&all[..], if start.is_empty() { &[0] } else { start }].concat();
        let end = end
            .map(|end| [&all[..], end].concat())
            .or_else(|| after_prefix(&all));
        Ok(KvIter::new(self.turn.clone(), start, end, all.len()))
    }

    /// These entries as `read` converts them.
    fn items<T>(
        &self,
        entries: Result<impl DoubleEndedIterator<Item = Result<KvEntry, Error>> + Send + 'static, Error>,
        read: fn(&Entries, KvEntry) -> Result<T, Error>,
    ) -> Items<T> {
        Items {
            entries: match entries {
                Ok(entries) => Box::new(entries),
                Err(error) => Box::new(std::iter::once(Err(error))),
            },
            of: self.clone(),
            read,
        }
    }
}

impl std::fmt::Display for Entries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.kind, self.name)
    }
}

/// The items of a list or a map, in order. `rev` gives them backwards. They are read page by page, and never stop short.
pub struct Items<T> {
    entries: Box<dyn DoubleEndedIterator<Item = Result<KvEntry, Error>> + Send>,
    of: Entries,
    read: fn(&Entries, KvEntry) -> Result<T, Error>,
}

impl<T> Iterator for Items<T> {
    type Item = Result<T, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let entry = self.entries.next()?;
        Some(entry.and_then(|entry| (self.read)(&self.of, entry)))
    }
}

impl<T> DoubleEndedIterator for Items<T> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let entry = self.entries.next_back()?;
        Some(entry.and_then(|entry| (self.read)(&self.of, entry)))
    }
}
