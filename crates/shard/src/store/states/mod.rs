//! The stored state of an actor. A small one is in its head. A large one is a base, sealed patches, and an open patch in the head.
//!
//! Invariant: every record is written whole, and applying an entry never reads a patch. The base with all sealed patches is the
//! *sealed state*. It changes only in the batch that also has the head which counts them.
//! Not here: when a state is written (`shard::state`).

mod head;
mod patched;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_actor::patch::{self, Pieces};
use clinch_types::{ActorId, Version};

pub(crate) use self::head::{Body, Head, Patches};
pub(crate) use self::patched::{Patched, is_large};
use super::keys;
use super::provisional::Provisional;

/// A state as it is stored.
pub(crate) struct StoredState {
    pub(crate) version: Version,
    /// The code version that wrote it.
    pub(crate) code: u32,
    /// The encoded state.
    pub(crate) state: Bytes,
    /// How it is stored, unless it is whole.
    pub(crate) patches: Option<Patches>,
}

/// Why a state cannot be read.
#[derive(Debug)]
pub(crate) enum StateError {
    /// The store fails, or the head has an unknown format. That concerns the whole shard.
    Store(io::Error),
    /// The base and the patches do not give the state that the head describes. That concerns one actor. A reader beside the owner also
    /// gets this if a turn is applied between its reads.
    Damaged(ActorId),
}

impl fmt::Display for StateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(error) => write!(f, "the store cannot be read: {error}"),
            Self::Damaged(id) => write!(f, "the stored state of actor {id} is incomplete or damaged"),
        }
    }
}

impl From<io::Error> for StateError {
    fn from(error: io::Error) -> Self {
        Self::Store(error)
    }
}

/// The head of an actor.
pub(crate) fn read_head(store: &Provisional, id: ActorId) -> io::Result<Option<Head>> {
    let bad = |error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("state of actor {id}: {error}"),
        )
    };
    let record = store.get(&keys::state(id))?;
    record.map(|record| Head::read(&record).map_err(bad)).transpose()
}

/// The state of an actor. For an awake actor it may be out of date: heads are not in the provisional view.
pub(crate) fn read(store: &Provisional, id: ActorId) -> Result<Option<StoredState>, StateError> {
    let Some(Head { version, code, body }) = read_head(store, id)? else {
        return Ok(None);
    };
    let (state, patches) = match body {
        Body::Whole(state) => (state, None),
        Body::Patched(patches) => (
            patches.open_on(&patches.read_sealed(store, id)?, id)?,
            Some(patches),
        ),
    };
    Ok(Some(StoredState {
        version,
        code,
        state,
        patches,
    }))
}

/// As [`read`], from the base and the sealed patches in their order. `None` if they do not give the state.
pub(crate) fn join(body: Body, parts: &[Bytes]) -> Option<Bytes> {
    let patches = match body {
        Body::Whole(state) => return Some(state),
        Body::Patched(patches) => patches,
    };
    let (base, sealed) = parts.get(..=usize::from(patches.sealed))?.split_first()?;
    let pieces = sealed
        .iter()
        .try_fold(Pieces::of(base), |pieces, patch| pieces.patched(patch));
    patches
        .open_on(&pieces.ok()?.join().into(), ActorId::default())
        .ok()
}

impl Patches {
    /// Reads the sealed state.
    fn read_sealed(&self, store: &Provisional, id: ActorId) -> Result<Bytes, StateError> {
        let (first, last) = (keys::state_part(id, 0), keys::state_part(id, self.sealed));
        if self.sealed == 0 {
            return store.get(&first)?.ok_or(StateError::Damaged(id));
        }
        let count = usize::from(self.sealed) + 1;
        let parts = store.scan(Bound::Included(&first), Bound::Included(&last), count, false)?;
        let Some(((_, base), patches)) = parts.split_first().filter(|_| parts.len() == count) else {
            return Err(StateError::Damaged(id));
        };
        let pieces = patches
            .iter()
            .try_fold(Pieces::of(base), |pieces, (_, patch)| pieces.patched(patch));
        Ok(pieces.map_err(|_| StateError::Damaged(id))?.join().into())
    }

    /// The state, from the sealed state.
    fn open_on(&self, sealed: &Bytes, id: ActorId) -> Result<Bytes, StateError> {
        let state = match Pieces::of(sealed).patched(&self.open) {
            _ if self.open.is_empty() => sealed.clone(),
            Ok(pieces) => pieces.join().into(),
            Err(patch::Misfit) => return Err(StateError::Damaged(id)),
        };
        let is_right = state.len() == self.len as usize && crc32c::crc32c(&state) == self.crc;
        is_right.then_some(state).ok_or(StateError::Damaged(id))
    }
}

/// Applies arbitrary bytes as a patch, and checks that the patch between the two halves of the bytes gives the second.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn try_patches(bytes: &[u8]) -> &'static str {
    let (old, new) = bytes.split_at(bytes.len() / 2);
    let found = patch::diff(old, new, usize::MAX).expect("there is no limit");
    assert!(Pieces::of(old).patched(&found).is_ok_and(|pieces| pieces.is(new)));
    Pieces::of(old).patched(new).map_or("misfit", |_| "patched")
}
