//! Lends each feature the parts of the shard that it needs, and passes the requests of the driver on to it.
//!
//! Invariant: a feature is a type outside this folder, so it can reach nothing but what it gets here.
//! Not here: the rules of the features (`crate::split`, `crate::regions::copies`, `crate::connections`).

use std::any::Any;
use std::io;
use std::sync::Arc;

use clinch_actor::Error;
use clinch_types::ActorId;
use tokio::sync::oneshot;

use super::Shard;
use super::regions::switching;
use crate::calls::keyed::Keys;
use crate::connections::Connections;
use crate::regions::copies::{Copies, CopiesState, CopyPart, DiscardStep, Serving};
use crate::sends::admin::SendsAdmin;
use crate::split::splitting::Splitter;
use crate::{Changes, SlotSet};

impl Shard {
    pub(super) fn splitter(&mut self) -> Splitter<'_> {
        Splitter {
            state: &mut self.split,
            commit: &mut self.commit,
            context: &self.context,
        }
    }

    /// Records from now on which keys are written. `begun` gets the record when all earlier writes are applied: then the store can be
    /// copied.
    pub fn begin_copy(&mut self, begun: oneshot::Sender<Arc<Changes>>) {
        self.commit.record_changes(begun);
    }

    /// The slots that have left this shard. Calls for them must not be admitted.
    pub fn given(&self) -> &SlotSet {
        &self.split.given().slots
    }

    /// Gives slots to another shard, which must have all records of their actors. When the batch is committed, this ownership must
    /// end: the next one does not see the actors.
    pub fn give_away(&mut self, slots: &SlotSet) {
        self.splitter().give_away(slots);
    }

    pub(super) fn copies(&mut self) -> Copies<'_> {
        Copies {
            state: &mut self.copies,
            commit: &mut self.commit,
            context: &self.context,
        }
    }

    pub(super) fn sends(&mut self) -> SendsAdmin<'_> {
        SendsAdmin {
            outbox: &mut self.outbox,
            commit: &mut self.commit,
            copies: &self.copies,
            context: &self.context,
        }
    }

    pub(super) fn serving(&self) -> Serving<'_> {
        Serving {
            state: &self.copies,
            commit: &self.commit,
            context: &self.context,
        }
    }

    pub(super) fn keys(&mut self) -> Keys<'_> {
        Keys {
            context: &self.context,
            epoch: self.epoch,
            commit: &mut self.commit,
            calls: &mut self.calls,
            actors: &self.actors,
            moves: &self.moves,
            copies: &self.copies,
        }
    }

    /// Only a promotion and a deletion need the moves, so they are no part of [`Copies`].
    pub(super) fn tick_copies(&mut self) {
        let was_draining = self.copies.is_draining();
        let mut copies = Copies {
            state: &mut self.copies,
            commit: &mut self.commit,
            context: &self.context,
        };
        copies.tick(&mut self.moves, &mut self.calls);
        switching::follow(self, was_draining);
    }

    /// Stores the next records of a copy. `done` gets an answer after their commit. It is dropped if they cannot be stored now.
    pub fn store_copy(&mut self, part: CopyPart, done: oneshot::Sender<Result<Box<dyn Any + Send>, Error>>) {
        self.copies().store(part, done);
    }

    /// Deletes the next records. `done` gets the new [`DiscardStep`] after the commit. It is dropped if nothing can be deleted now.
    pub fn discard(&mut self, step: DiscardStep, done: oneshot::Sender<Result<Box<dyn Any + Send>, Error>>) {
        let mut copies = Copies {
            state: &mut self.copies,
            commit: &mut self.commit,
            context: &self.context,
        };
        copies.discard(step, (&mut self.moves, &mut self.calls.named), done);
    }

    /// Whether the ownership must end now, and begin again.
    pub fn must_begin_again(&self) -> bool {
        self.copies
            .must_begin_again(|| self.commit.busy() || switching::is_finishing(self))
            || self.quiet.must_begin_again(&self.commit)
    }

    pub(super) fn connections(&mut self) -> Connections<'_> {
        self.connections_and_copies().0
    }

    fn connections_and_copies(&mut self) -> (Connections<'_>, &CopiesState) {
        let connections = Connections {
            table: &mut self.connections,
            seats: self.host.seats(),
            commit: &mut self.commit,
            calls: &mut self.calls,
            actors: &self.actors,
            registry: &self.context.registry,
            epochs: self.moves.epochs(self.context.id, self.epoch),
            has_newest_layout: &*self.context.has_newest_layout,
        };
        (connections, &self.copies)
    }

    /// Loads the connections of one actor, or at the take-over those of all actors that this region serves.
    pub(super) fn load_conns(&mut self, only: Option<ActorId>) -> io::Result<()> {
        let context = &*self.context.clone();
        let (mut connections, state) = self.connections_and_copies();
        connections.load(only, |commit, id| {
            Serving {
                state,
                commit,
                context,
            }
            .is_left_over(id)
        })
    }
}
