//! Folds all actors of a namespace, with the sends that had not arrived at the cut.
//!
//! Invariant: an answer counts even if a later write deletes it, because its send has still arrived.

use std::io;

use clinch_types::{ActorId, Key, Slot, Target, Version, WallMs, planted};

use super::{Fold, Folded, Scope, Table, decode, place_bytes};
use crate::images::sends::{self, SendRow};
use crate::images::{Identity, Name};
use crate::store::kinds::RecordKind;

impl Fold {
    /// Looks for all actors of a namespace.
    pub fn of_namespace(namespace: &str) -> Self {
        Self::new(
            Scope::Namespace(namespace.to_owned()),
            (0..Slot::COUNT).map(Slot).collect(),
        )
    }

    /// Keeps the records of fewer actors. It then knows nothing of sends.
    #[must_use]
    pub fn only(mut self, is_chosen: impl Fn(&Name) -> bool + Send + Sync + 'static) -> Self {
        self.choice = Some(Box::new(is_chosen));
        self
    }

    /// Notes which actors have sends, and which sends have arrived.
    pub(super) fn note_sends(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let (Scope::Namespace(_), None, Some(value)) = (&self.scope, &self.choice, value) else {
            return Ok(());
        };
        if let Some((session, below)) = sends::arrived_below(key, value) {
            let key = Table::Arrived.key(0, &[&session.0.to_be_bytes()]);
            if self.get(&key)? < Some(below) {
                self.put(&key, &below)?;
            }
            if sends::may_dismiss(value) {
                self.map
                    .set(&Table::Dismissed.key(0, &[&session.0.to_be_bytes()]), Some(&[]))?;
            }
        } else if sends::KINDS.iter().any(|kind| kind.has(key)) && self.slots.has(key, &[]) {
            self.map
                .set(&Table::Senders.key(self.source, &[&key[1..17]]), Some(&[]))?;
        }
        Ok(())
    }

    /// All shards have ended. Returns the highest version of an actor.
    pub fn end_namespace(&mut self) -> io::Result<Version> {
        for source in 1..=self.source {
            let mut after = Vec::new();
            while let Some(sender) = self.next_sender(source, &mut after)? {
                if sender.identity.is_destroyed() && self.sends_into_namespace(&sender)? {
                    self.put(&Table::Destroyed.key(0, &[&after]), &sender.identity)?;
                }
                if self.renumber(&sender)? > 0 && sender.identity.is_destroyed() {
                    self.found(&sender)?;
                }
            }
        }
        Ok(self.highest)
    }

    /// The next actor of a source that has had sends, unless it is known to be of another namespace.
    pub(super) fn next_sender(&self, source: u32, after: &mut Vec<u8>) -> io::Result<Option<Folded>> {
        while let Scope::Namespace(namespace) = &self.scope
            && let Some((key, _)) = self.map.next(&Table::Senders.key(source, &[]), &after[..])?
        {
            after.clone_from(&key);
            if self.map.get(&Table::Other.key(source, &[&key]))?.is_some() {
                continue;
            }
            let id = ActorId::from_bytes(key[..].try_into().map_err(io::Error::other)?)
                .map_err(io::Error::other)?;
            let name = Name {
                namespace: namespace.clone(),
                actor_type: String::new(),
                key: Key::default(),
            };
            let (known, created) = (
                self.get::<Identity>(&Table::Wanted.key(source, &[&key]))?,
                WallMs(0),
            );
            return Ok(Some(Folded {
                identity: known.unwrap_or(Identity { id, name, created }),
                version: Version(0),
                source,
            }));
        }
        Ok(None)
    }

    /// The next destroyed actor that still stores a send. That may have arrived, and then is in no image.
    pub fn next_destroyed(&self, after: Option<ActorId>) -> io::Result<Option<Identity>> {
        let after = after.as_ref().map_or(&[][..], |id| id.as_bytes());
        let next = self.map.next(&Table::Destroyed.key(0, &[]), after)?;
        next.map(|(_, actor)| decode(&actor)).transpose()
    }

    fn sends_into_namespace(&self, sender: &Folded) -> io::Result<bool> {
        for kind in sends::KINDS {
            let mut after = Vec::new();
            while let Some((number, value)) = self.map.next(&sender.key(kind.prefix()), &after)? {
                if let Some(send) = SendRow::read(&[kind.prefix(), &number].concat(), &value)
                    && self.is_of_namespace(&sender.identity, &send)?
                {
                    return Ok(true);
                }
                after = number;
            }
        }
        Ok(false)
    }

    /// Numbers the sends that the image keeps from 0, and deletes the others. Returns how many numbers it has used.
    fn renumber(&mut self, sender: &Folded) -> io::Result<u64> {
        let (mut after, mut kept) = (Vec::new(), 0_u64);
        loop {
            let next = |kind: RecordKind| self.map.next(&sender.key(kind.prefix()), &after);
            let next = [next(sends::KINDS[0])?, next(sends::KINDS[1])?];
            let Some((number, _)) = next.iter().flatten().min() else {
                return Ok(kept);
            };
            let mut is_kept = false;
            for (kind, found) in sends::KINDS.into_iter().zip(&next) {
                let Some((_, value)) = found.as_ref().filter(|(other, _)| other == number) else {
                    continue;
                };
                let row = [kind.prefix(), number].concat();
                self.map.set(&sender.key(&row), None)?;
                // The check of the image names a send that cannot be read.
                let value = match SendRow::read(&row, value) {
                    Some(send) if self.keeps(&sender.identity, &send)? => {
                        send.exported(sender.identity.id)?
                    }
                    Some(_) => continue,
                    None => value.clone(),
                };
                self.map.set(
                    &sender.key(&[kind.prefix(), &kept.to_be_bytes()].concat()),
                    Some(&value),
                )?;
                is_kept = true;
            }
            (after, kept) = (number.clone(), kept + u64::from(is_kept));
        }
    }

    pub(super) fn keeps(&self, sender: &Identity, send: &SendRow) -> io::Result<bool> {
        if let Some(session) = send
            .session(sender.id)
            .filter(|_| !planted!("export-repeats-sends"))
            && self.get(&Table::Arrived.key(0, &[&session.0.to_be_bytes()]))? > Some(send.number)
        {
            return Ok(false);
        }
        // The outbox deletes a dismissed send only a commit after its hook.
        if let Some(session) = send.session_of_notice(sender.id)
            && self
                .map
                .get(&Table::Dismissed.key(0, &[&session.0.to_be_bytes()]))?
                .is_some()
        {
            return Ok(false);
        }
        self.is_of_namespace(sender, send)
    }

    /// Only the target tells the namespace of a destroyed actor.
    pub(super) fn is_of_namespace(&self, sender: &Identity, send: &SendRow) -> io::Result<bool> {
        match send.target() {
            _ if !sender.is_destroyed() => Ok(true),
            Target::Key { namespace, .. } => Ok(*namespace == sender.name.namespace),
            Target::Id(id) => Ok(self.name_of(*id)?.is_some()),
        }
    }

    /// The actor after this one, or the first, in the order of [`Identity::place`].
    pub fn next_actor(&self, after: Option<&Folded>) -> io::Result<Option<Folded>> {
        let after = after
            .map(|actor| place_bytes(actor.identity.place()))
            .unwrap_or_default();
        let next = self.map.next(&Table::Found.key(0, &[]), &after)?;
        next.map(|(_, actor)| decode(&actor)).transpose()
    }
}
