//! Writes of executed turns that are not committed yet.
//!
//! Invariant: turns read through this view, so the next turn of an actor sees the effects of the turn before it, although they
//! are not durable yet. Only the owner of the shard reads this view.
//! Not here: the states of actors (`runtime::activation`) and deduplication records (`calls::dedup`).

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use clinch_storage::{GroupReader, Moment};
use clinch_types::ActorId;
use parking_lot::Mutex;

use crate::regions::copies::Inheritance;
use crate::store::keys::copied;
use crate::store::slot_set::SlotSet;

/// Key → batch and value; `None` is a deletion.
type Writes = BTreeMap<Vec<u8>, (u64, Option<Bytes>)>;

/// The same keys as between these bounds. Each key begins with a letter.
fn half_open(start: Bound<&[u8]>, end: Bound<&[u8]>) -> std::ops::Range<Vec<u8>> {
    let after = |key: &[u8]| [key, &[0]].concat();
    let start = match start {
        Bound::Included(key) => key.to_vec(),
        Bound::Excluded(key) => after(key),
        Bound::Unbounded => Vec::new(),
    };
    let end = match end {
        Bound::Included(key) => after(key),
        Bound::Excluded(key) => key.to_vec(),
        Bound::Unbounded => vec![u8::MAX],
    };
    start..end
}

/// The records of one actor, apart from the applied store: at a moment, or in a backup.
pub(crate) trait Records: Send + Sync {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// The first pairs of a range within one kind of record.
    fn scan(&self, range: std::ops::Range<Vec<u8>>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>>;
}

impl Records for Arc<Moment> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Moment::get(self, key)
    }

    fn scan(&self, range: std::ops::Range<Vec<u8>>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        Moment::scan(self, range, limit)
    }
}

/// What lies below the pending writes.
enum Base {
    Store(GroupReader),
    Apart(Box<dyn Records>),
}

impl Base {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        match self {
            Self::Store(reader) => reader.get(key),
            Self::Apart(records) => records.get(key),
        }
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        match self {
            Self::Store(reader) => reader.scan(start, end, limit, reverse),
            Self::Apart(records) if reverse => {
                let all = records.scan(half_open(start, end), usize::MAX)?;
                Ok(all.into_iter().rev().take(limit).collect())
            }
            Self::Apart(records) => records.scan(half_open(start, end), limit),
        }
    }
}

/// Pending writes on top of the applied store. Shared between the shard's task and the tasks of its turns.
pub(crate) struct Provisional {
    reader: Base,
    /// Slots whose stored records are not shown.
    hidden: SlotSet,
    /// Whether the copies of records of another region are shown instead of the records.
    shows_copies: bool,
    /// The promoted copies whose records are shown among the others.
    inheritance: OnceLock<Arc<Inheritance>>,
    writes: Mutex<Writes>,
}

impl Provisional {
    pub(crate) fn new(reader: GroupReader) -> Self {
        Self::hiding(reader, SlotSet::default())
    }

    /// A view without the stored records of actors in these slots.
    pub(crate) fn hiding(reader: GroupReader, hidden: SlotSet) -> Self {
        Self::over(Base::Store(reader), hidden)
    }

    /// A view of one actor, for a reader beside the owner.
    pub(crate) fn apart(records: impl Records + 'static) -> Self {
        Self::over(Base::Apart(Box::new(records)), SlotSet::default())
    }

    fn over(reader: Base, hidden: SlotSet) -> Self {
        Self {
            reader,
            hidden,
            shows_copies: false,
            inheritance: OnceLock::new(),
            writes: Mutex::new(BTreeMap::new()),
        }
    }

    /// A view of the copies of another region, as if they were the records.
    pub(crate) fn of_copies(reader: GroupReader) -> Self {
        Self {
            shows_copies: true,
            ..Self::new(reader)
        }
    }

    /// Shows the records of promoted copies from now on. Call it before the first read.
    pub(crate) fn inherit(&self, inheritance: Arc<Inheritance>) {
        self.inheritance.get_or_init(|| inheritance);
    }

    /// Those copies, until all their records have moved.
    pub(crate) fn inheritance(&self) -> Option<&Arc<Inheritance>> {
        self.inheritance.get().filter(|all| !all.has_ended())
    }

    /// Whether a split has given the slot of an actor away, and may have left records of it here.
    pub(crate) fn hides(&self, id: ActorId) -> bool {
        self.hidden.contains(id.slot())
    }

    /// Adds a write of a turn whose effects are in batch `seq`.
    pub(crate) fn put(&self, key: Vec<u8>, seq: u64, value: Option<Bytes>) {
        self.writes.lock().insert(key, (seq, value));
    }

    /// Batch `seq` is applied. Its writes are removed here, because the store has them.
    pub(crate) fn applied(&self, seq: u64, keys: impl IntoIterator<Item = Vec<u8>>) {
        let mut writes = self.writes.lock();
        for key in keys {
            if writes.get(&key).is_some_and(|(at, _)| *at <= seq) {
                writes.remove(&key);
            }
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        if let Some(inheritance) = self.inheritance()
            && let Some(value) = inheritance.get(self, key)?
        {
            return Ok(Some(value));
        }
        self.get_own(key)
    }

    /// As [`Provisional::get`], without the records that are still in a promoted copy.
    pub(crate) fn get_own(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        if let Some((_, value)) = self.writes.lock().get(key) {
            return Ok(value.clone());
        }
        if self.shows_copies {
            return self.reader.get(&copied(key));
        }
        // If the batch was applied between the two reads, the store has the value.
        self.reader.get(key)
    }

    /// All stored pairs whose key starts with `prefix`, without those in a promoted copy. Only for the take-over, when no write is pending.
    pub(crate) fn scan_all(&self, prefix: &[u8]) -> io::Result<Vec<(Bytes, Bytes)>> {
        let end = crate::store::keys::end_of(prefix);
        self.stored(Bound::Included(prefix), Bound::Excluded(&end), usize::MAX, false)
    }

    /// Stored pairs of the range, without the hidden ones.
    fn stored(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        if self.shows_copies {
            let (start, end) = (start.map(copied), end.map(copied));
            let (start, end) = (start.as_ref().map(Vec::as_slice), end.as_ref().map(Vec::as_slice));
            let rows = self.reader.scan(start, end, limit, reverse)?;
            return Ok(rows
                .into_iter()
                .map(|(key, value)| (key.slice(1..), value))
                .collect());
        }
        if self.hidden.is_empty() {
            return self.reader.scan(start, end, limit, reverse);
        }
        let is_shown = |(key, value): &(Bytes, Bytes)| !self.hidden.has(key, value);
        let mut found = Vec::new();
        let mut last: Option<Bytes> = None;
        loop {
            let (start, end) = match &last {
                Some(last) if reverse => (start, Bound::Excluded(&last[..])),
                Some(last) => (Bound::Excluded(&last[..]), end),
                None => (start, end),
            };
            let rows = self.reader.scan(start, end, limit, reverse)?;
            let is_last = rows.len() < limit;
            let end_of_page = rows.last().map(|(key, _)| key.clone());
            found.extend(rows.into_iter().filter(is_shown));
            if is_last || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
            last = end_of_page;
        }
    }

    /// Up to `limit` pairs of the range, in order, or in reverse order from its end.
    pub(crate) fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        let Some(inheritance) = self.inheritance() else {
            return self.scan_own(start, end, limit, reverse);
        };
        let mut merged = inheritance.scan(self, &half_open(start, end), limit, reverse)?;
        merged.extend(self.scan_own(start, end, limit, reverse)?);
        Ok(first_of(merged, limit, reverse))
    }

    /// As [`Provisional::scan`], without the records that are still in a promoted copy.
    pub(crate) fn scan_own(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        let pending: BTreeMap<Vec<u8>, Option<Bytes>> = {
            let writes = self.writes.lock();
            writes
                .range::<[u8], _>((start, end))
                .map(|(key, (_, value))| (key.clone(), value.clone()))
                .collect()
        };
        // Each pending deletion may hide one stored pair.
        let stored = self.stored(start, end, limit.saturating_add(pending.len()), reverse)?;
        let mut merged: BTreeMap<Bytes, Bytes> = stored.into_iter().collect();
        for (key, value) in pending {
            match value {
                Some(value) => drop(merged.insert(Bytes::from(key), value)),
                None => drop(merged.remove(&key[..])),
            }
        }
        Ok(first_of(merged, limit, reverse))
    }
}

fn first_of(rows: BTreeMap<Bytes, Bytes>, limit: usize, reverse: bool) -> Vec<(Bytes, Bytes)> {
    if reverse {
        rows.into_iter().rev().take(limit).collect()
    } else {
        rows.into_iter().take(limit).collect()
    }
}
