//! The input of a new hosted actor: how it travels with the name of its pool, and how it is stored.

use clinch_actor::{Ctx, Error, Kv};
use clinch_types::limits;

use super::keys::Numbered;
use super::{Record, Snapshot};

/// The action that runs [`replace`].
pub(crate) const REPLACE: &str = "@input";

/// The pool of an actor whose creator names none.
pub const DEFAULT_POOL: &str = "default";

/// CBOR of a tag that RivetKit does not use, and of an array with two items: the pool as a text of up to 255 bytes, and the input.
const WITH_POOL: [u8; 7] = [0xda, 0xc1, 0x1c, 0x00, 0x01, 0x82, 0x78];
/// CBOR that stands for no input.
const UNDEFINED: u8 = 0xf7;

/// The input with which the storage actor of a hosted actor is created. `pool` has passed [`check_pool_name`](crate::check_pool_name).
pub fn creation_input(pool: &str, input: Option<Vec<u8>>) -> Option<Vec<u8>> {
    if pool == DEFAULT_POOL {
        return input;
    }
    let input = input.unwrap_or_else(|| vec![UNDEFINED]);
    Some([&WITH_POOL[..], &[pool.len() as u8], pool.as_bytes(), &input].concat())
}

/// The pool that was given to [`creation_input`].
pub(crate) fn pool_in(input: Option<&[u8]>) -> &str {
    split(input).0
}

/// Undoes [`creation_input`].
pub(super) fn split(bytes: Option<&[u8]>) -> (&str, Option<&[u8]>) {
    let with_pool = || {
        let (len, rest) = bytes?.strip_prefix(&WITH_POOL)?.split_first()?;
        let (pool, input) = rest.split_at_checked(usize::from(*len))?;
        Some((
            str::from_utf8(pool).ok()?,
            Some(input).filter(|input| *input != [UNDEFINED]),
        ))
    };
    with_pool().unwrap_or((DEFAULT_POOL, bytes))
}

pub(super) fn store(kv: &Kv<'_>, input: &[u8]) -> Result<(), Error> {
    let mut pieces = (0..).zip(input.chunks(limits::KV_VALUE_MAX));
    pieces.try_for_each(|(number, piece)| kv.put_bytes(Numbered::Input.key(number), piece.to_vec()))
}

/// Gives another input to an actor whose creation has failed. Returns whether it is such an actor. Nothing else of it changes.
pub(super) async fn replace(record: &mut Record, c: &Ctx<Record>, sent: Vec<u8>) -> Result<bool, Error> {
    let (Some((failures, _)), None, (_, Some(input))) = (&record.failures, &record.place, split(Some(&sent)))
    else {
        return Ok(false);
    };
    let data = Snapshot { c, record };
    if record.is_being_imported() || data.old_entry()?.is_some() {
        return Ok(false);
    }
    if data.head() > 0 {
        // RivetKit writes this row after `onCreate`, and from then on ignores the input.
        let query = "SELECT 1 FROM _rivet_actor WHERE has_initialized".to_owned();
        let is_created = crate::sql::fold(&data, query, |found: &mut bool, _| *found = true).await;
        if is_created.unwrap_or(*failures < record.generation) {
            return Ok(false);
        }
    }
    let (kv, pieces) = (c.kv(), |bytes: u32| bytes.div_ceil(limits::KV_VALUE_MAX as u32));
    let old = record.input_bytes.replace(input.len() as u32).unwrap_or(0);
    (pieces(input.len() as u32)..pieces(old))
        .try_for_each(|number| kv.delete(Numbered::Input.key(number)))?;
    store(&kv, input).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_and_input_come_back_apart() {
        for pool in [DEFAULT_POOL, "gpu"] {
            for input in [None, Some(vec![0xa0])] {
                let joined = creation_input(pool, input.clone());
                assert_eq!(split(joined.as_deref()), (pool, input.as_deref()));
            }
        }
    }
}
