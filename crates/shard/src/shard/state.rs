//! The encoded state of an awake actor: encodes it, compares it with that of the turn before, writes it, and restores it.
//!
//! Not here: the other effects of a turn (`effects`).

use std::hash::BuildHasher as _;
use std::num::NonZeroU32;

use bytes::Bytes;
use clinch_actor::Error;
use clinch_types::{ActorId, Version, code, group, limits};
use rustc_hash::FxBuildHasher;

use super::Shard;
use crate::store::commit::Write;
use crate::store::keys;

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
        match self.base(id) {
            Ok(Some((_, base))) => base != *state,
            Ok(None) => true,
            Err(error) => {
                self.commit.fail(error);
                true
            }
        }
    }

    /// The encoded state after the last executed turn, and the code version that wrote it.
    pub(super) fn base(&self, id: ActorId) -> Result<Option<(u32, Bytes)>, String> {
        if let Some(activation) = self.actors.get(&id)
            && let Some(base) = activation.busy.as_ref().and_then(|b| b.base.clone())
        {
            return Ok(Some((activation.actor_type.version(), base)));
        }
        let stored = self
            .commit
            .get(&keys::state(id))
            .map_err(|e| format!("the store cannot be read: {e}"))?;
        let Some(stored) = stored else { return Ok(None) };
        let (_, code, state) = keys::read_state(&stored).map_err(|e| format!("state of actor {id}: {e}"))?;
        Ok(Some((code, state)))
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
        let mut out = Vec::with_capacity(64);
        activation.actor_type.encode(state, &mut out)?;
        let max = activation.actor_type.options().state_max;
        if out.len() > max {
            let message = format!("the state has {} bytes, at most {max} are allowed", out.len());
            return Err(Error::new(group::ACTOR, code::STATE_TOO_LARGE, message));
        }
        if out.len() > limits::STATE_WARN {
            // Logged with every turn. The status of the actor shows it as a warning (`warnings::large`).
            tracing::debug!(actor = %id, bytes = out.len(), "large state: it is written whole with every turn");
        }
        Ok(out.into())
    }

    /// Writes a state into the batch being filled.
    pub(super) fn write_state(&mut self, id: ActorId, state: Bytes) {
        let seq = self.commit.filling();
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        let record = Bytes::from(keys::write_state(
            activation.version,
            activation.actor_type.version(),
            &state,
        ));
        if activation.last_seq == seq {
            self.commit.rewrite(activation.state_at as usize, record);
        } else {
            let at = self.commit.write(keys::state(id), Write::Put(record));
            // A batch has far fewer than 2^32 writes (`batch_turns_max`, `EFFECTS_MAX`).
            activation.state_at = at as u32;
            activation.last_seq = seq;
        }
        activation.unsaved = false;
        activation.written = Some(checksum(&state));
        activation.busy().base = Some(state);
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
        match stored.map(|(code, bytes)| activation.actor_type.decode(code, &bytes)) {
            Some(Ok(state)) => activation.state = Some(state),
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
