//! The actor's key-value store: data beside the state, read and written entry by entry.
//!
//! Reads are local. They see the last executed turn and this turn's own writes. Writes commit with the turn.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use clinch_types::{group, limits};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::turn::Effect;
use super::{own_keys, partial_reads};
use crate::{Error, KvIter, Turn, cbor};

/// The first byte of the keys of collections and workflows. No text begins with it. The second byte says whose the key is: see `own_keys`.
pub(crate) const RESERVED: u8 = 0xFF;

/// Maximum entries that one listing returns, and that one range deletion deletes.
pub const KV_LIST_MAX: usize = 16_384;

/// One entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvEntry {
    /// The key. A listing by prefix returns it without the prefix.
    pub key: Vec<u8>,
    /// The value.
    pub value: Bytes,
}

impl KvEntry {
    /// The key as text, if it is valid UTF-8.
    pub fn key_str(&self) -> Option<&str> {
        std::str::from_utf8(&self.key).ok()
    }

    /// Decodes a value that [`Kv::put`] wrote.
    ///
    /// # Errors
    /// `actor.invalid_request` when the value does not fit `T`.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        partial_reads::read_listed(&self.value, cbor::fits::<T>, || {
            cbor::decode("the KV value", &self.value)
        })
    }
}

/// The actor's key-value store. Keys are text or bytes, ordered bytewise.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Wiki;
/// #[clinch::actor]
/// impl Wiki {
///     #[action]
///     fn replace(&mut self, c: &Ctx<Self>, title: String, text: String) -> Result<Option<String>> {
///         let old = c.kv().get(&title)?;
///         c.kv().put(&title, &text)?;
///         Ok(old)
///     }
/// }
/// # fn main() {}
/// ```
pub struct Kv<'a> {
    turn: &'a Arc<Turn>,
}

impl<'a> Kv<'a> {
    pub(crate) fn new(turn: &'a Arc<Turn>) -> Self {
        Self { turn }
    }

    /// Reads a value that [`Kv::put`] wrote.
    ///
    /// # Errors
    /// When the key exceeds its limit, the store cannot be read, or the value does not fit `T`.
    pub fn get<T: DeserializeOwned>(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        let key = key.as_ref();
        let read = |bytes: Bytes| {
            partial_reads::read(self.turn, key, cbor::fits::<T>, || {
                cbor::decode("the KV value", &bytes)
            })
        };
        self.get_bytes(key)?.map(read).transpose()
    }

    /// Reads a value as bytes.
    ///
    /// # Errors
    /// When the key exceeds its limit or the store cannot be read.
    pub fn get_bytes(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        let key = key.as_ref();
        check_key(key)?;
        match self.turn.peek(|effects| effects.kv.get(key).cloned()) {
            Some(own) => Ok(own),
            None => self.turn.host.kv_get(self.turn.actor.id, key),
        }
    }

    /// Reads several values, in the order of the keys.
    ///
    /// # Errors
    /// As [`Kv::get_bytes`], or when there are too many keys.
    pub fn get_batch<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<K> = keys.into_iter().take(limits::KV_BATCH_KEYS_MAX + 1).collect();
        check_batch_keys(keys.len())?;
        keys.iter().map(|key| self.get_bytes(key)).collect()
    }

    /// Writes a value of any serializable type.
    ///
    /// # Errors
    /// When the key, the encoded value or the turn's effects exceed their limit. `actor.state_too_new` when this turn has read the
    /// stored value with a type that lacks one of its fields, and the new value lacks it too.
    pub fn put<T: Serialize + ?Sized>(&self, key: impl AsRef<[u8]>, value: &T) -> Result<(), Error> {
        let (key, value) = (key.as_ref(), cbor::to_vec(value)?);
        partial_reads::check_write(self.turn, (key, "a KV value"), || self.get_bytes(key), &value)?;
        self.put_bytes(key, value)
    }

    /// Writes bytes.
    ///
    /// # Errors
    /// When the key, the value or the turn's effects exceed their limit, or the key is reserved for collections and workflows.
    pub fn put_bytes(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<(), Error> {
        let (key, value) = (key.as_ref(), value.into());
        check_key(key)?;
        own_keys::check_write(key)?;
        check_value(&value)?;
        self.turn.record(Effect::Kv(key.to_vec(), Some(value)))
    }

    /// Writes several values.
    ///
    /// # Errors
    /// When an entry or the whole batch exceeds its limit. Then nothing is written.
    pub fn put_batch<K, V>(&self, entries: impl IntoIterator<Item = (K, V)>) -> Result<(), Error>
    where
        K: AsRef<[u8]>,
        V: Into<Bytes>,
    {
        let entries: Vec<(K, Bytes)> = entries
            .into_iter()
            .take(limits::KV_BATCH_KEYS_MAX + 1)
            .map(|(key, value)| (key, value.into()))
            .collect();
        check_batch_keys(entries.len())?;
        let mut bytes = 0;
        for (key, value) in &entries {
            check_key(key.as_ref())?;
            own_keys::check_write(key.as_ref())?;
            check_value(value)?;
            bytes += key.as_ref().len() + value.len();
        }
        if bytes > limits::KV_BATCH_BYTES_MAX {
            return Err(too_large(
                "batch_too_large",
                "KV batch",
                bytes,
                limits::KV_BATCH_BYTES_MAX,
                "write it as several batches",
            ));
        }
        let effects = entries
            .into_iter()
            .map(|(key, value)| Effect::Kv(key.as_ref().to_vec(), Some(value)));
        self.turn.record_all(effects.collect())
    }

    /// Deletes a key. It need not exist.
    ///
    /// # Errors
    /// When the key or the turn's effects exceed their limit.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        let key = key.as_ref();
        check_key(key)?;
        self.turn.record(Effect::Kv(key.to_vec(), None))
    }

    /// All entries whose keys start with `prefix`, in key order or with `rev` backwards. The iterator reads them page by page, however
    /// many there are. The returned keys do not include the prefix.
    pub fn iter(&self, prefix: impl AsRef<[u8]>) -> KvIter {
        partial_reads::lists(self.turn);
        KvIter::of_prefix(self.turn.clone(), prefix.as_ref())
    }

    /// Lists all entries whose keys start with `prefix`. The returned keys do not include the prefix.
    ///
    /// # Errors
    /// `kv.range_too_large` when there are more than [`KV_LIST_MAX`]: use [`Kv::iter`]. When the prefix exceeds the limit of keys or the
    /// store cannot be read.
    pub fn list(&self, prefix: impl AsRef<[u8]>) -> Result<Vec<KvEntry>, Error> {
        let prefix = prefix.as_ref();
        check_key(prefix)?;
        let end = after_prefix(prefix);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut entries = self.listing(Bound::Included(prefix), end, usize::MAX, false)?;
        for entry in &mut entries {
            entry.key.drain(..prefix.len());
        }
        Ok(entries)
    }

    /// Lists entries with keys from `start` (included) to `end` (excluded), at most `limit`. In key
    /// order, or with `reverse` from the last entry backwards.
    ///
    /// # Errors
    /// `kv.range_too_large` when that would be more than [`KV_LIST_MAX`]. When a bound exceeds the limit of keys or the store cannot
    /// be read.
    pub fn list_range(
        &self,
        start: impl AsRef<[u8]>,
        end: impl AsRef<[u8]>,
        limit: usize,
        reverse: bool,
    ) -> Result<Vec<KvEntry>, Error> {
        let (start, end) = (start.as_ref(), end.as_ref());
        check_key(start)?;
        check_key(end)?;
        self.listing(Bound::Included(start), Bound::Excluded(end), limit, reverse)
    }

    /// As [`Kv::scan`], for the application. It never returns a part of what was asked for.
    fn listing(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> Result<Vec<KvEntry>, Error> {
        partial_reads::lists(self.turn);
        let entries = self.scan(start, end, limit.min(KV_LIST_MAX + 1), reverse)?;
        if entries.len() > KV_LIST_MAX {
            let message =
                format!("the listing has more than {KV_LIST_MAX} entries: `kv().iter` reads any number");
            return Err(Error::new(group::KV, "range_too_large", message));
        }
        Ok(entries)
    }

    /// Deletes all keys from `start` (included) to `end` (excluded). Returns how many there were.
    ///
    /// # Errors
    /// When the range holds more than [`KV_LIST_MAX`] keys: then nothing is deleted. When the turn's effects exceed
    /// their limit.
    pub fn delete_range(&self, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Result<usize, Error> {
        let (start, end) = (start.as_ref(), end.as_ref());
        check_key(start)?;
        check_key(end)?;
        let found = self.scan(
            Bound::Included(start),
            Bound::Excluded(end),
            KV_LIST_MAX + 1,
            false,
        )?;
        if found.len() > KV_LIST_MAX {
            let message = format!(
                "the range holds more than {KV_LIST_MAX} keys: delete it in parts, over several turns"
            );
            return Err(Error::new(group::KV, "range_too_large", message));
        }
        let count = found.len();
        self.turn.record_all(
            found
                .into_iter()
                .map(|entry| Effect::Kv(entry.key, None))
                .collect(),
        )?;
        Ok(count)
    }

    /// The entries of a range, without those of collections and workflows unless it begins among them.
    pub(crate) fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> Result<Vec<KvEntry>, Error> {
        let mut parts = own_keys::parts_of((start, end));
        let mut entries: Vec<KvEntry> = Vec::new();
        if reverse {
            parts.reverse();
        }
        for (start, end) in parts {
            let left = limit - entries.len();
            if left > 0 {
                entries.extend(self.merged(start, end, left, reverse)?);
            }
        }
        Ok(entries)
    }

    /// The stored entries merged with this turn's writes.
    fn merged(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> Result<Vec<KvEntry>, Error> {
        // An empty or reversed range holds nothing; `BTreeMap::range` would panic on it.
        if let (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end)) = (start, end)
            && start >= end
        {
            return Ok(Vec::new());
        }
        let own: Vec<(Vec<u8>, Option<Bytes>)> = self.turn.peek(|effects| {
            effects
                .kv
                .range::<[u8], _>((start, end))
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect()
        });
        let deleted = own.iter().filter(|(_, value)| value.is_none()).count();
        // This turn removes at most `deleted` stored entries, so `limit` entries remain if the store has that many.
        let stored = self
            .turn
            .host
            .kv_scan(self.turn.actor.id, start, end, limit + deleted, reverse)?;
        let mut merged: BTreeMap<Vec<u8>, Bytes> = stored.into_iter().collect();
        for (key, value) in own {
            match value {
                Some(value) => drop(merged.insert(key, value)),
                None => drop(merged.remove(&key)),
            }
        }
        let entries = merged.into_iter().map(|(key, value)| KvEntry { key, value });
        Ok(if reverse {
            entries.rev().take(limit).collect()
        } else {
            entries.take(limit).collect()
        })
    }
}

/// The first key after all keys with this prefix; `None` when there is none.
pub(crate) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

fn too_large(code: &str, what: &str, bytes: usize, max: usize, remedy: &str) -> Error {
    let message = format!("{what} has {bytes} bytes, at most {max} are allowed: {remedy}");
    Error::new(group::KV, code, message)
}

pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    match (key.len(), limits::KV_KEY_MAX) {
        (len, max) if len <= max => Ok(()),
        (len, max) => Err(too_large(
            "key_too_large",
            "KV key",
            len,
            max,
            "use a shorter key, such as a hash",
        )),
    }
}

fn check_value(value: &Bytes) -> Result<(), Error> {
    match (value.len(), limits::KV_VALUE_MAX) {
        (len, max) if len <= max => Ok(()),
        (len, max) => Err(too_large(
            "value_too_large",
            "KV value",
            len,
            max,
            "store it under several keys",
        )),
    }
}

fn check_batch_keys(keys: usize) -> Result<(), Error> {
    if keys <= limits::KV_BATCH_KEYS_MAX {
        return Ok(());
    }
    // Counting stops at the limit, so the total is unknown.
    let message = format!(
        "KV batch has more than {} keys: use several batches",
        limits::KV_BATCH_KEYS_MAX
    );
    Err(Error::new(group::KV, "batch_too_large", message))
}
