//! The status of actors for operators. A look neither wakes nor creates an actor, nor keeps it awake.
//!
//! Invariant: as every answer, a status waits for the commit of everything that it contains.
//! Not here: the details of an awake actor (`inspect`), listings (`listing`).

use clinch_actor::trouble::Kind;
use clinch_types::{
    ActorId, ActorLook, ActorStatus, ActorWarning, CallOp, CallReply, Target, TurnsReply, Version, WallMs,
    codec,
};
use tokio::time::Instant;

use super::Shard;
use crate::diagnostics::hosted_starts::HostedStarts;
use crate::diagnostics::misreads::Misread;
use crate::diagnostics::warnings;
use crate::overview::CannotWake;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::stored::{self, PageReader};
use crate::{PendingCall, Running, Work};

impl Shard {
    /// The status of an existing actor.
    pub(super) fn status(&self, id: ActorId) -> ActorStatus {
        if let Some(crash) = HostedStarts::of(&self.context.registry, self.commit.store()).crash(id) {
            return ActorStatus::Crashed(crash);
        }
        let crash = self.diagnostics.wake_failures.of(id);
        let Some(activation) = self.actors.get(&id) else {
            return crash.map_or(ActorStatus::Sleeping, |crash| ActorStatus::Crashed(crash.clone()));
        };
        if let Some(busy) = &activation.busy {
            match busy.running {
                Some((_, Running::Start { .. }, _)) => return ActorStatus::Starting,
                Some((_, Running::Sleep | Running::Destroy { .. }, _)) => return ActorStatus::Stopping,
                _ if busy.stopping || busy.asleep => return ActorStatus::Stopping,
                _ => {}
            }
        }
        match crash {
            // A `run` hook that has started again counts as running until it fails again.
            Some(crash) if !activation.life.is_running() => ActorStatus::BackingOff(crash.clone()),
            _ => ActorStatus::Running,
        }
    }

    /// The actors whose last attempt to wake has failed, or else the paused ones.
    pub fn cannot_wake(&self, paused: bool) -> CannotWake {
        let mut all = CannotWake::default();
        if paused {
            let own = self.pauses.all().filter(|id| !self.given().contains(id.slot()));
            let record = |id| crate::sends::admin::actor_record(&self.commit, id).ok().flatten();
            return CannotWake::paused(own, |id| {
                record(id).filter(|record| self.serving().not_served(&record.namespace).is_none())
            });
        }
        let hosted = HostedStarts::of(&self.context.registry, self.commit.store()).all();
        let hosted = hosted
            .iter()
            .filter(|(id, _)| self.diagnostics.wake_failures.of(*id).is_none());
        for (id, crash) in self
            .diagnostics
            .wake_failures
            .all()
            .chain(hosted.map(|(id, crash)| (*id, crash)))
        {
            if matches!(self.status(id), ActorStatus::Crashed(_) | ActorStatus::Starting)
                && !self.given().contains(id.slot())
                && let Ok(Some(record)) = self.commit.get(&keys::record(id))
                && let Ok(record) = codec::decode::<ActorRecord>(&record)
                && self.serving().not_served(&record.namespace).is_none()
            {
                all.add(
                    id,
                    record,
                    format!("{}.{}", crash.group, crash.code),
                    crash.since.0,
                );
            }
        }
        all
    }

    /// Answers a look.
    pub(super) fn look_at(&mut self, target: &Target, op: &CallOp, call: PendingCall) -> std::io::Result<()> {
        if let CallOp::Find { namespace, .. } | CallOp::Changes { namespace, .. } = op {
            self.confirm_search(namespace, call);
            return Ok(());
        }
        let id = match target {
            Target::Id(id) => Some(*id),
            Target::Key {
                namespace, name, key, ..
            } => self.commit.id_of(KeyHash::of(namespace, name, key))?,
        };
        if let Some(error) = id.and_then(|id| self.refusal_while_held(id, &[])) {
            // The question may come from the region to which the actor moves.
            self.answer(call, Err(error));
            return Ok(());
        }
        if let Some(error) = id.map(|id| self.serving().refusal_of(id)).transpose()?.flatten() {
            self.answer_after(self.commit.horizon(), call, Err(error));
            return Ok(());
        }
        let seen = match id {
            Some(id) => self.seen(id, op)?.map(|output| (id, output)),
            None => None,
        };
        let result = match seen {
            Some((id, output)) => Ok(CallReply {
                meta: self.call_meta(id, self.version_of(id), false),
                output,
            }),
            None => {
                let message = match target {
                    Target::Id(id) => format!("there is no actor {id}"),
                    Target::Key { name, key, .. } => format!(
                        "there is no actor {} with key {}",
                        clinch_types::hosted::shown_name(name),
                        key.escaped()
                    ),
                };
                Err(self.missing(false, message).into())
            }
        };
        self.answer_after(self.commit.horizon(), call, result);
        Ok(())
    }

    /// The answer to a look. `None` if there is no such actor.
    fn seen(&mut self, id: ActorId, op: &CallOp) -> std::io::Result<Option<Vec<u8>>> {
        let record = self.commit.get(&keys::record(id))?;
        if let CallOp::Turns { from, to, limit } = op {
            let reply = self.latest_turns(id, (*from, *to), *limit as usize);
            // Turns of a destroyed actor are shown while they are in the log.
            let known = record.is_some() || !reply.turns.is_empty();
            let output = codec::encode(&reply).map_err(std::io::Error::other)?;
            return Ok(known.then_some(output));
        }
        let Some(bytes) = record else { return Ok(None) };
        if let CallOp::ReadKv { key } = op {
            let value = self.commit.get(&keys::kv(id, key))?.map(Vec::from);
            return codec::encode(&value).map(Some).map_err(std::io::Error::other);
        }
        let record: ActorRecord = codec::decode(&bytes).map_err(std::io::Error::other)?;
        let (namespace, name) = (record.namespace.clone(), record.name.clone());
        let paused = self.pauses.refusal(id).map(|error| ActorWarning {
            code: error.code,
            message: error.message,
        });
        let look = ActorLook {
            view: self.view(id, record),
            warnings: [
                Vec::from_iter(paused),
                self.sends().warnings(id)?,
                self.warnings_of(id, &namespace, &name),
            ]
            .concat(),
        };
        codec::encode(&look).map(Some).map_err(std::io::Error::other)
    }

    /// Warnings about how the actor and its type are used.
    fn warnings_of(&mut self, id: ActorId, namespace: &str, name: &str) -> Vec<ActorWarning> {
        let (now, second) = (Instant::now(), self.clock.seconds());
        let held = warnings::held(self.diagnostics.turns.newest(), id, self.context.clock.wall());
        let slow = warnings::slow(held);
        // An unreadable state causes no warning here: callers get the error when they wake the actor.
        let state = self.base(id).ok().flatten();
        let large = state.and_then(|(_, state)| warnings::large(state.len()));
        let found = [
            self.diagnostics.usage.hot(id, now),
            slow,
            large,
            self.diagnostics.usage.short_lived(namespace, name, second),
        ];
        let misreads = self
            .diagnostics
            .misreads
            .of_actor(id, |id, what| self.is_stored(id, what));
        let found = found.into_iter().flatten().chain(self.parked_runs(id, name));
        let busy = self
            .actors
            .get(&id)
            .and_then(|activation| activation.busy.as_ref());
        let queued = busy.map_or(0, |busy| busy.queue.iter().filter_map(Work::call).count());
        let running = self.diagnostics.running.warnings(id, queued, now);
        let shown = clinch_types::hosted::shown_name(name);
        let failed = self.context.troubles.of_actor(id, shown).into_iter();
        // A parked run and a schedule that waits have warnings of their own, for as long as that lasts.
        let failed = failed
            .filter(|failing| failing.kind != Kind::Parked.name() && failing.error != "actor.not_ready");
        let failed = failed.map(|failing| ActorWarning {
            code: "actor-failed".to_owned(),
            message: failing.text(),
        });
        running
            .into_iter()
            .chain(misreads)
            .chain(found)
            .chain(failed)
            .collect()
    }

    /// Whether the store still has what the code could not read.
    pub(super) fn is_stored(&self, id: ActorId, what: Misread) -> bool {
        let key = match what {
            Misread::State | Misread::Fields => keys::record(id),
            Misread::Schedule(schedule, due) => keys::schedule(due, id, schedule),
        };
        self.commit.get(&key).is_ok_and(|found| found.is_some())
    }

    /// Answers with a page of the stored actors.
    pub(super) fn answer_stored(&mut self, query: &[u8], call: PendingCall) -> std::io::Result<()> {
        let reader = PageReader {
            serving: self.serving(),
            registry: &self.context.registry,
            state_in_memory: &|id| self.actors.contains(&id).then(|| self.base(id).ok()?)?,
            version_in_memory: &|id| Some(self.actors.get(&id)?.version),
        };
        let result = reader.read(query)?.map(|page| CallReply {
            meta: self.call_meta(ActorId::default(), Version::default(), false),
            output: stored::to_cbor(&page),
        });
        self.answer_after(self.commit.horizon(), call, result);
        Ok(())
    }

    /// Lets a search read the store, once this node is known to be the owner. All answered writes are there, so it waits for no batch.
    fn confirm_search(&mut self, namespace: &str, call: PendingCall) {
        let empty = self.reply_of(ActorId::default(), &call, Vec::new());
        let result = crate::find::refusal(&self.serving(), namespace).map_or(Ok(empty), Err);
        if clinch_types::planted!("follow-unconfirmed") {
            return call.reply.send(result);
        }
        self.answer_after(0, call, result);
    }

    /// Warnings about runs of workflows that the code cannot continue.
    fn parked_runs(&self, id: ActorId, name: &str) -> impl Iterator<Item = ActorWarning> {
        let actor_type = self.actor_type(name);
        let parked =
            actor_type.map(|actor_type| clinch_actor::parked_workflows(&*self.host, &*actor_type, id));
        parked.into_iter().flatten().map(|message| ActorWarning {
            code: "workflow-parked".to_owned(),
            message,
        })
    }

    /// The latest turns of the actor that began within this time, at most `limit`, oldest first.
    fn latest_turns(&self, id: ActorId, (from, to): (WallMs, WallMs), limit: usize) -> TurnsReply {
        let mut reply = TurnsReply::default();
        let mut matching = self
            .diagnostics
            .turns
            .newest()
            .filter(|(_, turn)| turn.actor() == id && (from..=to).contains(&turn.began()));
        for (number, turn) in matching.by_ref().take(limit) {
            reply.turns.push(turn.trace_of(number, self.epoch));
        }
        reply.clamped = matching.next().is_some();
        reply.turns.reverse();
        reply
    }
}
