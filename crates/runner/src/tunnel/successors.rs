//! Shortens the lists of tunnels on a link. RivetKit goes through the sockets of a room in the same order for each event, so both ends
//! remember which tunnel came after which.
//!
//! Invariant: one end packs and the other unpacks the same lists in the same order, so their tables are equal. The limit is part of the
//! protocol.

use std::collections::HashMap;

use bincode::{Decode, Encode};

/// A table with more entries begins anew. That is how it forgets tunnels that have ended.
const ENTRIES_MAX: usize = 100_000;

/// Tunnels that follow each other as they did before.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Run {
    /// From the last id of the run before to the first of this one.
    distance: i64,
    /// How many successors follow.
    more: u16,
}

/// For each tunnel, the one that last came after it.
#[derive(Default)]
pub(super) struct Successors {
    next: HashMap<u64, u64>,
    last: u64,
}

impl Successors {
    pub(super) fn pack(&mut self, ids: impl IntoIterator<Item = u64>) -> Vec<Run> {
        let mut runs = Vec::<Run>::new();
        for id in ids {
            match runs.last_mut() {
                Some(run) if run.more < u16::MAX && self.next.get(&self.last) == Some(&id) => {
                    (run.more, self.last) = (run.more + 1, id);
                }
                _ => {
                    let distance = id.wrapping_sub(self.last).cast_signed();
                    self.begin_run(id, runs.is_empty());
                    runs.push(Run { distance, more: 0 });
                }
            }
        }
        runs
    }

    /// `None` if the other end has another table.
    pub(super) fn unpack(&mut self, runs: &[Run]) -> Option<Vec<u64>> {
        let mut ids = Vec::new();
        for run in runs {
            self.begin_run(self.last.wrapping_add_signed(run.distance), ids.is_empty());
            ids.push(self.last);
            for _ in 0..run.more {
                self.last = *self.next.get(&self.last)?;
                ids.push(self.last);
            }
        }
        Some(ids)
    }

    /// The list before the first run may be that of another room, so it replaces no successor.
    fn begin_run(&mut self, id: u64, is_first: bool) {
        if self.next.len() >= ENTRIES_MAX {
            self.next.clear();
        }
        let next = self
            .next
            .entry(std::mem::replace(&mut self.last, id))
            .or_insert(id);
        if !is_first {
            *next = id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_of_a_room_takes_one_run_for_each_write_and_each_change() {
        let (mut sender, mut receiver) = (Successors::default(), Successors::default());
        let mut runs_of = |ids: &[u64], write| {
            let runs = ids.chunks(write).map(|ids| {
                let runs = sender.pack(ids.iter().copied());
                assert_eq!(receiver.unpack(&runs).unwrap(), ids);
                runs.len()
            });
            runs.sum::<usize>()
        };
        let scattered =
            |count| Vec::from_iter((1..=count).map(|n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        let mut room = scattered(10_000);
        assert_eq!((runs_of(&room, 77), runs_of(&room, 1000)), (10_000, 10));
        room.remove(500);
        assert_eq!((runs_of(&room, 10_000), runs_of(&room, 10_000)), (2, 1));
        runs_of(&scattered(ENTRIES_MAX as u64 + 9), 1000);
        assert_eq!((runs_of(&room, 10_000), runs_of(&room, 10_000)), (9999, 1));
    }
}
