//! Listeners on every node. They subscribe to events inside the process of the node, and record them as operations of
//! the history.

use std::collections::BTreeMap;

use clinch::simulate::Simulation;
use clinch::{EventBatch, EventStream};
use clinch_actor::Event as _;
use clinch_types::ActorId;

use super::Crew;
use crate::actors::Put;
use crate::history::{Answer, Meta, Op};

/// One listener on each running node for each actor with events.
#[derive(Default)]
pub(in crate::sim) struct Listeners {
    /// The subscriptions by node and key, each with its number.
    streams: BTreeMap<(usize, String), (u64, EventStream)>,
    made: u64,
}

impl Listeners {
    /// Adds missing subscriptions.
    pub(in crate::sim) fn subscribe(&mut self, sim: &Simulation, crew: &Crew) {
        for (key, id) in crew.actors.lock().iter() {
            let Ok(id) = id.parse::<ActorId>() else { continue };
            for node in 0..sim.len() {
                let place = (node, key.clone());
                if let (false, Some(running)) = (self.streams.contains_key(&place), sim.node(node)) {
                    self.made += 1;
                    self.streams
                        .insert(place, (self.made, running.events().subscribe(id)));
                }
            }
        }
    }

    /// Records the events of the last step.
    pub(in crate::sim) fn hear(&mut self, crew: &Crew) {
        self.streams.retain(|(node, key), (number, stream)| {
            use tokio::sync::mpsc::error::TryRecvError;
            loop {
                match stream.try_recv() {
                    Ok(batch) => write_down(crew, &format!("listener-{}-{number}", *node + 1), key, &batch),
                    Err(TryRecvError::Empty) => return true,
                    // The node has stopped, or the listener was too slow.
                    Err(TryRecvError::Disconnected) => return false,
                }
            }
        });
    }
}

fn write_down(crew: &Crew, client: &str, key: &str, batch: &EventBatch) {
    let recorder = &crew.calls.recorder;
    for event in &batch.events {
        let (op, answer) = match Put::decode_args(&event.args) {
            Ok(put) => {
                let meta = Meta {
                    incarnation: batch.actor.to_string(),
                    epoch: batch.epoch.0,
                    version: batch.version.0,
                };
                (Op::Heard(put.place, put.number), Answer::ok(put.number, meta))
            }
            Err(error) => (Op::Heard(0, 0), Answer::error(true, error.to_string())),
        };
        let id = recorder.invoke(client, key, op);
        recorder.complete(id, answer);
    }
}
