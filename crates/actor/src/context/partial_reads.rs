//! Refuses to overwrite a KV value, an item of a collection or the state of a connection with what a turn has understood of it.
//!
//! Invariant: a turn notes a read only if the decoding may have skipped a field, and a write is examined only after such a note.
//! Not here: the state of the actor (`cbor::unknown`).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use parking_lot::Mutex;

use crate::cbor::skipped::{self, Fits};
use crate::{ActionKind, Error, Turn, cbor};

/// Notes in each half of [`LISTED`]. The largest listing fits several times.
const LISTED_MAX: usize = 1 << 16;

/// The latest partial reads of listed entries, by their value, and the ones before. A [`KvEntry`](crate::KvEntry) does not know its
/// turn, so these notes belong to the process. Only turns that have listed entries look at them.
static LISTED: Mutex<[BTreeMap<u64, Fits>; 2]> = Mutex::new([BTreeMap::new(), BTreeMap::new()]);

/// The values of which one turn may have skipped fields, each with the type that it has read.
#[derive(Default)]
pub(crate) struct PartialReads {
    by_place: BTreeMap<u64, Fits>,
    has_listed: bool,
}

/// A collision only causes a needless look at a value.
fn hash(of: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

fn may_write(turn: &Turn) -> bool {
    turn.kind != ActionKind::Shared && !turn.is_beside()
}

/// Decodes the value that is stored in `place`.
pub(crate) fn read<T>(turn: &Turn, place: impl Hash, fits: Fits, decode: impl FnOnce() -> T) -> T {
    let (decoded, may_skip) = skipped::may_skip(decode);
    if may_skip && may_write(turn) {
        turn.partial_reads(|reads| reads.get_or_insert_default().by_place.insert(hash(place), fits));
    }
    decoded
}

/// The turn gets entries that it may decode with [`read_listed`].
pub(crate) fn lists(turn: &Turn) {
    if may_write(turn) {
        turn.partial_reads(|reads| reads.get_or_insert_default().has_listed = true);
    }
}

/// Decodes the value of a listed entry.
pub(crate) fn read_listed<T>(value: &[u8], fits: Fits, decode: impl FnOnce() -> T) -> T {
    let (decoded, may_skip) = skipped::may_skip(decode);
    if may_skip {
        let (value, [latest, earlier]) = (hash(value), &mut *LISTED.lock());
        if latest.len() == LISTED_MAX {
            *earlier = std::mem::take(latest);
        }
        latest.insert(value, fits);
    }
    decoded
}

/// Checks that `new` may replace the `old` value in `place`.
pub(crate) fn check_write<B: AsRef<[u8]>>(
    turn: &Turn,
    (place, what): (impl Hash, impl std::fmt::Display),
    old: impl FnOnce() -> Result<Option<B>, Error>,
    new: &[u8],
) -> Result<(), Error> {
    let noted = turn.partial_reads(|reads| {
        let reads = reads.as_ref()?;
        Some((reads.by_place.get(&hash(place)).copied(), reads.has_listed))
    });
    let Some((fits, has_listed)) = noted else {
        return Ok(());
    };
    let actor_type = turn.life.actor_type();
    let is_doubtful = fits.is_some() || (has_listed && !LISTED.lock()[0].is_empty());
    if !is_doubtful || actor_type.drops_unknown_fields() {
        return Ok(());
    }
    let Some(old) = old()? else { return Ok(()) };
    let listed = || {
        let value = hash(old.as_ref());
        LISTED.lock().iter().find_map(|half| half.get(&value).copied())
    };
    match fits
        .or_else(listed)
        .and_then(|fits| skipped::deleted_by(old.as_ref(), new, fits))
    {
        Some(field) => {
            let (what, why) = (what.to_string(), "writing it would delete the field");
            Err(cbor::unknown::too_new(actor_type.name(), &what, &field, why, ""))
        }
        None => Ok(()),
    }
}
