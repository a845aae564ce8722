//! The actors that the engine has started on the import's runner, and what that runner says about them. Pure.
//!
//! An actor that the import has woken is put to sleep again. One that has work at Rivet stays until the runner leaves, so the engine
//! treats it as after any runner's orderly stop.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::WallMs;

use super::wire::{self, Checkpoint, Command, Event};

struct Generation {
    next_event: Checkpoint,
    input: Option<Vec<u8>>,
    has_work: bool,
}

#[derive(Default)]
pub(super) struct Session {
    running: BTreeMap<String, Generation>,
    /// The actors that the import is waking or reading.
    wanted: BTreeSet<String>,
    /// The generations that were put to sleep, until the engine has confirmed that.
    stopping: BTreeMap<(String, u32), Checkpoint>,
    /// Whether an actor asks for sleep and stops in one message. If the import were killed between the two, Rivet 2 would wait half an
    /// hour for the second. Rivet 3 handles each event by itself, and one can fail, so there the actor waits for the command.
    pub(super) stops_at_once: bool,
    /// The messages to send.
    pub(super) out: Vec<Vec<u8>>,
}

impl Session {
    pub(super) fn obey(&mut self, at: Checkpoint, command: Command) {
        self.out.push(wire::acknowledge(&at));
        let current = self.running.get(&at.actor).map(|one| one.next_event.generation);
        match command {
            Command::Start { input } if current < Some(at.generation) => {
                let (actor, next_event) = (at.actor.clone(), Checkpoint { index: 0, ..at });
                let has_work = !self.wanted.contains(&actor);
                self.running.insert(
                    actor.clone(),
                    Generation {
                        next_event,
                        input,
                        has_work,
                    },
                );
                self.tell(&actor, &[Event::Running]);
            }
            Command::Start { .. } => {}
            Command::Stop if current == Some(at.generation) => {
                self.tell(&at.actor, &[Event::Stopped]);
                self.running.remove(&at.actor);
            }
            Command::Stop => {
                let next = self.stopping.remove(&(at.actor, at.generation));
                if let Some(mut next) = next.filter(|_| !self.stops_at_once) {
                    self.out.push(wire::events(&mut next, &[Event::Stopped]));
                }
            }
        }
    }

    pub(super) fn want(&mut self, actor: &str) {
        self.wanted.insert(actor.to_owned());
    }

    /// The generation and the input of an actor that runs here.
    pub(super) fn started(&self, actor: &str) -> Option<(u32, Option<Vec<u8>>)> {
        self.running
            .get(actor)
            .map(|one| (one.next_event.generation, one.input.clone()))
    }

    /// Sets an alarm again that the start has used up.
    pub(super) fn restore_alarm(&mut self, actor: &str, alarm: WallMs) {
        self.tell(actor, &[Event::Alarm(alarm)]);
    }

    pub(super) fn release(&mut self, actor: &str, may_sleep: bool) {
        self.wanted.remove(actor);
        let Some(one) = self.running.get_mut(actor) else {
            return;
        };
        one.has_work |= !may_sleep;
        if one.has_work {
            return;
        }
        let events: &[Event] = match self.stops_at_once {
            true => &[Event::WantsSleep, Event::Stopped],
            false => &[Event::WantsSleep],
        };
        self.out.push(wire::events(&mut one.next_event, events));
        let next = one.next_event.clone();
        self.stopping.insert((actor.to_owned(), next.generation), next);
        self.running.remove(actor);
    }

    pub(super) fn is_stopping_actors(&self) -> bool {
        !self.stopping.is_empty()
    }

    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    fn tell(&mut self, actor: &str, events: &[Event]) {
        self.out.extend(
            self.running
                .get_mut(actor)
                .map(|one| wire::events(&mut one.next_event, events)),
        );
    }
}
