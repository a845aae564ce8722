//! The sends of a namespace that had not arrived at a cut.
//!
//! Invariant: the effect of a send to a Rust actor is in its target, or the send is listed. Never both.

use std::io;

use clinch_types::keyed::{Progress, request_id_by_key};
use clinch_types::sends::{SendId, SendStatus};
use clinch_types::{ActorId, CallOp, Target, planted};

use super::{Fold, Table, keyed_part};
use crate::images::sends::{self, SendRow};
use crate::images::{Identity, Name};
use crate::store::keyed::{Content, KeyedRecord};
use crate::store::kinds::RecordKind;

/// A send that had not arrived. It names actors as `namespace/type/key`, or by the id if they are destroyed.
#[derive(Debug, serde::Serialize)]
#[expect(missing_docs, reason = "the reference of backups describes the members")]
pub struct OpenSend {
    pub id: SendId,
    pub status: &'static str,
    pub source: String,
    pub target: String,
    pub action: String,
    pub args: ciborium::Value,
}

type Fits<'a> = &'a dyn Fn(&Name) -> bool;

impl Fold {
    /// Passes on those whose sender or target fits. Call it in place of [`Fold::end_namespace`], which changes their numbers.
    pub(crate) fn open_sends<E: From<io::Error>>(
        &self,
        fits: Fits<'_>,
        mut each: impl FnMut(OpenSend) -> Result<(), E>,
    ) -> Result<(), E> {
        for source in 1..=self.sources {
            let mut id = Vec::new();
            while let Some(found) = self.next_sender(source, &mut id)? {
                let sender = &found.identity;
                // Another one is what a lost region or a move has left.
                let is_own = self.actor(&sender.name)?.is_some_and(|own| own.source == source);
                for kind in sends::KINDS
                    .into_iter()
                    .filter(|_| is_own || sender.is_destroyed())
                {
                    let mut after = Vec::new();
                    while let Some((number, value)) = self.map.next(&found.key(kind.prefix()), &after)? {
                        let damaged =
                            || io::Error::other(format!("a send of actor {} is damaged", sender.id));
                        let send = SendRow::read(&[kind.prefix(), &number].concat(), &value);
                        if let Some(open) = self.if_open(sender, &send.ok_or_else(damaged)?, fits)? {
                            each(open)?;
                        }
                        after = number;
                    }
                }
            }
        }
        Ok(())
    }

    /// The name of an actor, in whichever region it is.
    pub(super) fn name_of(&self, id: ActorId) -> io::Result<Option<Name>> {
        let in_source = |source: u32| self.get::<Identity>(&Table::Wanted.key(source, &[id.as_bytes()]));
        let found = (1..=self.sources).find_map(|source| in_source(source).transpose());
        Ok(found.transpose()?.map(|actor| actor.name))
    }

    /// How far the call with an idempotency key is. Its answer is under that key, not under the number of the send.
    fn progress(&self, target: &Name, text: &str) -> io::Result<Option<Progress>> {
        let request = request_id_by_key(&target.namespace, &target.actor_type, &target.key, text);
        let (letter, session) = (RecordKind::KeyedAnswer.prefix(), request.session.0.to_be_bytes());
        let key = [&keyed_part(target)[..], letter, &session[..]].concat();
        let found = (1..=self.sources)
            .find_map(|source| self.map.get(&Table::Keyed.key(source, &[&key])).transpose());
        let record = found.transpose()?.map(|value| KeyedRecord::read(&value));
        Ok(record.transpose()?.and_then(|record| match record.content {
            Content::Call { progress, .. } => Some(progress),
            Content::Destroyed { .. } => None,
        }))
    }

    fn if_open(&self, sender: &Identity, send: &SendRow, fits: Fits<'_>) -> io::Result<Option<OpenSend>> {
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
            // A TypeScript actor commits its effects before the answer is recorded.
            Some(Progress::Begun(_)) => "running",
            Some(Progress::Ended(Err(_))) | None => SendStatus::Waiting.name(),
        };
        let (action, args) = clinch_actor::action_of_send(op);
        let source = match sender.is_destroyed() {
            true => self.name_of(sender.id)?,
            false => Some(sender.name.clone()),
        };
        // It has moved to another region, and has taken its failed sends along.
        let has_moved = sender.is_destroyed() && source.is_some() && status == SendStatus::Failed.name();
        // The type of a destroyed sender is not known, so it fits.
        if has_moved || !(source.as_ref().is_none_or(fits) || target.as_ref().is_ok_and(fits)) {
            return Ok(None);
        }
        Ok(Some(OpenSend {
            id: SendId {
                source: sender.id,
                number: send.number,
            },
            status,
            source: source.map_or_else(|| sender.id.to_string(), |name| name.to_string()),
            target: target.map_or_else(|id| id.to_string(), |name| name.to_string()),
            action,
            args: crate::find::past::shown_arguments(&args),
        }))
    }
}
