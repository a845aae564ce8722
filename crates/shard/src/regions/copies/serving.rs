//! Decides whether this region serves a namespace or an actor, where copies may have been promoted.
//!
//! Invariant: of two regions, only the home of a namespace serves it. A region that was lost learns of the new home before it serves
//! anything that had a copy.
//! Not here: the promotion (`promote`), the home of a key in a namespace that spans regions (`regions::homes`).

use std::io;
use std::sync::Arc;

use clinch_types::{
    ActorId, CallError, Grant, Homes, RegionHint, RegionId, SwitchStage, Target, codec, wire,
};

use super::inheritance::is_from_copy;
use super::removed::is_removal;
use super::state::CopiesState;
use crate::Context;
use crate::regions::switches::stage_of;
use crate::sends::stored::StoredSend;
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord, KeyHash, copied};

/// Whether a region serves what it has of a namespace.
pub(super) fn serves(homes: &Homes, me: RegionId, namespace: &str) -> bool {
    let is_home = homes.pinned.get(namespace).is_none_or(|home| *home == me);
    is_home && !(homes.copies.may_be_old && homes.copies.to.contains_key(namespace))
}

fn taking_over(homes: &Homes, me: RegionId, namespace: &str) -> String {
    format!(
        "region {} is taking over namespace {namespace:?}: try again when `clinch status` no longer shows that",
        homes.name_of(me)
    )
}

/// The parts of a shard that say what it serves.
pub(crate) struct Serving<'a> {
    pub(crate) state: &'a CopiesState,
    pub(crate) commit: &'a Commit,
    pub(crate) context: &'a Context,
}

impl Serving<'_> {
    /// The error for a call, if its namespace is removed, being imported, or closed for a switch.
    pub(crate) fn closure_of(&self, namespace: &str) -> Option<CallError> {
        let importing = || CallError::Unavailable {
            shard: self.context.id,
            reason: format!("namespace {namespace:?} is being imported"),
        };
        self.state
            .removal_of(namespace)
            .or_else(|| self.state.importing.has(namespace).then(importing))
            .or_else(|| {
                self.state
                    .fences
                    .closed
                    .contains_key(namespace)
                    .then(|| self.switching(namespace))
            })
    }

    /// The error for a call that has to wait for the next step of a switch.
    pub(crate) fn switching(&self, namespace: &str) -> CallError {
        CallError::Unavailable {
            shard: self.context.id,
            reason: format!("namespace {namespace:?} is changing its regions"),
        }
    }

    /// Why this region cannot say yet that it has no such actor.
    pub(crate) fn awaits_switch(
        &self,
        target: &Target,
        region_hint: Option<RegionHint>,
    ) -> io::Result<Option<CallError>> {
        let homes = &self.state.homes;
        let waiting = match target {
            // Another region may create the key as soon as the namespace is unpinned.
            Target::Key {
                namespace, name, key, ..
            } if stage_of(homes, namespace) == Some(SwitchStage::Sealing) => self
                .commit
                .id_of(KeyHash::of(namespace, name, key))?
                .is_none()
                .then_some(namespace),
            // The old home has sent the call here, and the actor or its answer may still be a copy.
            Target::Id(id)
                if region_hint == Some(RegionHint::Pinned)
                    && self.commit.get(&keys::record(*id))?.is_none() =>
            {
                homes.copies.switches.keys().find(|name| {
                    matches!(
                        stage_of(homes, name),
                        Some(SwitchStage::Closing | SwitchStage::Clearing)
                    ) && self.state.has_unserved_copies_of(name)
                })
            }
            Target::Key { .. } | Target::Id(_) => None,
        };
        Ok(waiting.map(|namespace| self.switching(namespace)))
    }

    /// The hint that counts for a call. A caller that has not heard of an unpinning must not create a key without its grant.
    pub(crate) fn hint_for(&self, target: &Target, region_hint: Option<RegionHint>) -> Option<RegionHint> {
        if let (Target::Key { namespace, .. }, Some(RegionHint::Pinned)) = (target, region_hint)
            && self.state.homes.copies.switches.contains_key(namespace)
            && let homes = (self.context.regions)()
            && !homes.pinned.contains_key(namespace)
        {
            return Some(RegionHint::Spread {
                directory: homes.first,
                caller: None,
                grant: None,
            });
        }
        region_hint
    }

    /// Why this region does not serve the actors of a namespace. It is removed or being imported, or another region has promoted its copy.
    pub(crate) fn not_served(&self, namespace: &str) -> Option<CallError> {
        if let Some(error) = self.closure_of(namespace) {
            return Some(error);
        }
        let (known, me) = (&self.state.homes, self.context.region);
        // A copy may be promoted at any moment.
        if serves(known, me, namespace) && !self.state.has_copies_of(namespace) {
            return None;
        }
        // The last look may have been before the namespace came here.
        let homes = (self.context.regions)();
        if let Some(&region) = homes.pinned.get(namespace).filter(|home| **home != me) {
            let generation = Grant::PINNED;
            return Some(wire::redirect_error(Grant { region, generation }));
        }
        let reason = if !serves(&homes, me, namespace) {
            format!(
                "this node has not heard from the cluster since its start, and another region may have taken over namespace {namespace:?}"
            )
        } else if self.awaits_promotion(&homes, namespace) {
            taking_over(&homes, me, namespace)
        } else {
            return None;
        };
        let shard = self.context.id;
        Some(CallError::Unavailable { shard, reason })
    }

    /// Why the applied store cannot be read beside the owner: some records of the namespace are still in its copy.
    pub(crate) fn awaits_records(&self, namespace: &str) -> Option<CallError> {
        self.state.inherits(namespace).then(|| CallError::Unavailable {
            shard: self.context.id,
            reason: taking_over(&self.state.homes, self.context.region, namespace),
        })
    }

    /// Whether a call comes from a node that knows more than this one: that the namespace has only this region now. Its copies may have
    /// the key of the call.
    pub(crate) fn is_behind(&self, namespace: &str, region_hint: Option<RegionHint>) -> bool {
        region_hint == Some(RegionHint::Pinned)
            && self.state.has_copies_of(namespace)
            && !self.context.is_only_home(namespace)
    }

    /// Whether the copies of a namespace become the actors of this region.
    pub(super) fn is_promoting(&self, homes: &Homes, namespace: &str) -> bool {
        self.state.has_copies_of(namespace) && homes.pinned.get(namespace) == Some(&self.context.region)
    }

    /// Whether they do, and are not served meanwhile.
    pub(super) fn awaits_promotion(&self, homes: &Homes, namespace: &str) -> bool {
        self.is_promoting(homes, namespace) && !self.state.inherits(namespace)
    }

    /// Whether this region serves an actor although it is promoting the copy of the namespace: the actor was here before.
    pub(crate) fn is_own(&self, id: ActorId, namespace: &str) -> io::Result<bool> {
        let is_here = self.awaits_promotion(&(self.context.regions)(), namespace)
            && !self.state.fences.closed.contains_key(namespace);
        Ok(is_here && self.commit.get(&keys::record(id))?.is_some() && !self.is_from_copy(id)?)
    }

    /// As [`Self::is_own`], for a key.
    pub(crate) fn has_own(&self, namespace: &str, key: KeyHash) -> io::Result<bool> {
        match self.commit.id_of(key)? {
            Some(id) => self.is_own(id, namespace),
            None => Ok(false),
        }
    }

    /// Whether the records of an actor come from a copy.
    pub(super) fn is_from_copy(&self, id: ActorId) -> io::Result<bool> {
        is_from_copy(self.commit.store(), id)
    }

    /// Whether the actors in memory are those that this region serves, as far as this node knows.
    pub(crate) fn knows_its_actors(&self) -> bool {
        let homes = (self.context.regions)();
        self.state.must_begin_again.is_none()
            && !homes.copies.may_be_old
            && !self.state.fences.is_behind()
            && Arc::ptr_eq(&homes, &self.state.homes)
    }

    /// Whether another region serves a sleeping actor, although its records are here.
    pub(crate) fn is_elsewhere(&self, id: ActorId) -> io::Result<bool> {
        Ok(self.refusal_of(id)?.is_some())
    }

    /// Whether this ownership delivers a stored send. An import may delete that of a destroyed actor, and an attempt would outlast that.
    pub(crate) fn may_send(&self, source: ActorId, send: &StoredSend) -> io::Result<bool> {
        if self.state.importing.may_have(&send.record.target)
            && self.commit.get(&keys::record(source))?.is_none()
        {
            return Ok(false);
        }
        self.serves_send(source, send)
    }

    /// Whether this region serves the sender, or the namespace of a destroyed sender.
    pub(crate) fn serves_send(&self, source: ActorId, send: &StoredSend) -> io::Result<bool> {
        if send
            .namespace()
            .is_some_and(|name| self.not_served(name).is_some())
            && self.commit.get(&keys::record(source))?.is_none()
        {
            return Ok(false);
        }
        Ok(!self.is_elsewhere(source)?)
    }

    /// Whether the records of an actor are old: another region has promoted its copy, or its namespace is removed.
    pub(crate) fn is_left_over(&self, id: ActorId) -> io::Result<bool> {
        Ok(self
            .refusal_of(id)?
            .is_some_and(|error| wire::redirect_in(&error).is_some() || is_removal(&error)))
    }

    /// Why this region does not serve an actor whose records are here.
    pub(crate) fn refusal_of(&self, id: ActorId) -> io::Result<Option<CallError>> {
        let homes = &self.state.homes;
        if homes.pinned.is_empty()
            && homes.copies.to.is_empty()
            && self.state.fences.closed.is_empty()
            && self.state.removed.is_empty()
            && self.state.importing.is_empty()
        {
            return Ok(None);
        }
        let Some(record) = self.commit.get(&keys::record(id))? else {
            return Ok(None);
        };
        let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
        match self.not_served(&record.namespace) {
            Some(error) if !self.is_own(id, &record.namespace)? => Ok(Some(error)),
            _ => Ok(None),
        }
    }

    /// Why this region does not serve an actor that is not awake, and of which it has no more than a copy.
    pub(crate) fn only_copied(&self, id: ActorId) -> io::Result<Option<CallError>> {
        if self.commit.get(&keys::record(id))?.is_some() {
            return Ok(None);
        }
        let Some(record) = self.commit.get(&copied(&keys::record(id)))? else {
            return Ok(None);
        };
        let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
        Ok(self.not_served(&record.namespace))
    }
}
