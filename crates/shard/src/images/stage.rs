//! The steps of an import up to its decision: checks the plan, and stores the rows beside the present actor.
//!
//! Invariant: nothing here changes an actor, and each row is decoded before it is stored.

use std::io;

use clinch_actor::Error;
use clinch_actor::database::PAGE;
use clinch_types::{ActorError, ActorId, CallError, Grant, code, codec, group, hosted};
use tokio::time::Instant;

use super::imports::{Imports, Mark, Phase, Task, has_room};
use super::stop::{HOLD_MAX, Hold, Stop};
use super::{Identity, Name, Plan, Present, Reply, Row, refused, rows};
use crate::Context;
use crate::durable::pages;
use crate::regions::homes::read_grant;
use crate::sends::admin::actor_record;
use crate::space::Growth;
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::{OnImage, RecordKind};

pub(crate) type Answer = Result<Reply, CallError>;

/// The error of an import that does not replace the actor with its key.
pub(crate) fn key_taken(name: &Name, id: ActorId) -> CallError {
    Error::new(
        group::ACTOR,
        code::DUPLICATE_KEY,
        format!("the key of {name} is taken by actor {id}"),
    )
    .with("existing_actor_id", id.to_string())
    .with("key", name.key.escaped())
    .into_call_error("")
}

/// Checks that this program can run an actor whose state is of this code version.
pub(super) fn check_type(context: &Context, name: &Name, found: u32) -> Result<(), CallError> {
    let actor_type = context
        .registry
        .get(&name.actor_type)
        .filter(|_| !hosted::is_built_in(&name.actor_type));
    match actor_type.map(|actor_type| actor_type.version()) {
        None => {
            let message = format!(
                "node {} has no code for {name}: import it into the program that has its type",
                context.node
            );
            Err(ActorError::new(group::ACTOR, code::NOT_REGISTERED, message).into())
        }
        Some(known) if found > known => Err(refused(format!(
            "the state of {name} is of code version {found}, and the cluster runs version {known}: deploy the newer code first"
        ))),
        Some(_) => Ok(()),
    }
}

/// Checks that the disks and the limit of the namespace allow these records.
pub(super) fn check_room(context: &Context, namespace: &str, rows: &[Row]) -> Result<(), CallError> {
    if !context.room.is_limited(namespace) {
        return Ok(());
    }
    let bytes = rows
        .iter()
        .map(|(key, value)| (key.len() + value.len()) as i64)
        .sum();
    let growth = Growth {
        bytes,
        adds: true,
        may_be_bookkeeping: false,
    };
    context
        .room
        .admit(namespace, growth)
        .map_err(|error| error.into_call_error(""))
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
        if let Err(error) = check_type(self.context, name, plan.code) {
            return Ok(Err(error));
        }
        let present = self.commit.id_of(name.hash())?;
        if let Some(present) = present.filter(|_| plan.present == Present::Refuse) {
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
        // The grant of a promotion is outdated, because the namespace is here again.
        let moved = keys::moved_to(id);
        if self.commit.get(&moved)?.is_some()
            && read_grant(self.commit, self.context, &moved)?
                .is_none_or(|grant| grant.generation != Grant::PINNED)
        {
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

    pub(crate) fn begin(&mut self, mut plan: Plan) -> io::Result<Answer> {
        if self.mark().is_ok() {
            return Ok(Ok(Reply::Ready));
        }
        if plan.present == Present::Edit {
            let Some(id) = self.commit.id_of(self.name.hash())? else {
                return Ok(Ok(Reply::Missing));
            };
            plan.keeps = actor_record(self.commit, id)?.map(|record| (id, record.created));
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
        if before != mark.rows || !self.is_open(&mark) {
            return Err(refused(format!(
                "the import has {} records, and takes none after {before}",
                mark.rows
            )));
        }
        if !has_room(self.commit) {
            return Ok(Reply::Wait);
        }
        let (mut staged, mut pages) = (Vec::new(), 0);
        for (key, value) in new {
            let kind = rows::check(self.name, &mark.last, &key, &value).map_err(refused)?;
            mark.rows += 1;
            mark.last.clone_from(&key);
            match kind {
                _ if kind.on_image() == OnImage::List => continue,
                RecordKind::PageHead => {
                    pages = codec::decode::<pages::Head>(&value)
                        .unwrap_or_default()
                        .shown()
                        .count
                }
                RecordKind::KeyedAnswer if mark.plan.keeps.is_none() => continue,
                RecordKind::Kv => mark.kv_bytes += (key.len() - 1 + value.len()) as u64,
                _ => {}
            }

            staged.push((mark.staged(&key), value));
        }
        if mark.plan.present == Present::Edit {
            self.check_database(pages, mark.kv_bytes)?;
        }
        check_room(self.context, &self.name.namespace, &staged)?;
        for (key, value) in staged {
            self.commit.put(key, value.into());
        }
        mark.at = self.context.clock.wall();
        self.imports.store(self.commit, mark, Phase::Staging);
        Ok(Reply::Ready)
    }

    fn check_database(&self, pages: u32, kv_bytes: u64) -> Result<(), CallError> {
        let Some(actor_type) = self.context.registry.get(&self.name.actor_type) else {
            return Ok(());
        };
        let (bytes, max, remedy) = match self.name.is_hosted() {
            true => (
                kv_bytes as usize,
                actor_type.options().kv_max,
                "spread the rows over several actors",
            ),
            false => (
                pages as usize * PAGE,
                actor_type.options().sql_max,
                "raise `sql_max`",
            ),
        };
        if bytes <= max {
            return Ok(());
        }
        Err(refused(format!(
            "the database of {} would have {bytes} bytes or more, at most {max} are allowed: {remedy}",
            self.name
        )))
    }

    fn stop(&mut self) -> Option<&mut Stop> {
        match self.imports.tasks.get_mut(&self.name.hash()) {
            Some(Task::Stop(stop)) => Some(stop),
            _ => None,
        }
    }

    /// Whether the command has not asked for the decision yet.
    fn is_open(&mut self, mark: &Mark) -> bool {
        mark.phase == Phase::Staging && self.stop().is_none_or(|stop| stop.waits())
    }

    /// Says how far an import with a task is. `new` becomes its task if it has none.
    fn progress(&mut self, new: Stop) -> Answer {
        if let Some(error) = self.imports.failures.get(&self.name.hash()) {
            return Err(error.clone());
        }
        let task = self.imports.tasks.entry(self.name.hash());
        let Task::Stop(stop) = task.or_insert(Task::Stop(new)) else {
            return Ok(Reply::Wait);
        };
        if let Some(hold) = stop.hold.filter(|_| stop.has_stopped && stop.waits()) {
            return Ok(Reply::Held(hold.number));
        }
        Ok(match self.name.is_hosted() && stop.tells_runner() {
            true => Reply::Runs,
            false => Reply::Wait,
        })
    }

    pub(crate) fn hold(&mut self) -> Answer {
        let (mark, until) = (self.mark()?, Some(Instant::now() + HOLD_MAX));
        if !self.is_open(&mark) {
            return Ok(Reply::Missing);
        }
        if let Some(Stop { hold: Some(hold), .. }) = self.stop() {
            hold.until = until;
        }
        let number = self.context.rng.u128();
        self.progress(Stop::new(Some(Hold { number, until })))
    }

    /// Asks for the decision, or says how far the import is. `held` is the number of the hold that must still last.
    pub(crate) fn finish(&mut self, rows: u64, held: Option<u128>) -> io::Result<Answer> {
        let mark = match self.mark() {
            Ok(mark) if mark.phase == Phase::Done => return Ok(Ok(Reply::Done(mark.actor.id))),
            Ok(mark) => mark,
            Err(error) => return Ok(Err(error)),
        };
        if self.is_open(&mark) {
            if rows != mark.rows
                || self
                    .commit
                    .get(&mark.staged(RecordKind::State.prefix()))?
                    .is_none()
            {
                return Ok(Err(refused(format!(
                    "the import of {} lacks its state or other records",
                    self.name
                ))));
            }
            match self.stop() {
                Some(Stop {
                    since,
                    hold: Some(hold),
                    ..
                }) if held == Some(hold.number) => {
                    (*since, hold.until) = (Instant::now(), None);
                }
                None if held.is_none() => {}
                _ => return Ok(Ok(Reply::Missing)),
            }
        }
        Ok(self.progress(Stop::new(None)))
    }

    pub(crate) fn arrive_paused(&mut self) -> Answer {
        let mark = self.mark()?;
        if self.is_open(&mark) {
            self.commit.put(
                mark.staged(RecordKind::PauseMark.prefix()),
                vec![codec::FORMAT].into(),
            );
            self.commit.end(ActorId::default());
        }
        Ok(Reply::Ready)
    }

    /// The actor that the hold with this number has stopped.
    pub(crate) fn held(&mut self, number: u128) -> Option<ActorId> {
        self.stop()
            .filter(|stop| stop.has_stopped && stop.hold.is_some_and(|hold| hold.number == number))?
            .present
    }

    /// Returns the actor that was held.
    pub(crate) fn cancel(&mut self) -> Option<ActorId> {
        let mark = self.mark().ok().filter(|mark| self.is_open(mark))?;
        let held = self.stop().and_then(|stop| stop.present);
        self.imports.store(self.commit, mark, Phase::Dropping);
        held
    }
}
