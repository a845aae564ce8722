//! The pause of an owner for the cut of a backup: it lets its batch in flight commit, and proposes no other. Turns go on.
//!
//! Invariant: an owner says that it has held a pause only if it has proposed nothing since it named its last entry. It continues by itself
//! at the deadline, so a node that dies during a cut delays the others only for that time.
//! Not here: the cut (`crate::api::backup`).

use clinch_shard::Shard;
use clinch_storage::GroupReader;
use clinch_types::{Epoch, planted};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The request to pause. A node that does not own the shard drops it.
pub(crate) struct Pause {
    /// The id of the cut. Without one, the owner only answers when its batch in flight is committed.
    pub(crate) id: Option<u128>,
    /// When the owner continues by itself.
    pub(crate) until: Instant,
    /// Gets the index of the last committed entry, and the epoch.
    pub(crate) paused: oneshot::Sender<(u64, Epoch)>,
}

/// The pauses of one owner. Two backups may run at the same time.
#[derive(Default)]
pub(super) struct Pauses {
    /// They wait for the batch in flight.
    asked: Vec<Pause>,
    /// The id, the deadline and the term of those that are answered.
    held: Vec<(u128, Instant, Epoch)>,
}

impl Pauses {
    pub(super) fn begin(&mut self, pause: Pause) {
        self.asked.push(pause);
    }

    /// Answers the pauses if no batch is in flight. Returns until when the owner may propose nothing.
    pub(super) fn holds(
        &mut self,
        owner: &Shard,
        reader: &GroupReader,
        is_in_flight: bool,
    ) -> Option<Instant> {
        if self.asked.is_empty() && self.held.is_empty() {
            return None;
        }
        for pause in self
            .asked
            .extract_if(.., |pause| !is_in_flight || pause.paused.is_closed())
        {
            let index = reader.applied().map_or(0, |id| id.index);
            if let (Ok(()), Some(id)) = (pause.paused.send((index, owner.epoch())), pause.id) {
                self.held.push((id, pause.until, owner.term()));
            }
        }
        let now = Instant::now();
        self.held.retain(|(_, until, _)| now < *until);
        let until = self.held.iter().map(|(_, until, _)| *until).min();
        until.filter(|_| !planted!("cut-without-pause"))
    }

    /// Ends the pause of a cut. `held` gets the term if the pause has lasted until now.
    pub(super) fn finish(&mut self, id: u128, held: oneshot::Sender<Epoch>) {
        self.asked.retain(|pause| pause.id != Some(id));
        if let Some(at) = self.held.iter().position(|(other, ..)| *other == id) {
            // An error means that the cut is void already.
            let _gone = held.send(self.held.swap_remove(at).2);
        }
    }

    /// The ownership has ended.
    pub(super) fn end(&mut self) {
        *self = Self::default();
    }
}
