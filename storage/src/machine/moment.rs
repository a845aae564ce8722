//! Reads some keys of a group as they were after one entry, while later entries are applied.
//!
//! The store keeps no old values. So a [`Moment`] remembers what it has read, and collects the newer writes of its keys. A round of reads
//! fails only if it needs a key that was overwritten before the moment knew it. The next round has these writes, and finds all else in memory.
//! Invariant: after [`Moment::advance`], each known value is that of the same entry. Applying an entry waits for no read.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use clinch_types::planted;
use parking_lot::Mutex;

use super::GroupReader;
use crate::Write;

/// Pairs that are read from the store at once. Values may be large.
const PAIRS_AT_ONCE: usize = 16;
/// Most bytes of a range, which is remembered whole.
const RANGE_MAX: usize = 64 << 20;

/// `None` stands for a key without a value.
type Values = BTreeMap<Vec<u8>, Option<Bytes>>;
type IsWatched = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// The last write of each watched key since a moment.
pub(crate) struct Watch {
    is_watched: IsWatched,
    newer: Mutex<Values>,
}

impl Watch {
    /// The caller holds the lock of the state until it has noted the whole entry.
    pub(super) fn note(&self, key: &[u8], write: &Write) {
        if (self.is_watched)(key) {
            let value = match write {
                Write::Put(value) | Write::PutFresh(value) => Some(value.clone()),
                Write::Delete => None,
            };
            self.newer.lock().insert(key.to_vec(), value);
        }
    }
}

#[derive(Default)]
struct Known {
    values: Values,
    /// Ranges of which `values` has every key.
    ranges: Vec<Range<Vec<u8>>>,
    /// Whether a read of this round may have shown a newer write.
    is_torn: bool,
}

/// See the module. Read only keys that it watches.
pub struct Moment {
    reader: GroupReader,
    watch: Arc<Watch>,
    /// How often the whole state was replaced before the first round.
    replaced: u64,
    known: Mutex<Known>,
}

impl Drop for Moment {
    fn drop(&mut self) {
        let watches = &mut self.reader.cell.state.write().watches;
        watches.retain(|watch| !Arc::ptr_eq(watch, &self.watch));
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watch")
    }
}

impl Moment {
    /// Reads some keys as they are now, however often they are written meanwhile. `is_watched` runs for each applied write, so keep it short.
    pub fn new(reader: &GroupReader, is_watched: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        let watch = Arc::new(Watch {
            is_watched: Box::new(is_watched),
            newer: Mutex::default(),
        });
        let mut state = reader.cell.state.write();
        state.watches.push(Arc::clone(&watch));
        Self {
            reader: reader.clone(),
            watch,
            replaced: state.replaced,
            known: Mutex::default(),
        }
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        #[cfg(any(test, feature = "test-util"))]
        if let Some(hook) = &mut *self.reader.cell.before_get.lock() {
            hook(key);
        }
        let mut known = self.known.lock();
        if let Some(value) = known.values.get(key) {
            return Ok(value.clone());
        }
        let value = self.reader.get(key)?;
        known.is_torn |= self.watch.newer.lock().contains_key(key);
        known.values.insert(key.to_vec(), value.clone());
        Ok(value)
    }

    /// The first `limit` pairs of a range. Fails if the range is too large to be remembered.
    pub fn scan(&self, range: Range<Vec<u8>>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let mut known = self.known.lock();
        let covers = |whole: &Range<Vec<u8>>| whole.start <= range.start && range.end <= whole.end;
        if !known.ranges.iter().any(covers) {
            let pairs = self.read_whole(&range)?;
            let is_unknown = |(key, _): (&Vec<u8>, &Option<Bytes>)| !known.values.contains_key(key);
            let is_torn = self.watch.newer.lock().range(range.clone()).any(is_unknown);
            known.is_torn |= is_torn;
            for (key, value) in pairs {
                known.values.entry(key.to_vec()).or_insert(Some(value));
            }
            known.ranges.push(range.clone());
        }
        let pairs = known.values.range(range);
        let pairs = pairs.filter_map(|(key, value)| Some((Bytes::copy_from_slice(key), value.clone()?)));
        Ok(pairs.take(limit).collect())
    }

    /// Whether all reads of this round have shown the state after the same entry. If not, drop their results, errors included.
    pub fn is_exact(&self) -> io::Result<bool> {
        if self.reader.cell.state.read().replaced != self.replaced {
            return Err(io::Error::other("the state was replaced during the read"));
        }
        Ok(!self.known.lock().is_torn || planted!("torn-pages"))
    }

    /// Begins the next round, at the last applied entry.
    pub fn advance(&self) {
        let newer = {
            let _between_entries = self.reader.cell.state.read();
            std::mem::take(&mut *self.watch.newer.lock())
        };
        let mut known = self.known.lock();
        known.values.extend(newer);
        known.is_torn = false;
    }

    fn read_whole(&self, range: &Range<Vec<u8>>) -> io::Result<Vec<(Bytes, Bytes)>> {
        let (mut all, mut bytes) = (Vec::<(Bytes, Bytes)>::new(), 0);
        while bytes <= RANGE_MAX {
            let start = match all.last() {
                Some((key, _)) => Bound::Excluded(&key[..]),
                None => Bound::Included(&range.start[..]),
            };
            let end = Bound::Excluded(&range.end[..]);
            let pairs = self.reader.scan(start, end, PAIRS_AT_ONCE, false)?;
            let is_last = pairs.len() < PAIRS_AT_ONCE;
            for (key, value) in &pairs {
                bytes += key.len() + value.len();
            }
            all.extend(pairs);
            if is_last {
                return Ok(all);
            }
        }
        Err(io::Error::other(format!(
            "more than {RANGE_MAX} bytes would have to be read at one moment"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, GroupId, MemoryGroup};

    fn apply(group: &MemoryGroup, writes: &[(&str, Option<&str>)]) {
        let mut batch = BatchBuilder::new();
        for (key, value) in writes {
            match value {
                Some(value) => batch.put(key.as_bytes(), value.as_bytes()),
                None => batch.delete(key.as_bytes()),
            }
        }
        group.apply(batch.finish()).unwrap();
    }

    fn values(moment: &Moment) -> Vec<Bytes> {
        let pairs = moment.scan(b"a".to_vec()..b"b".to_vec(), usize::MAX).unwrap();
        pairs.into_iter().map(|(_, value)| value).collect()
    }

    #[test]
    fn moment_is_exact_unless_it_reads_an_unknown_key_that_has_changed() {
        let group = MemoryGroup::new(GroupId::CONTROL);
        apply(&group, &[("a1", Some("1")), ("a2", Some("2"))]);
        let moment = Moment::new(&group.reader(), |key| key.starts_with(b"a"));
        assert_eq!(moment.get(b"a1").unwrap().unwrap(), "1");
        apply(&group, &[("a1", Some("3"))]);
        assert_eq!(moment.get(b"a1").unwrap().unwrap(), "1");
        assert!(moment.is_exact().unwrap());

        apply(&group, &[("a2", None)]);
        assert_eq!(values(&moment), ["1"]);
        assert!(!moment.is_exact().unwrap());

        moment.advance();
        apply(&group, &[("a1", None), ("a3", Some("4"))]);
        assert_eq!(values(&moment), ["3"]);
        assert!(moment.is_exact().unwrap());
        moment.advance();
        assert_eq!(values(&moment), ["4"]);

        let cell = Arc::clone(&moment.reader.cell);
        drop(moment);
        assert!(cell.state.read().watches.is_empty());
    }
}
