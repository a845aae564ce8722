//! Writes as bytes. For each: the length of its key and of its value (`u32`, little-endian), the key, the value. A deletion has the
//! value length `u32::MAX`.
//!
//! Invariant: two sequences of writes, one after the other, are a sequence of writes.

/// Most bytes of writes in one file or message.
pub const BYTES_MAX: usize = 60 << 20;

const DELETED: u32 = u32::MAX;

/// One write. Without a value, it deletes its key.
pub type Row<'a> = (&'a [u8], Option<&'a [u8]>);

/// Bytes that end inside a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the last write is incomplete")]
pub struct Incomplete;

/// Appends a write. Keys and values are far shorter than 4 GiB.
pub fn push(out: &mut Vec<u8>, (key, value): Row<'_>) {
    out.extend((key.len() as u32).to_le_bytes());
    out.extend(value.map_or(DELETED, |value| value.len() as u32).to_le_bytes());
    out.extend(key);
    out.extend(value.unwrap_or_default());
}

/// Takes the first write from the bytes. `None` at their end.
///
/// # Errors
/// When they end inside of it.
pub fn next<'a>(bytes: &mut &'a [u8]) -> Result<Option<Row<'a>>, Incomplete> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let (key_len, rest) = bytes.split_first_chunk().ok_or(Incomplete)?;
    let (value_len, rest) = rest.split_first_chunk().ok_or(Incomplete)?;
    let split = |bytes: &'a [u8], len: u32| bytes.split_at_checked(len as usize).ok_or(Incomplete);
    let (key, rest) = split(rest, u32::from_le_bytes(*key_len))?;
    let (value, rest) = match u32::from_le_bytes(*value_len) {
        DELETED => (None, rest),
        len => split(rest, len).map(|(value, rest)| (Some(value), rest))?,
    };
    *bytes = rest;
    Ok(Some((key, value)))
}

/// The length of the first writes that together have at most `bytes_max`. The first write counts in any case.
///
/// # Errors
/// When the bytes end inside one of these writes.
pub fn first_within(bytes: &[u8], bytes_max: usize) -> Result<usize, Incomplete> {
    let (mut rest, mut len) = (bytes, 0);
    while next(&mut rest)?.is_some() && (len == 0 || bytes.len() - rest.len() <= bytes_max) {
        len = bytes.len() - rest.len();
    }
    Ok(len)
}

/// Checks that the bytes are whole writes.
///
/// # Errors
/// When they end inside one.
pub fn check(bytes: &[u8]) -> Result<(), Incomplete> {
    first_within(bytes, usize::MAX).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_keep_their_bytes_and_are_divided_only_between_writes() {
        let mut bytes = Vec::new();
        let rows: [Row<'_>; 3] = [(b"a", Some(b"xy")), (b"b", None), (b"c", Some(b""))];
        rows.into_iter().for_each(|row| push(&mut bytes, row));
        assert_eq!(
            bytes[..20],
            *b"\x01\0\0\0\x02\0\0\0axy\x01\0\0\0\xff\xff\xff\xffb"
        );
        let mut rest = &bytes[..];
        assert!(std::iter::from_fn(|| next(&mut rest).unwrap()).eq(rows));
        let lengths = [0, 19, 20, 99].map(|max| first_within(&bytes, max));
        assert_eq!(lengths, [Ok(11), Ok(11), Ok(20), Ok(29)]);
        for len in (1..bytes.len()).filter(|len| ![11, 20].contains(len)) {
            assert_eq!(check(&bytes[..len]), Err(Incomplete), "{len}");
        }
    }
}
