//! The inspector: shows an actor in detail, and lets an operator change it.
//!
//! Invariant: a change by an operator is a turn like any other: exclusive, committed before it is answered, and rolled back as
//! a whole.
//! Not here: who has permission (gateway).

use bytes::Bytes;
use ciborium::Value;
use clinch_actor::{Error, MessageId, Settle, Timing, encode, encode_around};
use clinch_types::{ActorError, ActorId, ConnKind, codec, group, limits};
use tokio::time::Instant;

use super::Shard;
use super::turns::TurnFor;
use crate::diagnostics::display::{map, value};
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::store::records::{self, MessageRecord, Prefix};
use crate::{PendingCall, Running};

/// Most queue messages that are shown.
const MESSAGES_MAX: usize = 100;
/// Most schedules that are shown.
const SCHEDULES_MAX: usize = 100;
/// Longest arguments of a schedule that are shown.
const ARGS_MAX: usize = 1024;
/// Most connections that are shown.
const CONNS_MAX: usize = 1000;

impl Shard {
    /// Shows the actor as the last executed turn has left it. The answer waits for the commit.
    pub(super) fn inspect(&mut self, id: ActorId, call: PendingCall) {
        let state = match self
            .actors
            .get(&id)
            .filter(|activation| activation.state.is_none())
        {
            // A running turn has the state. An actor that is being created has none yet.
            Some(activation) => self.base(id).map_err(Error::internal).map(|base| {
                let Some((code, state)) = base else {
                    return Bytes::new();
                };
                super::repair::migrated(&*activation.actor_type, code, &state).map_or(state, Into::into)
            }),
            None => self.encode_state(id),
        };
        let shown = state.and_then(|state| self.shown(id, (&state, self.has_state(id)), None));
        self.answer_inspection(id, call, shown);
    }

    /// The output of an inspection. `not_woken` is why the actor is shown as it is stored.
    pub(super) fn shown(
        &self,
        id: ActorId,
        (state, has_state): (&[u8], bool),
        not_woken: Option<String>,
    ) -> Result<Vec<u8>, Error> {
        let max = limits::REPLY_MAX + limits::STATE_MAX;
        let has_sql = self
            .actors
            .get(&id)
            .is_some_and(|actor| actor.actor_type.schema().is_some());
        let parts = [
            ("state", value(state)),
            ("isStateEnabled", has_state.into()),
            ("isDatabaseEnabled", has_sql.into()),
            ("connections", self.shown_conns(id)),
            ("queue", self.shown_queue(id)?),
            ("schedules", self.shown_schedules(id)?),
        ];
        let not_woken = not_woken.map(|why| ("notWoken", why.into()));
        let output = encode_around(&map(parts.into_iter().chain(not_woken)))?;
        if output.len() > max {
            let message = format!(
                "the actor takes {} bytes to show, at most {max} are allowed",
                output.len()
            );
            return Err(Error::new(group::MESSAGE, "outgoing_too_long", message));
        }
        Ok(output)
    }

    pub(super) fn answer_inspection(
        &mut self,
        id: ActorId,
        call: PendingCall,
        shown: Result<Vec<u8>, Error>,
    ) {
        let result = match shown {
            Ok(output) => Ok(self.reply_of(id, &call, output)),
            Err(error) => Err(self.explain(id, call.request, &error)),
        };
        // Queues may change without a turn of the actor, so the answer waits for everything that is executed so far.
        self.answer_after(self.commit.horizon(), call, result);
    }

    fn has_state(&self, id: ActorId) -> bool {
        self.actors
            .get(&id)
            .is_some_and(|activation| activation.actor_type.has_state())
    }

    /// Replaces the state of the actor by one that an operator wrote.
    pub(super) fn start_replace(&mut self, id: ActorId, call: PendingCall, state: Bytes) {
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        let began = Instant::now();
        let deadline = began + actor_type.options().action_timeout;
        let init = TurnFor::call("replace the state", &call, Bytes::new(), began, deadline);
        let Some(turn) = self.turn(id, init) else { return };
        let Some(old) = self.actors.take_state(id) else {
            return;
        };
        let future = actor_type.replace(old, turn.clone(), state);
        self.launch(id, future, Running::Action { call }, turn, deadline);
    }

    /// Removes all messages without a lease from the actor's queues, in one commit. Senders that wait get an error.
    pub(super) fn clear_queues(&mut self, id: ActorId, call: PendingCall) {
        let idle = self.idle_messages(id);
        let (output, messages) = match idle.and_then(|idle| Ok((encode(&idle.len())?, idle))) {
            Ok(found) => found,
            Err(error) => {
                let error = self.explain(id, call.request, &error);
                return self.answer(call, Err(error));
            }
        };
        for (queue, number) in messages {
            let message = format!("message {number} of queue {queue:?} was taken out of it by an operator");
            let removed = ActorError::new(group::QUEUE, "removed", message);
            self.settle_message(id, &queue, number, Settle::Reject(removed));
        }
        self.commit.end(id);
        let reply = self.reply_of(id, &call, output);
        self.commit_answer(id, call, reply);
    }

    /// The actor's messages, except those that are leased.
    fn idle_messages(&self, id: ActorId) -> Result<Vec<(String, MessageId)>, Error> {
        let Some(activation) = self.actors.get(&id) else {
            return Ok(Vec::new());
        };
        let leases = activation.life.leases();
        let rows = self.message_rows(id)?;
        let messages = rows.iter().filter_map(|(key, _)| records::parse_message(key));
        let idle = messages.filter(|(queue, number)| leases.is_free(queue, *number));
        Ok(idle.map(|(queue, number)| (queue.to_owned(), number)).collect())
    }

    fn shown_conns(&self, id: ActorId) -> Value {
        let subscribers = self.connections.of(id).take(CONNS_MAX);
        let shown = subscribers.map(|subscriber| {
            let seat = &subscriber.seat;
            let kind = match seat.kind {
                ConnKind::Events => "events",
                ConnKind::Raw => "raw",
                ConnKind::Once => "once",
            };
            let details = map([
                ("type", kind.into()),
                ("params", seat.params.as_deref().map_or(Value::Null, value)),
                ("stateEnabled", true.into()),
                ("state", value(&seat.state)),
                (
                    "subscriptions",
                    Value::Array(subscriber.listens_to().map(Value::from).collect()),
                ),
                ("isHibernatable", true.into()),
            ]);
            map([
                ("type", kind.into()),
                ("id", seat.id.to_string().into()),
                ("details", details),
            ])
        });
        Value::Array(shown.collect())
    }

    /// The schedules that are due first. One that cannot be read is left out.
    fn shown_schedules(&self, id: ActorId) -> Result<Value, Error> {
        let range = Prefix::of(keys::schedules_of_actor(id));
        let rows = self
            .commit
            .scan(range.start(), range.end(), limits::SCHEDULES_MAX);
        let rows = rows.map_err(Error::internal)?;
        let mut due = Vec::from_iter(
            rows.iter()
                .filter_map(|(key, due)| keys::schedule_in_list(key, due)),
        );
        due.sort();
        let mut next = Vec::new();
        for key in due.iter().take(SCHEDULES_MAX) {
            let stored = self.commit.get(key).map_err(Error::internal)?;
            let Some(Ok(entry)) = stored
                .zip(keys::parse_schedule(key))
                .map(|(bytes, (due, _, schedule))| records::read_schedule(due, schedule, &bytes))
            else {
                continue;
            };
            let timing = match entry.timing {
                Timing::Once => Value::Null,
                Timing::Every { ms } => map([("everyMs", ms.into())]),
                Timing::Cron { expression, zone } => {
                    map([("cron", expression.into()), ("zone", zone.into())])
                }
            };
            let args = Some(&entry.args).filter(|args| args.len() <= ARGS_MAX);
            next.push(map([
                ("id", entry.id.to_string().into()),
                ("name", entry.name.map_or(Value::Null, Value::from)),
                ("action", entry.action.into()),
                ("args", args.map_or(Value::Null, |args| value(args))),
                ("dueMs", entry.due.0.into()),
                ("repeats", timing),
                ("runs", entry.runs.into()),
            ]));
        }
        Ok(map([
            ("size", (due.len() as u64).into()),
            ("next", Value::Array(next)),
        ]))
    }

    fn message_rows(&self, id: ActorId) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let range = Prefix::of_actor(RecordKind::QueueMessage, id);
        self.commit
            .scan(range.start(), range.end(), limits::QUEUE_MESSAGES_MAX)
            .map_err(Error::internal)
    }

    fn shown_queue(&self, id: ActorId) -> Result<Value, Error> {
        let rows = self.message_rows(id)?;
        let mut messages = Vec::new();
        for (key, bytes) in rows.iter().take(MESSAGES_MAX) {
            let record: MessageRecord = codec::decode(bytes).map_err(Error::internal)?;
            if let Some((name, number)) = records::parse_message(key) {
                messages.push(map([
                    ("id", number.0.to_string().into()),
                    ("name", name.into()),
                    ("createdAtMs", record.pushed.0.into()),
                ]));
            }
        }
        Ok(map([
            ("size", (rows.len() as u64).into()),
            ("maxSize", (limits::QUEUE_MESSAGES_MAX as u64).into()),
            ("truncated", (rows.len() > MESSAGES_MAX).into()),
            ("messages", Value::Array(messages)),
        ]))
    }
}
