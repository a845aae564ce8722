//! Writes that have been applied to a group but are not in the state store yet.
//!
//! There are two generations: `active` receives the writes, `flushing` is being written to the store. Invariant: until
//! a generation is completely in the store, it hides the store's values of all its keys. So readers see one consistent
//! state during a checkpoint.

use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::generation::{Generation, Held, Pair};
use crate::Write;

/// Values up to this length are copied. Otherwise each of them would keep its whole entry of the log in memory.
const COPIED_MAX: usize = 512;

/// The overlay; see the module.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    active: Generation,
    flushing: Option<Arc<Generation>>,
    /// Bytes of all writes into `active`, also of those that later ones have replaced.
    written: u64,
}

impl Overlay {
    /// Applies one write. With `trust_fresh`, uses the hint that a key had no value before.
    pub(crate) fn apply(&mut self, key: &[u8], write: Write, trust_fresh: bool) {
        let (value, hint) = match write {
            Write::Put(value) => (Some(value), false),
            Write::PutFresh(value) => (Some(value), trust_fresh),
            Write::Delete => (None, false),
        };
        self.written += (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
        let value = value.map(|value| match value.len() {
            ..=COPIED_MAX => Bytes::copy_from_slice(&value),
            _ => value,
        });
        let older = || self.flushing.as_ref()?.get(key);
        self.active.write(key, value, || {
            hint && older().is_none_or(|held| held.value.is_none())
        });
    }

    /// The latest write of a key; `None` if only the store has the answer.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Held> {
        self.active.get(key).or_else(|| self.flushing.as_ref()?.get(key))
    }

    /// The keys of a range, in the order of the scan. The newer generation takes precedence.
    pub(crate) fn range<'a>(
        &'a self,
        start: Bound<&'a [u8]>,
        end: Bound<&'a [u8]>,
        reverse: bool,
    ) -> Merged<'a> {
        let of = |generation: &'a Generation| -> Box<dyn Iterator<Item = Pair<'a>> + 'a> {
            let range = generation.range(start, end);
            if reverse {
                Box::new(range.rev())
            } else {
                Box::new(range)
            }
        };
        let newer = of(&self.active).peekable();
        let older = match &self.flushing {
            Some(flushing) => of(flushing),
            None => Box::new(std::iter::empty()),
        };
        Merged {
            newer,
            older: older.peekable(),
            reverse,
        }
    }

    /// Starts a checkpoint: the writes applied so far become the older generation.
    pub(crate) fn freeze(&mut self) -> Arc<Generation> {
        debug_assert!(self.flushing.is_none(), "one checkpoint at a time");
        self.written = 0;
        let frozen = Arc::new(std::mem::take(&mut self.active));
        self.flushing = Some(Arc::clone(&frozen));
        frozen
    }

    /// Ends a checkpoint: the older generation is in the store. Drop it after the lock of the group, because that takes long.
    pub(crate) fn thaw(&mut self) -> Option<Arc<Generation>> {
        self.flushing.take()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The [cost](Generation::cost) of both generations, in bytes.
    pub(crate) fn cost(&self) -> u64 {
        self.active.cost() + self.flushing.as_deref().map_or(0, Generation::cost)
    }

    /// The number of keys waiting for a checkpoint.
    pub(crate) fn keys(&self) -> usize {
        self.active.keys()
    }

    /// Bytes of keys and values waiting for a checkpoint.
    pub(crate) fn bytes(&self) -> u64 {
        self.active.bytes()
    }

    /// Bytes of keys and values that were written since the last checkpoint began.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }
}

/// Both generations as one sequence.
pub(crate) struct Merged<'a> {
    newer: Peekable<Box<dyn Iterator<Item = Pair<'a>> + 'a>>,
    older: Peekable<Box<dyn Iterator<Item = Pair<'a>> + 'a>>,
    reverse: bool,
}

impl<'a> Iterator for Merged<'a> {
    type Item = Pair<'a>;

    fn next(&mut self) -> Option<Pair<'a>> {
        let (Some((newer, _)), Some((older, _))) = (self.newer.peek(), self.older.peek()) else {
            return self.newer.next().or_else(|| self.older.next());
        };
        let order = if self.reverse {
            older.cmp(newer)
        } else {
            newer.cmp(older)
        };
        match order {
            std::cmp::Ordering::Less => self.newer.next(),
            std::cmp::Ordering::Greater => self.older.next(),
            std::cmp::Ordering::Equal => {
                self.older.next();
                self.newer.next()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put_fresh(overlay: &mut Overlay, key: &'static str, trust: bool) {
        overlay.apply(key.as_bytes(), Write::PutFresh("v".into()), trust);
    }

    fn delete(overlay: &mut Overlay, key: &'static str) {
        overlay.apply(key.as_bytes(), Write::Delete, true);
    }

    #[test]
    fn a_key_born_and_deleted_between_two_checkpoints_leaves_no_trace() {
        let mut overlay = Overlay::default();
        put_fresh(&mut overlay, "k", true);
        overlay.apply(b"k", Write::Put("w".into()), true);
        delete(&mut overlay, "k");
        assert_eq!((overlay.keys(), overlay.bytes()), (0, 0));
    }

    #[test]
    fn a_delete_leaves_a_trace_when_the_hint_is_not_trusted_or_an_older_trace_is_there() {
        let mut overlay = Overlay::default();
        put_fresh(&mut overlay, "untrusted", false);
        delete(&mut overlay, "untrusted");
        delete(&mut overlay, "stored");
        put_fresh(&mut overlay, "stored", true);
        delete(&mut overlay, "stored");
        put_fresh(&mut overlay, "frozen", true);
        overlay.freeze();
        delete(&mut overlay, "frozen");
        overlay.apply(b"wrong", Write::Put("v".into()), true);
        overlay.thaw();
        assert!(overlay.get(b"frozen").is_some_and(|held| held.value.is_none()));
        assert!(overlay.get(b"untrusted").is_none(), "removed with its generation");
        let mut overlay = Overlay::default();
        overlay.apply(b"k", Write::Put("v".into()), true);
        overlay.freeze();
        put_fresh(&mut overlay, "k", true);
        delete(&mut overlay, "k");
        assert!(overlay.get(b"k").is_some_and(|held| held.value.is_none()));
    }
}
