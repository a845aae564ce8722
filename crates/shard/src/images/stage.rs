//! The steps of an import up to its decision: checks the plan, and stores the rows beside the present actor.
//!
//! Invariant: nothing here changes an actor, and each row is decoded before it is stored.

use std::io;

use clinch_actor::Error;
use clinch_types::{ActorError, ActorId, CallError, code, group, hosted};
use tokio::time::Instant;

use super::imports::{Imports, Mark, Phase, Task, has_room};
use super::{Identity, Name, Plan, Reply, Row, refused, rows};
use crate::Context;
use crate::sends::admin::actor_record;
use crate::space::Growth;
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;

pub(crate) type Answer = Result<Reply, CallError>;

/// The error of an import that does not replace the actor with its key.
pub(crate) fn key_taken(name: &Name, id: ActorId) -> CallError {
    Error::new(
        group::ACTOR,
        code::DUPLICATE_KEY,
        format!("the key of {name} is taken by actor {id}"),
    )
    .with("existing_actor_id", id.to_string())
    .with("key", name.key.to_string())
    .into_call_error("")
}

/// One step of an import, with the parts of the shard that it needs.
pub(crate) struct Stage<'a> {
    pub(crate) imports: &'a mut Imports,
    pub(crate) commit: &'a mut Commit,
    pub(crate) context: &'a Context,
    pub(crate) name: &'a Name,
    pub(crate) ticket: u128,
}

impl Stage<'_> {
    pub(crate) fn check(&self, plan: Plan) -> io::Result<Answer> {
        let (name, refuse) = (self.name, |why: String| Ok(Err(refused(why))));
        if !(self.context.has_layout_7)() {
            return refuse("importing an actor needs layout 7: run `clinch set layout 7`".into());
        }
        let actor_type = self.context.registry.get(&name.actor_type);
        let Some(actor_type) = actor_type.filter(|_| name.actor_type != hosted::POOLS) else {
            let message = format!(
                "node {} has no code for {name}: import it into the program that has its type",
                self.context.node
            );
            return Ok(Err(
                ActorError::new(group::ACTOR, code::NOT_REGISTERED, message).into()
            ));
        };
        if plan.code > actor_type.version() {
            let (found, known) = (plan.code, actor_type.version());
            return refuse(format!(
                "the state of {name} is of code version {found}, and the cluster runs version {known}: deploy the newer code first"
            ));
        }
        let present = self.commit.id_of(name.hash())?;
        if let Some(present) = present.filter(|_| !plan.replaces) {
            return Ok(Err(key_taken(name, present)));
        }
        let Some((id, _)) = plan.keeps.filter(|(id, _)| Some(*id) != present) else {
            return Ok(Ok(Reply::Ready));
        };
        let is_of_other = |mark: &Mark| mark.actor.id == id && mark.actor.name != *name;
        if id.slot() != name.slot()
            || actor_record(self.commit, id)?.is_some()
            || self.imports.marks.values().any(is_of_other)
        {
            return refuse(format!("the id {id} does not belong to {name}"));
        }
        // Callers may remember the other region, which would answer that the actor is destroyed.
        if self.commit.get(&keys::moved_to(id))?.is_some() {
            return refuse(format!(
                "{name} was destroyed after a move to another region: `clinch actors import --as KEY` gives it a new id"
            ));
        }
        if id.region() != self.context.region {
            let (born, home) = (id.region(), self.context.region);
            return refuse(format!(
                "the id of {name} is of region {born}, and its key belongs to region {home}: `clinch actors import --as KEY` gives it a new id"
            ));
        }
        Ok(Ok(Reply::Ready))
    }

    pub(crate) fn begin(&mut self, plan: Plan) -> io::Result<Answer> {
        if self.mark().is_ok() {
            return Ok(Ok(Reply::Ready));
        }
        if let Err(error) = self.check(plan)? {
            return Ok(Err(error));
        }
        let (hash, now) = (self.name.hash(), self.context.clock.wall());
        if let Some(earlier) = self.imports.marks.get(&hash).cloned() {
            if !self.imports.tasks.contains_key(&hash) {
                self.imports.store(self.commit, earlier, Phase::Dropping);
            }
            return Ok(Ok(Reply::Wait));
        }
        let new = || {
            (
                ActorId::new(self.context.region, self.name.slot(), self.context.rng.u128()),
                now,
            )
        };
        let (id, created) = plan.keeps.unwrap_or_else(new);
        let mark = Mark {
            ticket: self.ticket,
            actor: Identity {
                id,
                name: self.name.clone(),
                created,
            },
            plan,
            phase: Phase::Staging,
            at: now,
            rows: 0,
            last: Vec::new(),
            kv_bytes: 0,
            generation: None,
        };
        self.imports.store(self.commit, mark, Phase::Staging);
        Ok(Ok(Reply::Ready))
    }

    fn mark(&self) -> Result<Mark, CallError> {
        let mark = self.imports.marks.get(&self.name.hash());
        let mark = mark.filter(|mark| mark.ticket == self.ticket && mark.phase != Phase::Dropping);
        mark.cloned().ok_or_else(|| {
            refused(format!(
                "the import of {} is not known any more: another one has begun, the actor has moved, or it has expired", self.name
            ))
        })
    }

    pub(crate) fn add(&mut self, before: u64, new: Vec<Row>) -> Answer {
        let mut mark = self.mark()?;
        if before.saturating_add(new.len() as u64) <= mark.rows {
            return Ok(Reply::Ready);
        }
        if before != mark.rows
            || mark.phase != Phase::Staging
            || self.imports.tasks.contains_key(&self.name.hash())
        {
            return Err(refused(format!(
                "the import has {} records, and takes none after {before}",
                mark.rows
            )));
        }
        if !has_room(self.commit) {
            return Ok(Reply::Wait);
        }
        let (mut staged, mut bytes) = (Vec::new(), 0);
        for (key, value) in new {
            let kind = rows::check(self.name, &mark.last, &key, &value).map_err(refused)?;
            mark.rows += 1;
            mark.last.clone_from(&key);
            match kind {
                RecordKind::Send => continue,
                RecordKind::KeyedAnswer if mark.plan.keeps.is_none() => continue,
                RecordKind::Kv => mark.kv_bytes += (key.len() - 1 + value.len()) as u64,
                _ => {}
            }
            bytes += (key.len() + value.len()) as i64;
            staged.push((mark.staged(&key), value));
        }
        let (room, namespace) = (&self.context.room, &self.name.namespace);
        if room.is_limited(namespace) {
            let growth = Growth {
                bytes,
                adds: true,
                may_be_bookkeeping: false,
            };
            room.admit(namespace, growth)
                .map_err(|error| error.into_call_error(""))?;
        }
        for (key, value) in staged {
            self.commit.put(key, value.into());
        }
        mark.at = self.context.clock.wall();
        self.imports.store(self.commit, mark, Phase::Staging);
        Ok(Reply::Ready)
    }

    /// Begins to stop the present actor, or says how far the import is.
    pub(crate) fn finish(&mut self, rows: u64) -> io::Result<Answer> {
        let (hash, mark) = match self.mark() {
            Ok(mark) if mark.phase == Phase::Done => return Ok(Ok(Reply::Done(mark.actor.id))),
            Ok(mark) => (self.name.hash(), mark),
            Err(error) => return Ok(Err(error)),
        };
        if let Some(error) = self.imports.failures.get(&hash) {
            return Ok(Err(error.clone()));
        }
        Ok(match self.imports.tasks.get(&hash) {
            Some(Task::Stop {
                present: Some(_),
                is_held: false,
                ..
            }) if self.name.is_hosted() => Ok(Reply::Runs),
            Some(_) => Ok(Reply::Wait),
            None if rows != mark.rows
                || self
                    .commit
                    .get(&mark.staged(RecordKind::State.prefix()))?
                    .is_none() =>
            {
                Err(refused(format!(
                    "the import of {} lacks its state or other records",
                    self.name
                )))
            }
            None => {
                let task = Task::Stop {
                    since: Instant::now(),
                    present: None,
                    is_held: false,
                };
                self.imports.tasks.insert(hash, task);
                Ok(Reply::Wait)
            }
        })
    }

    pub(crate) fn cancel(&mut self) {
        if let Ok(mark) = self.mark()
            && mark.phase == Phase::Staging
            && !self.imports.tasks.contains_key(&self.name.hash())
        {
            self.imports.store(self.commit, mark, Phase::Dropping);
        }
    }
}
