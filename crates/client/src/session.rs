//! A session: the source of request ids. It tracks which of them are settled.
//!
//! Invariant: a sequence number is settled only when its caller has the answer or has given up for good. Owners delete
//! the deduplication records below the lowest open number.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use clinch_types::{RequestId, SessionId};
use parking_lot::Mutex;

/// The source of request ids.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    numbers: Mutex<Numbers>,
}

#[derive(Debug)]
struct Numbers {
    next: u64,
    /// The open numbers, as bits of words of 64 numbers. No word is zero.
    open: BTreeMap<u64, u64>,
}

/// A request id in use. Dropping the ticket settles its number.
#[derive(Debug)]
pub(crate) struct Ticket<'a> {
    session: &'a Session,
    seq: u64,
}

impl Session {
    /// A session with this id. No other session may use the id.
    pub fn new(id: SessionId) -> Self {
        Self {
            id,
            numbers: Mutex::new(Numbers {
                next: 1,
                open: BTreeMap::new(),
            }),
        }
    }

    /// Opens the next sequence number. Also returns the number below which all are settled.
    pub(crate) fn open(&self) -> (Ticket<'_>, u64) {
        let mut numbers = self.numbers.lock();
        let seq = numbers.next;
        numbers.next += 1;
        *numbers.open.entry(seq / 64).or_default() |= 1 << (seq % 64);
        let first = numbers.open.first_key_value();
        let acked_below = first.map_or(seq, |(word, bits)| word * 64 + u64::from(bits.trailing_zeros()));
        (Ticket { session: self, seq }, acked_below)
    }
}

impl Ticket<'_> {
    pub(crate) fn request(&self) -> RequestId {
        RequestId {
            session: self.session.id,
            seq: self.seq,
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut word) = self.session.numbers.lock().open.entry(self.seq / 64) {
            *word.get_mut() &= !(1 << (self.seq % 64));
            if *word.get() == 0 {
                word.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_stays_below_every_open_number() {
        let session = Session::new(SessionId(7));
        let (first, floor) = session.open();
        assert_eq!((first.seq, floor), (1, 1));
        let (second, floor) = session.open();
        assert_eq!((second.seq, floor), (2, 1));
        drop(second);
        let (third, floor) = session.open();
        assert_eq!((third.seq, floor), (3, 1));
        drop(first);
        let (_fourth, floor) = session.open();
        assert_eq!(floor, 3);
    }

    #[test]
    fn the_floor_is_the_lowest_open_number_in_any_order_of_answers() {
        let session = Session::new(SessionId(7));
        let mut open: Vec<_> = (0..300).map(|_| session.open().0).collect();
        for step in 0..300 {
            assert_eq!(session.open().1, open[0].seq);
            open.remove(step * 37 % open.len());
        }
        assert!(session.numbers.lock().open.is_empty());
    }
}
