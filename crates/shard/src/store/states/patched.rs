//! Writes the changes of a large state: as the open patch, as one more sealed patch, or as a new base.
//!
//! Invariant: the base and the patches together have at most one and a half times the bytes of the state.
//! Not here: the head's place in the batch (`shard::state`).

use bytes::Bytes;
use clinch_actor::patch::{self, Pieces};
use clinch_types::{ActorId, limit, planted};

use super::{Body, Patches, StateError};
use crate::store::commit::Commit;
use crate::store::keys;

/// Longest state that is stored whole.
const WHOLE_MAX: usize = 2 << 10;
/// Longest open patch. With it, the head is still a small value for the store (docs/decisions/063).
const OPEN_MAX: usize = 480;
/// Most sealed patches.
const SEALED_MAX: usize = 256;
/// Most bytes that are stored beyond the length of the state.
const SURPLUS_MAX: usize = 512 << 10;

/// Whether a state of this length is stored as patches, if the layout allows that.
pub(crate) fn is_large(len: usize) -> bool {
    len > limit!("states.whole", WHOLE_MAX)
}

/// What an awake actor knows of its state in the store, if that is stored as patches.
#[derive(Debug, Default)]
pub(crate) struct Patched {
    /// As in the last head that was written. The default describes no state.
    patches: Patches,
    /// The code version that wrote the state.
    pub(crate) code: u32,
    /// The sealed state, for a while after it was needed.
    sealed: Option<Bytes>,
}

impl Patched {
    pub(crate) fn new(patches: Patches, code: u32) -> Self {
        Self {
            patches,
            code,
            ..Self::default()
        }
    }

    /// The length of the state.
    pub(crate) fn len(&self) -> usize {
        self.patches.len as usize
    }

    /// What the head has of the state.
    pub(crate) fn body(&self) -> Body {
        Body::Patched(self.patches.clone())
    }

    /// Whether the sealed state is in memory.
    pub(crate) fn has_sealed(&self) -> bool {
        self.sealed.is_some()
    }

    /// Frees the memory of the sealed state.
    pub(crate) fn forget_sealed(&mut self) {
        self.sealed = None;
    }

    fn sealed(&self, commit: &Commit, id: ActorId) -> Result<Bytes, StateError> {
        let read = || self.patches.read_sealed(commit.store(), id);
        self.sealed.clone().map_or_else(read, Ok)
    }

    /// The state that was last written.
    pub(crate) fn state(&self, commit: &Commit, id: ActorId) -> Result<Bytes, StateError> {
        self.patches.open_on(&self.sealed(commit, id)?, id)
    }

    /// Whether this is the state that was last written.
    pub(crate) fn is(&mut self, commit: &Commit, id: ActorId, state: &[u8]) -> Result<bool, StateError> {
        if state.len() != self.len() {
            return Ok(false);
        }
        let sealed = self.sealed(commit, id)?;
        let sealed = &*self.sealed.insert(sealed);
        Ok(match &self.patches.open[..] {
            [] => sealed == state,
            open => Pieces::of(sealed)
                .patched(open)
                .is_ok_and(|pieces| pieces.is(state)),
        })
    }

    /// Adds the records of a new state to the batch being filled, except for the head.
    pub(crate) fn write(&mut self, commit: &mut Commit, id: ActorId, state: &Bytes) {
        let room = state.len() + SURPLUS_MAX.min(state.len() / 2);
        let room = room
            .saturating_sub(self.patches.stored as usize)
            .min(state.len() / 2);
        // Without a sealed state, as for the first large state, the new base replaces whatever is stored.
        let sealed = (self.len() > 0 && room > 0)
            .then(|| self.sealed(commit, id).ok())
            .flatten();
        match sealed
            .as_ref()
            .and_then(|sealed| patch::diff(sealed, state, room))
        {
            Some(patch) if patch.len() <= limit!("states.open", OPEN_MAX) => {
                (self.patches.open, self.sealed) = (patch.into(), sealed);
            }
            Some(patch) if usize::from(self.patches.sealed) < limit!("states.sealed", SEALED_MAX) => {
                self.patches.sealed += 1;
                self.patches.stored += patch.len() as u32;
                commit.put(keys::state_part(id, self.patches.sealed), patch.into());
                (self.patches.open, self.sealed) = (Bytes::new(), Some(state.clone()));
            }
            Some(_) | None => self.write_base(commit, id, state),
        }
        // A state has at most `limits::STATE_MAX` bytes.
        (self.patches.len, self.patches.crc) = (state.len() as u32, crc32c::crc32c(state));
    }

    /// Whether the base differs from the state that was last written.
    pub(crate) fn has_patches(&self) -> bool {
        self.patches.sealed > 0 || !self.patches.open.is_empty()
    }

    /// As [`Patched::write`], always as a new base.
    pub(crate) fn write_whole(&mut self, commit: &mut Commit, id: ActorId, state: &Bytes) {
        self.write_base(commit, id, state);
        (self.patches.len, self.patches.crc) = (state.len() as u32, crc32c::crc32c(state));
    }

    fn write_base(&mut self, commit: &mut Commit, id: ActorId, state: &Bytes) {
        commit.put_once(keys::state_part(id, 0), state.clone());
        if !planted!("base-keeps-patches") {
            let sealed = std::mem::take(&mut self.patches.sealed);
            (1..=sealed).for_each(|number| commit.delete(keys::state_part(id, number)));
        }
        (self.patches.stored, self.patches.open) = (state.len() as u32, Bytes::new());
        self.sealed = Some(state.clone());
    }

    /// Deletes the base and the sealed patches, because the state is stored whole again.
    pub(crate) fn delete(self, commit: &mut Commit, id: ActorId) {
        (0..=self.patches.sealed).for_each(|number| commit.delete(keys::state_part(id, number)));
    }

    /// Only for a planted bug: takes a state that was never written for the sealed one.
    pub(crate) fn mistake_for_sealed(&mut self, state: &Bytes) {
        if planted!("patch-against-unwritten-state") {
            self.sealed = Some(state.clone());
        }
    }
}
