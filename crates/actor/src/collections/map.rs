//! An ordered map beside the state. A value is stored under the encoding of its key (`key`). The head is the number of entries.

use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AsMapKey, Entries, Items, MapKey, MapPrefix};
use crate::context::kv::after_prefix;
use crate::{Error, KvEntry};

/// An ordered map of an actor: see [`Ctx::map`](crate::Ctx::map). Its changes commit with the turn.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Cart;
/// #[clinch::actor]
/// impl Cart {
///     #[action]
///     fn add(&mut self, c: &Ctx<Self>, product: u64) -> Result<()> {
///         let counts = c.map::<u64, u32>("counts");
///         counts.insert(product, &(counts.get(product)?.unwrap_or(0) + 1))
///     }
/// }
/// # fn main() {}
/// ```
pub struct Map<K, V> {
    entries: Entries,
    entry: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Map<K, V> {
    pub(super) fn new(entries: Entries) -> Self {
        let entry = PhantomData;
        Self { entries, entry }
    }

    /// The number of entries.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn len(&self) -> Result<u64, Error> {
        let head = self.entries.get(&[])?;
        head.map_or(Ok(0), |bytes| self.entries.decode("the length", &bytes))
    }

    /// Whether there are no entries.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_empty(&self) -> Result<bool, Error> {
        Ok(self.len()? == 0)
    }
}

impl<K: MapKey, V: Serialize + DeserializeOwned> Map<K, V> {
    /// The value under a key.
    ///
    /// # Errors
    /// When the key exceeds its limit, the store cannot be read, or the value does not fit `V`.
    pub fn get(&self, key: impl AsMapKey<K>) -> Result<Option<V>, Error> {
        let (map, key) = (&self.entries, encoded(&key));
        map.get(&key)?
            .map(|bytes| map.read(&key, "a value", &bytes))
            .transpose()
    }

    /// Whether there is a value under a key.
    ///
    /// # Errors
    /// When the key exceeds its limit or the store cannot be read.
    pub fn contains_key(&self, key: impl AsMapKey<K>) -> Result<bool, Error> {
        Ok(self.entries.get(&encoded(&key))?.is_some())
    }

    /// Stores a value under a key, in place of the one that is there.
    ///
    /// # Errors
    /// In an action without `self`, or when the key, the value or the turn's effects exceed their limit. `actor.state_too_new` when
    /// this turn has read the stored value, and `V` lacks one of its fields.
    pub fn insert(&self, key: impl AsMapKey<K>, value: &V) -> Result<(), Error> {
        let (map, key) = (&self.entries, encoded(&key));
        let old = map.get(&key)?;
        let mut effects = vec![map.put(&key, map.encode_over(&key, old.as_ref(), value)?)?];
        if old.is_none() {
            effects.push(map.put(&[], map.encode(&(self.len()? + 1))?)?);
        }
        map.write(effects)
    }

    /// Removes the value under a key. Returns whether there was one.
    ///
    /// # Errors
    /// In an action without `self`, or when the key or the turn's effects exceed their limit.
    pub fn remove(&self, key: impl AsMapKey<K>) -> Result<bool, Error> {
        let (map, key) = (&self.entries, encoded(&key));
        if map.get(&key)?.is_none() {
            return Ok(false);
        }
        let length = match self.len()?.saturating_sub(1) {
            0 => map.delete(&[])?,
            len => map.put(&[], map.encode(&len)?)?,
        };
        map.write(vec![map.delete(&key)?, length]).map(|()| true)
    }

    /// All keys and values, in the order of the keys.
    pub fn iter(&self) -> Items<(K, V)> {
        self.entries.items(self.entries.range(&[], None), read)
    }

    /// The keys in the range, with their values, in order.
    pub fn range<Q: AsMapKey<K>>(&self, range: impl RangeBounds<Q>) -> Items<(K, V)> {
        let after = |key: &Q| [encoded(key), vec![0]].concat();
        let start = match range.start_bound() {
            Bound::Included(start) => encoded(start),
            Bound::Excluded(start) => after(start),
            Bound::Unbounded => Vec::new(),
        };
        let end = match range.end_bound() {
            Bound::Included(end) => Some(after(end)),
            Bound::Excluded(end) => Some(encoded(end)),
            Bound::Unbounded => None,
        };
        self.entries
            .items(self.entries.range(&start, end.as_deref()), read)
    }

    /// The keys that begin with `prefix`, with their values, in order. For tuples, the prefix is a shorter tuple, such as `("Oslo",)`.
    /// For text, it is the start of the text.
    pub fn prefix(&self, prefix: impl MapPrefix<K>) -> Items<(K, V)> {
        let mut start = Vec::new();
        prefix.write_prefix(&mut start);
        let end = after_prefix(&start);
        self.entries
            .items(self.entries.range(&start, end.as_deref()), read)
    }
}

fn encoded<K>(key: &impl AsMapKey<K>) -> Vec<u8> {
    let mut out = Vec::with_capacity(32);
    key.write_key(&mut out);
    out
}

fn read<K: MapKey, V: DeserializeOwned>(map: &Entries, entry: KvEntry) -> Result<(K, V), Error> {
    let mut rest = &entry.key[..];
    let key = K::read_key(&mut rest).filter(|_| rest.is_empty());
    let key = key
        .ok_or_else(|| Error::internal(format!("a key of {map} is not a {}", std::any::type_name::<K>())))?;
    Ok((key, map.read(&entry.key, "a value", &entry.value)?))
}
