//! The sends of a namespace that had not arrived at a cut.
//!
//! Invariant: the effect of a send to a Rust actor is in its target, or the send is listed. Never both.

use std::io;

use clinch_types::keyed::{Progress, request_id_by_key};
use clinch_types::sends::{SendId, SendStatus};
use clinch_types::{ActorId, CallOp, Key, Target, WallMs, planted};

use super::{Fold, Scope, Table, keyed_part};
use crate::images::sends::{self, SendRow};
use crate::images::{Identity, Name};
use crate::store::keyed::{Content, KeyedRecord};
use crate::store::kinds::RecordKind;

/// A TypeScript actor commits its effects before the answer is recorded.
const RUNNING: &str = "running";

/// A send that had not arrived.
pub(crate) struct OpenSend {
    pub(crate) id: SendId,
    pub(crate) status: &'static str,
    /// `None` if it is destroyed.
    pub(crate) source: Option<Name>,
    /// Its id, if no actor has that.
    pub(crate) target: Result<Name, ActorId>,
    pub(crate) action: String,
    pub(crate) args: Vec<u8>,
}

impl Fold {
    /// Passes on each of them. Call it in place of [`Fold::end_namespace`], which changes their numbers.
    pub(crate) fn open_sends<E: From<io::Error>>(
        &self,
        mut each: impl FnMut(OpenSend) -> Result<(), E>,
    ) -> Result<(), E> {
        for source in 1..=self.sources {
            let mut id = Vec::new();
            while let Some((next, _)) = self.map.next(&Table::Senders.key(source, &[]), &id)? {
                id = next;
                let Some(sender) = self.sender(source, &id)? else {
                    continue;
                };
                for kind in sends::KINDS {
                    let (rows, mut after) = (Table::Rows.key(source, &[&id, kind.prefix()]), Vec::new());
                    while let Some((number, value)) = self.map.next(&rows, &after)? {
                        let send =
                            SendRow::read(&[kind.prefix(), &number].concat(), &value).ok_or_else(|| {
                                io::Error::other(format!("a send of actor {} cannot be read", sender.id))
                            })?;
                        if let Some(open) = self.if_open(&sender, &send)? {
                            each(open)?;
                        }
                        after = number;
                    }
                }
            }
        }
        Ok(())
    }

    /// `None` for an actor of another namespace, and for what a lost region or a move has left of one.
    fn sender(&self, source: u32, id: &[u8]) -> io::Result<Option<Identity>> {
        let (Scope::Namespace(namespace), None) =
            (&self.scope, self.map.get(&Table::Other.key(source, &[id]))?)
        else {
            return Ok(None);
        };
        if let Some(sender) = self.get::<Identity>(&Table::Wanted.key(source, &[id]))? {
            let counts = self
                .actor(&sender.name)?
                .is_some_and(|found| found.source == source);
            return Ok(counts.then_some(sender));
        }
        let id = ActorId::from_bytes(id.try_into().map_err(io::Error::other)?).map_err(io::Error::other)?;
        let name = Name {
            namespace: namespace.clone(),
            actor_type: String::new(),
            key: Key::default(),
        };
        let created = WallMs(0);
        Ok(Some(Identity { id, name, created }))
    }

    /// The name of an actor, in whichever region it is.
    fn name_of(&self, id: ActorId) -> io::Result<Option<Name>> {
        let in_source = |source: u32| self.get::<Identity>(&Table::Wanted.key(source, &[id.as_bytes()]));
        let found = (1..=self.sources).find_map(|source| in_source(source).transpose());
        Ok(found.transpose()?.map(|actor| actor.name))
    }

    /// How far the call with an idempotency key is. Its answer is under that key, not under the number of the send.
    fn progress(&self, target: &Name, text: &str) -> io::Result<Option<Progress>> {
        let request = request_id_by_key(&target.namespace, &target.actor_type, &target.key, text);
        let letter = RecordKind::KeyedAnswer.prefix();
        let key = [
            &keyed_part(target)[..],
            letter,
            &request.session.0.to_be_bytes()[..],
        ]
        .concat();
        let found = (1..=self.sources)
            .find_map(|source| self.map.get(&Table::Keyed.key(source, &[&key])).transpose());
        let record = found
            .transpose()?
            .map(|value| KeyedRecord::read(&value))
            .transpose()?;
        Ok(record.and_then(|record| match record.content {
            Content::Call { progress, .. } => Some(progress),
            Content::Destroyed { .. } => None,
        }))
    }

    fn if_open(&self, sender: &Identity, send: &SendRow) -> io::Result<Option<OpenSend>> {
        let is_open = match planted!("arrived-send-counts") {
            true => self.is_of_namespace(sender, send)?,
            false => self.keeps(sender, send)?,
        };
        if !is_open || !send.send().is_sent_by_actor() {
            return Ok(None);
        }
        let target = match send.target() {
            Target::Id(id) => self.name_of(*id)?.ok_or(*id),
            Target::Key {
                namespace, name, key, ..
            } => Ok(Name {
                namespace: namespace.clone(),
                actor_type: name.clone(),
                key: key.clone(),
            }),
        };
        let op = &send.send().record.op;
        let progress = match (op, &target) {
            (CallOp::Keyed(call), Ok(target)) => self.progress(target, &call.key.text)?,
            _ => None,
        };
        let status = match progress {
            _ if send.session(sender.id).is_none() => SendStatus::Failed.name(),
            Some(Progress::Ended(Ok(_)) | Progress::Begun(0)) => return Ok(None),
            Some(Progress::Begun(_)) => RUNNING,
            Some(Progress::Ended(Err(_))) | None => SendStatus::Waiting.name(),
        };
        let (action, args) = clinch_actor::action_of_send(op);
        let source = match sender.is_destroyed() {
            true => self.name_of(sender.id)?,
            false => Some(sender.name.clone()),
        };
        // It has moved to another region, and has taken its failed sends along.
        if sender.is_destroyed() && source.is_some() && status == SendStatus::Failed.name() {
            return Ok(None);
        }
        Ok(Some(OpenSend {
            id: SendId {
                source: sender.id,
                number: send.number,
            },
            status,
            source,
            target,
            action,
            args,
        }))
    }
}
