//! Connects the SQL of actors with the shard: the pages of their turns, and the statements of operators.
//!
//! Not here: the records of pages (`durable::pages`), where these turns run (`runtime::sql_turns`).

use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::database::{PagesOut, SqlRequest};
use clinch_actor::{ActionKind, Error, Turn};
use clinch_types::{ActorError, ActorId};
use tokio::time::Instant;

use super::Shard;
use super::turns::TurnFor;
use crate::runtime::host::Done;
use crate::{PendingCall, Release, Running, Work};

impl Shard {
    /// Writes the pages of a turn into the batch being filled.
    pub(super) fn write_pages(&mut self, id: ActorId, pages: PagesOut) {
        if let Some(activation) = self.actors.get(&id) {
            activation.life.database().advance();
        }
        if let Err(error) = self.pages.write(&mut self.commit, id, pages) {
            self.commit.unreadable(&error);
        }
    }

    /// Stages pages of a running turn. After the commit, `done` gets those that the turn must offer again.
    pub(super) fn stage_pages(&mut self, turn: &Arc<Turn>, pages: Vec<(u32, Bytes)>, done: Done) {
        let id = turn.actor.id;
        let running = self
            .actors
            .get(&id)
            .and_then(|actor| actor.busy.as_ref()?.running.as_ref());
        let Some(&(number, ..)) = running.filter(|(_, _, running)| Arc::ptr_eq(running, turn)) else {
            return;
        };
        let last = pages.iter().map(|(number, _)| *number).max();
        if let Err(error) = crate::space::admit_pages(&*self.context.room, &self.commit, turn, last) {
            return drop(done.send(Err(error)));
        }
        if self.commit.full() {
            let value = Box::new(pages);
            return self
                .commit
                .after(self.commit.horizon(), Release::Update { done, value });
        }
        match self.pages.stage(&mut self.commit, (id, number), pages) {
            Ok(left) => {
                let value = Box::new(left);
                self.commit.end_with(id, Release::Update { done, value });
            }
            Err(error) => self.commit.unreadable(&error),
        }
    }

    /// Moves or deletes some pages that large turns have left.
    pub(super) fn tidy_pages(&mut self) {
        let running = |id| {
            let busy = self.actors.get(&id)?.busy.as_ref();
            Some(busy.and_then(|busy| Some(busy.running.as_ref()?.0)))
        };
        if let Err(error) = self.pages.step(&mut self.commit, running) {
            self.commit.unreadable(&error);
        }
    }

    /// The work for a request of an operator. `None` if it is refused.
    pub(super) fn work_of_sql(&mut self, id: ActorId, request: Vec<u8>, call: PendingCall) -> Option<Work> {
        let activation = self.actors.get(&id)?;
        let error = match clinch_actor::decode("the request", &request) {
            Ok(_) if activation.actor_type.schema().is_none() => {
                let message = format!("actors of type {} have no SQL database", activation.meta.name);
                ActorError::new("sql", "unavailable", message)
            }
            Ok(decoded) => {
                let (request, payload) = (Box::new(decoded), request.into());
                return Some(Work::Sql {
                    call,
                    request,
                    payload,
                });
            }
            Err(error) => error.to_actor_error(),
        };
        self.answer(call, Err(error.into()));
        None
    }

    /// Runs a request of an operator as a turn.
    pub(super) fn start_sql(
        &mut self,
        id: ActorId,
        call: PendingCall,
        request: Box<SqlRequest>,
        payload: Bytes,
    ) {
        let Some(actor_type) = self
            .actors
            .get(&id)
            .map(|activation| activation.actor_type.clone())
        else {
            return;
        };
        let (began, kind) = (Instant::now(), request.kind());
        let deadline = began + actor_type.options().action_timeout;
        let init = TurnFor {
            kind,
            ..TurnFor::call("SQL of an operator", &call, payload, began, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        let inside = turn.clone();
        let run = async move {
            let schema = actor_type
                .schema()
                .ok_or_else(|| Error::internal("the actor has no SQL"))?;
            request.run(&**schema, &inside)
        };
        if kind == ActionKind::Shared {
            return self.launch_shared(id, Box::pin(run), call, turn, deadline);
        }
        if let Some(state) = self.actors.take_state(id) {
            let future = Box::pin(async move { (state, run.await) });
            self.launch(id, future, Running::Action { call }, turn, deadline);
        }
    }
}
