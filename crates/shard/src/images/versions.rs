//! The versions of imported actors. Sends are numbered by the version, so it must not go back, also not after a destruction.
//!
//! Invariant: an import gives a version that no actor reaches by its turns alone. A shard remembers the highest such version that it has
//! deleted. The time covers the actors that another region has deleted.

use std::io;

use bytes::Bytes;
use clinch_types::{Version, WallMs, codec};

use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::states::Head;

/// More turns than an actor has in the writes that a promotion or a recovery loses.
const LOST_TURNS: u64 = 1 << 32;
/// Only imported, promoted and recovered actors have a higher one.
const IMPORTED_MIN: Version = Version(1 << 40);
/// The beginning of 2026.
const TIME_BEGINS: WallMs = WallMs(1_767_225_600_000);

/// A version above the known one, and above the microseconds since 2026.
pub fn unused_version(known: Version, now: WallMs) -> Version {
    let by_time = now.0.saturating_sub(TIME_BEGINS.0).saturating_mul(1000);
    Version(known.max(IMPORTED_MIN).0.max(by_time).saturating_add(1))
}

/// The record of a state, with a version above those of its lost writes. An import may be among them.
pub(crate) fn above_lost(state: &Bytes, now: WallMs) -> io::Result<Vec<u8>> {
    let head = Head::read(state).map_err(io::Error::other)?;
    let version = unused_version(Version(head.version.0 + LOST_TURNS), now);
    Ok(Head { version, ..head }.write())
}

/// No actor that this shard has deleted had a higher version.
pub(super) fn highest_deleted(commit: &Commit) -> io::Result<Version> {
    let stored = commit.get(RecordKind::DeletedVersion.prefix())?;
    stored.map_or(Ok(IMPORTED_MIN), |value| {
        codec::decode(&value).map_err(io::Error::other)
    })
}

/// An actor with this version is deleted. Its last turn may send with the next one.
pub(crate) fn note_deleted(commit: &mut Commit, version: Version) -> io::Result<()> {
    if version > IMPORTED_MIN && version >= highest_deleted(commit)? {
        commit.put_encoded(
            RecordKind::DeletedVersion.prefix().to_vec(),
            codec::encode(&Version(version.0 + 1)),
            "a version",
        );
    }
    Ok(())
}

/// About when an actor with this version was imported. Each of its turns since then adds a microsecond.
pub(crate) fn imported_at(version: Version) -> Option<WallMs> {
    (version > IMPORTED_MIN).then(|| WallMs(TIME_BEGINS.0 + version.0 / 1000))
}
