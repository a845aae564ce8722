//! The parts of a switch that need the whole shard: its steps, and an orderly end of the ownership.
//!
//! Not here: their rules (`crate::regions::switches`).

use std::any::Any;
use std::io;

use clinch_actor::Error;
use clinch_types::{ActorId, CallOp, CallRequest, SwitchStage};
use tokio::sync::oneshot;

use crate::Release;
use crate::regions::copies::Copies;
use crate::regions::switches::{Stepper, SwitchStep};
use crate::sends::admin::actor_record;
use crate::shard::Shard;
use crate::shard::wind_down::{WindDown, is_needed_to_finish};

impl SwitchStep {
    /// Takes the step. `done` gets a [`KeysPage`](crate::KeysPage) after the commit. It is dropped if the shard is not ready.
    pub fn take(&self, shard: &mut Shard, done: oneshot::Sender<Result<Box<dyn Any + Send>, Error>>) {
        shard.tick_copies();
        // Calls will wait in all shards, so the switch goes on only when none has a slow turn.
        if self.switch.stage == SwitchStage::Preparing
            && self.switch.to.is_some()
            && !WindDown(shard).is_ready()
        {
            return;
        }
        let mut stepper = Stepper {
            copies: Copies {
                state: &mut shard.copies,
                commit: &mut shard.commit,
                context: &shard.context,
            },
            moves: &mut shard.moves,
            actors: &shard.actors,
            is_importing: !shard.imports.tasks.is_empty(),
        };
        match stepper.take(self) {
            Ok(Some(page)) => shard.commit.end_with(
                ActorId::default(),
                Release::Update {
                    done,
                    value: Box::new(page),
                },
            ),
            Ok(None) => {}
            Err(error) => shard.commit.unreadable(&error),
        }
    }
}

/// Whether a call must wait for the next ownership, so that the turns of this one can end.
pub fn waits_for_switch(shard: &Shard, request: &CallRequest) -> bool {
    shard.copies.is_draining()
        && request.chain.is_empty()
        && !matches!(request.op, CallOp::Poll { .. })
        && !is_needed_to_finish(shard, request)
}

/// Puts the end of the ownership off while slow turns run, and begins its last stage afterwards.
pub(in crate::shard) fn follow(shard: &mut Shard, was_draining: bool) {
    let waits = shard.copies.is_planned && !WindDown(shard).is_over();
    shard.copies.put_off(waits);
    match (was_draining, shard.copies.is_draining()) {
        (false, true) => {
            WindDown(shard).close();
            if let Err(error) = disconnect(shard) {
                shard.commit.unreadable(&error);
            }
        }
        (true, false) => WindDown(shard).open(),
        (true, true) | (false, false) => {}
    }
}

/// Whether an ownership that ends for a switch still has something to finish.
pub(in crate::shard) fn is_finishing(shard: &Shard) -> bool {
    let mut disconnecting = shard.copies.fences.disconnecting.iter();
    shard.copies.is_draining() && (shard.has_work() || disconnecting.any(|id| shard.connections.has(*id)))
}

/// Closes the connections of a namespace that is about to leave, while their hooks can still run. No copy has connections.
fn disconnect(shard: &mut Shard) -> io::Result<()> {
    let closed = shard
        .copies
        .fences
        .closed_by(&shard.context, &(shard.context.regions)());
    for id in shard.connections.actors() {
        if actor_record(&shard.commit, id)?.is_some_and(|actor| closed.contains_key(&actor.namespace)) {
            shard
                .connections()
                .close_conns_of(id, "the namespace moves to another region");
            shard.copies.fences.disconnecting.push(id);
        }
    }
    Ok(())
}
