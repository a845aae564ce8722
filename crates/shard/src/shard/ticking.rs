//! What a shard does because time has passed.

use clinch_types::planted;

use super::Shard;
use super::wind_down::WindDown;
use crate::Work;
use crate::diagnostics::running::Overdue;
use crate::memory::{AWAKE_MIN, Pressure, Room};
use crate::runtime::actors::idle_second;

/// Most actors that are put to sleep early at once, so that calls are served in between.
const EARLY_MAX: usize = 4096;

impl Shard {
    /// Does what is due by time: schedules, background work, connections, idle actors, expired deduplication records, purges.
    pub fn tick(&mut self) {
        self.clock.read();
        let now = self.context.clock.wall();
        let due_by = if planted!("schedule-early") {
            now.after(std::time::Duration::from_millis(700))
        } else {
            now
        };
        self.quiet.tick(&self.context);
        if !self.quiet.is_on() || planted!("quiet-fires") {
            self.fire_due(due_by);
        }
        self.tick_beside();
        let running = &mut self.diagnostics.running;
        running.check(&self.context.troubles, self.clock.now());
        for (id, overdue) in running.take_overdue(&mut self.actors, self.clock.now()) {
            match overdue {
                Overdue::Inspect(call) => self.inspect(id, call),
                Overdue::Runs(call, index, args) => self.start_reentrant(id, call, index, args),
            }
            self.pump(id);
        }
        super::probes::send_due(self);
        self.connections().tick_conns();
        self.tick_moves();
        self.tick_copies();
        WindDown(self).tick();
        self.exports.expire();
        self.imports.expire(&mut self.commit, now);
        self.continue_imports();
        self.sleep_idle();
        match self.context.memory.pressure() {
            Pressure::Low => {}
            Pressure::High => self.sleep_early(self.actors.len() / 4, 2),
            Pressure::Full | Pressure::Exceeded => self.sleep_early(self.actors.len() / 4, 0),
        }
        self.actors.forget_sealed(self.clock.seconds());
        if !self.quiet.is_on() {
            // A send that waits may have taken effect before the cut.
            self.calls.expire(&mut self.commit, self.clock.steady());
            let now = self.clock.steady().min(self.context.clock.wall());
            self.calls.named.expire(self.quiet.resumed().unwrap_or(now), now);
        }
        if let Err(error) = self
            .calls
            .expiry
            .step(&self.context, &mut self.commit, self.clock.steady())
        {
            self.commit.unreadable(&error);
        }
        self.purge();
        self.tidy_pages();
        self.splitter().clear_given();
        if let Err(error) = self.diagnostics.type_search.step(&self.commit, &self.context) {
            self.commit.unreadable(&error);
        }
        self.commit.count_actors(false);
        self.calls.write_deferred(&mut self.commit);
        if self.calls.has_much_garbage() {
            self.calls.clear(&mut self.commit, self.context.clock.wall());
        }
    }

    fn sleep_idle(&mut self) {
        let now = self.clock.seconds();
        while let Some(actors) = self.actors.take_idle(now) {
            for id in actors {
                let Some(activation) = self.actors.get(&id) else {
                    continue;
                };
                let Some(after) = activation.actor_type.options().sleep_after else {
                    continue;
                };
                let used = activation.used;
                let due = idle_second(used, after);
                let busy = !activation.idle() || activation.last_seq > self.commit.committed();
                if due > now || busy || self.kept_awake(id) {
                    self.actors.check_idle(id, used, after, now + 1);
                } else {
                    // If a call arrives while the actor falls asleep, the actor wakes again and gets a new entry in `idle_at`.
                    self.enqueue(id, Work::Sleep);
                }
            }
        }
    }

    /// Whether the node has memory for another awake actor. If memory is short, an idle actor sleeps in its place.
    pub fn make_room(&mut self) -> Room {
        match self.context.memory.pressure() {
            Pressure::Low => {}
            Pressure::High if self.starting.are_many(&self.actors, self.clock.read()) => return Room::None,
            Pressure::High => self.sleep_early(1, 0),
            pressure @ (Pressure::Full | Pressure::Exceeded) => {
                self.sleep_early(self.actors.len() / 8, 0);
                let most = if pressure == Pressure::Full {
                    self.early_sleep.awake_max()
                } else {
                    AWAKE_MIN
                };
                if self.actors.len() >= self.early_sleep.awake_max_with_spare(pressure) {
                    return Room::None;
                } else if self.actors.len() >= most {
                    return Room::Spare;
                }
            }
        }
        Room::Free
    }

    /// Puts some actors to sleep that have been idle for so many seconds.
    fn sleep_early(&mut self, count: usize, idle: u32) {
        let now = self.clock.read();
        let until = self.clock.seconds().saturating_sub(idle);
        for _ in 0..count.clamp(1, EARLY_MAX) {
            let Some(id) = self.early_sleep.pop(&self.actors, until, now) else {
                return;
            };
            if self.kept_awake(id) {
                self.early_sleep.pinned += 1;
            } else {
                self.enqueue(id, Work::Sleep);
            }
        }
    }

    /// Adds the next deletions of old records to the batch being filled. The driver calls it after each proposal, so that deleting keeps
    /// up with writing, unless it waits for the shard to become quiet.
    pub fn clean_up(&mut self) {
        if !planted!("purge-too-slow") {
            self.purge();
        }
        self.tidy_pages();
        let now = self.clock.steady();
        if let Err(error) = self.calls.expiry.keep_up(&self.context, &mut self.commit, now) {
            self.commit.unreadable(&error);
        }
        self.copies.may_write = true;
        if let Err(error) = self.copies().tend() {
            self.commit.unreadable(&error);
        }
    }

    fn purge(&mut self) {
        let connections = &self.connections;
        if let Err(error) = self.purges.step(&mut self.commit, |id| connections.has(id)) {
            self.commit.unreadable(&error);
        }
    }
}
