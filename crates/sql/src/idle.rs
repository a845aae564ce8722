//! Keeps connections between turns, with their prepared statements and cached pages.
//!
//! Invariant: a process keeps at most [`IDLE_MAX`]. Closing one loses nothing, because its pages are with the caller.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::Connection;

/// Most connections that wait for their next turn. Each takes 100 to 400 KiB.
const IDLE_MAX: usize = 1000;

/// The slots that have a connection or use it, oldest first.
static LISTED: Mutex<VecDeque<Weak<Mutex<Kept>>>> = Mutex::new(VecDeque::new());

/// The place for the idle connection of one database.
#[derive(Default)]
pub struct Slot(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    /// With the generation of the pages that it has seen.
    connection: Option<(Connection, u64)>,
    is_listed: bool,
    /// Whether it was used since the list last looked at it.
    was_used: bool,
}

impl Slot {
    /// Takes the connection, with the generation that it was kept with.
    pub fn take(&self) -> Option<(Connection, u64)> {
        self.0.lock().connection.take()
    }

    /// Keeps a connection in place of the one that is here. May close that of another slot.
    pub fn keep(&self, connection: Connection, generation: u64) {
        let mut kept = self.0.lock();
        kept.connection = Some((connection, generation));
        kept.was_used = kept.is_listed;
        if std::mem::replace(&mut kept.is_listed, true) {
            return;
        }
        drop(kept);
        let mut listed = LISTED.lock();
        if listed.len() >= IDLE_MAX {
            listed.retain(|slot| slot.strong_count() > 0);
        }
        let mut closed = None;
        while listed.len() >= IDLE_MAX
            && let Some(oldest) = listed.pop_front().and_then(|oldest| oldest.upgrade())
        {
            let mut kept = oldest.lock();
            if std::mem::take(&mut kept.was_used) {
                listed.push_back(Arc::downgrade(&oldest));
            } else {
                (kept.is_listed, closed) = (false, kept.connection.take());
            }
        }
        listed.push_back(Arc::downgrade(&self.0));
        // Closing takes some microseconds, for which no other thread needs to wait.
        drop(listed);
        drop(closed);
    }
}
