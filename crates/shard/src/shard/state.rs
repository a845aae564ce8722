//! The encoded state of an awake actor: encodes it, compares it with that of the turn before, writes it, and restores it.
//!
//! Not here: the other effects of a turn (`effects`).

use std::hash::BuildHasher as _;
use std::num::NonZeroU32;

use bytes::Bytes;
use clinch_actor::{Durability, Error};
use clinch_types::{ActorId, Version, code, group};
use rustc_hash::FxBuildHasher;

use super::Shard;
use crate::store::commit::Write;
use crate::store::keys;
use crate::store::states::{self, Body, Head};

/// Room for what a turn adds to a large state. Without it, the encoding would be copied to a buffer of twice the size.
const GROWTH: usize = 512;

/// States with different checksums differ. Equal checksums prove nothing.
fn checksum(state: &[u8]) -> NonZeroU32 {
    NonZeroU32::MIN | FxBuildHasher.hash_one(state) as u32
}

impl Shard {
    /// Whether the encoded state differs from the one the turn began with.
    pub(super) fn changed(&mut self, id: ActorId, state: &Bytes) -> bool {
        if let Some(activation) = self.actors.get(&id) {
            if let Some(base) = activation.busy.as_ref().and_then(|busy| busy.base.as_ref()) {
                return base != state;
            }
            let is_new = activation.version == Version(0);
            if is_new
                || activation
                    .written
                    .is_some_and(|written| written != checksum(state))
            {
                return true;
            }
        }
        let commit = &self.commit;
        let is_same = match self
            .actors
            .with_patched(id, |patched| patched.is(commit, id, state))
        {
            Some(is_same) => is_same.map_err(|error| error.to_string()),
            None => self
                .base(id)
                .map(|base| base.is_some_and(|(_, base)| base == *state)),
        };
        is_same.map_err(|error| self.commit.fail(error)) != Ok(true)
    }

    /// The encoded state after the last executed turn, and the code version that wrote it.
    pub(super) fn base(&self, id: ActorId) -> Result<Option<(u32, Bytes)>, String> {
        let activation = self.actors.get(&id);
        if let Some(activation) = activation
            && let Some(base) = activation.busy.as_ref().and_then(|b| b.base.clone())
        {
            return Ok(Some((activation.actor_type.version(), base)));
        }
        let stored = match activation.and_then(|activation| activation.patched.as_ref()) {
            Some(patched) => patched
                .state(&self.commit, id)
                .map(|state| Some((patched.code, state))),
            None => {
                states::read(self.commit.store(), id).map(|read| read.map(|read| (read.code, read.state)))
            }
        };
        stored.map_err(|error| error.to_string())
    }

    /// Whether a turn that leaves the state alone can be committed without encoding it.
    pub(super) fn can_skip_state(&self, id: ActorId) -> bool {
        self.actors.get(&id).is_some_and(|activation| {
            activation.patched.is_some()
                && activation.actor_type.options().durability == Durability::Replicated
        })
    }

    pub(super) fn encode_state(&self, id: ActorId) -> Result<Bytes, Error> {
        let activation = self
            .actors
            .get(&id)
            .ok_or_else(|| Error::internal("the actor is gone"))?;
        let state = activation
            .state
            .as_ref()
            .ok_or_else(|| Error::internal("the state is held by another turn"))?;
        let mut out = Vec::with_capacity(
            activation
                .patched
                .as_ref()
                .map_or(64, |patched| patched.len() + GROWTH),
        );
        activation.actor_type.encode(state, &mut out)?;
        if let Some(unknown) = &activation.unknown {
            out = unknown.keep_in(out)?;
        }
        let max = activation.actor_type.options().state_max;
        if out.len() > max {
            let message = format!(
                "the state has {} bytes, at most {max} are allowed: keep what grows in `c.list` or `c.map`",
                out.len()
            );
            return Err(Error::new(group::ACTOR, code::STATE_TOO_LARGE, message));
        }
        Ok(out.into())
    }

    /// Writes the actor's version into the batch being filled, with its state. `None` is a state that [`Shard::can_skip_state`] allows
    /// to leave as it is.
    pub(super) fn write_state(&mut self, id: ActorId, state: Option<Bytes>) {
        if let Some(state) = &state {
            self.write_patches(id, state);
        }
        let seq = self.commit.filling();
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        let (code, body) = match (&activation.patched, &state) {
            (Some(patched), _) => (patched.code, patched.body()),
            (None, Some(state)) => (activation.actor_type.version(), Body::Whole(state.clone())),
            (None, None) => return self.commit.fail(format!("a turn of actor {id} has no state")),
        };
        let version = activation.version;
        let record = Bytes::from(Head { version, code, body }.write());
        if activation.last_seq == seq {
            self.commit.rewrite(activation.state_at as usize, record);
        } else {
            let at = self.commit.write(keys::state(id), Write::Put(record));
            // A batch has far fewer than 2^32 writes (`batch_turns_max`, `EFFECTS_MAX`).
            activation.state_at = at as u32;
            activation.last_seq = seq;
        }
        activation.unsaved = false;
        // Patches give the state without the store, so it need not be kept until it is applied.
        let whole = state.filter(|_| activation.patched.is_none());
        activation.written = whole.as_deref().map(checksum);
        activation.busy().base = whole;
    }

    /// Writes the records that a large state has beside its head. Deletes those of a state that is small again.
    fn write_patches(&mut self, id: ActorId, state: &Bytes) {
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        if !states::is_large(state.len()) {
            if let Some(patched) = activation.patched.take() {
                patched.delete(&mut self.commit, id);
            }
            return;
        }
        activation.patched.get_or_insert_default();
        let (code, commit) = (activation.actor_type.version(), &mut self.commit);
        self.actors.with_patched(id, |patched| {
            patched.code = code;
            patched.write(commit, id, state);
        });
    }

    /// Restores the state from the bytes of the last executed turn.
    pub(super) fn restore(&mut self, id: ActorId) {
        let stored = match self.base(id) {
            Ok(stored) => stored,
            Err(error) => {
                self.commit.fail(error);
                return;
            }
        };
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        // Changes are found by comparing with the first encoding of this very value: a `HashSet` gets another order each time.
        let decode = |(code, bytes): (u32, Bytes)| match activation.unknown {
            Some(_) => activation.actor_type.decode_checked(code, &bytes),
            None => Ok((activation.actor_type.decode(code, &bytes)?, None)),
        };
        match stored.map(decode) {
            Some(Ok((state, unknown))) => {
                (activation.state, activation.unknown) = (Some(state), unknown.map(Box::new))
            }
            Some(Err(error)) => {
                // The actor type cannot decode what it has encoded. That concerns this actor, not the shard. The actor leaves
                // memory, and its next caller gets the error of waking it.
                tracing::error!(actor = %id, %error, "the last good state of an actor cannot be read back");
                self.slept(id);
            }
            None => self.commit.fail(format!("actor {id} has no stored state")),
        }
    }
}
