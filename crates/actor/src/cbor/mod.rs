//! CBOR encoding of states, arguments, results, events and metadata.
//!
//! Invariant: decoding never panics, nests at most [`READ_DEPTH_MAX`] deep, refuses trailing bytes, and allocates in
//! proportion to its input. Everything that is written can be read again. Values from clients go through [`coerce`],
//! which accepts what JavaScript cannot express exactly; states are decoded strictly. Types with a human-readable form,
//! such as addresses, are encoded as text (`ser`, `de`).
//! Not here: frames between nodes (bincode, `types::codec`), the envelopes of client protocols (gateway).

mod any;
mod coerce;
mod de;
mod inside;
mod read_back;
mod ser;
pub(crate) mod skipped;
mod sorted;
#[cfg(test)]
mod tests;
mod trace;
pub(crate) mod unknown;

use ciborium::Value;
use clinch_types::{code, group};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

pub use any::{Any, Rest};
pub(crate) use coerce::{Coerce, CoerceError};
pub(crate) use sorted::list_items;
pub use sorted::with_sorted_maps;

use crate::Error;

/// Maximum nesting of arrays, maps and tags in written values: states, results, arguments, events and messages.
pub const DEPTH_MAX: usize = 128;
/// Maximum nesting in read values. Leaves room for envelopes around a value.
const READ_DEPTH_MAX: usize = 2 * DEPTH_MAX;

/// Length of values that are decoded with a small buffer.
const SHORT: usize = 128;

/// Why bytes do not decode to the expected value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CborError {
    #[error("nested deeper than {READ_DEPTH_MAX}")]
    Depth,
    #[error("malformed CBOR at byte {0}")]
    Syntax(usize),
    #[error("CBOR ends early")]
    Short,
    #[error("{0} bytes after the end of the value")]
    Trailing(usize),
    #[error("{0}")]
    Shape(String),
}

impl From<CborError> for Error {
    fn from(error: CborError) -> Self {
        Self::invalid_request(error.to_string())
    }
}

/// Decodes one value without coercion.
pub(crate) fn value(bytes: &[u8]) -> Result<Value, CborError> {
    read(bytes)
}

/// Decodes a value from a client, with coercion.
pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CborError> {
    T::deserialize(Coerce::new(value(bytes)?)).map_err(|e| CborError::Shape(e.to_string()))
}

/// Decodes a value that this or an older release wrote, without coercion.
pub(crate) fn from_slice_strict<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CborError> {
    read(bytes)
}

/// Whether [`from_slice`] accepts these bytes.
pub(crate) fn fits<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    from_slice::<T>(bytes).is_ok()
}

/// Whether [`from_slice_strict`] accepts these bytes.
pub(crate) fn fits_strictly<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    from_slice_strict::<T>(bytes).is_ok()
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CborError> {
    // ciborium needs a buffer for the longest text. To clear a large one takes longer than to decode most values.
    if bytes.len() <= SHORT
        && let Ok(value) = read_with(bytes, &mut [0; SHORT])
    {
        return Ok(value);
    }
    read_with(bytes, &mut [0; 4096])
}

fn read_with<T: DeserializeOwned>(bytes: &[u8], buffer: &mut [u8]) -> Result<T, CborError> {
    use ciborium::de::Error as E;
    let mut rest = bytes;
    // This reads at most `READ_DEPTH_MAX` levels.
    let de::Textual { inner: value, .. } =
        ciborium::de::from_reader_with_buffer(&mut rest, buffer).map_err(|e| match e {
            E::Io(_) => CborError::Short,
            E::Syntax(at) => CborError::Syntax(at),
            E::Semantic(_, message) => CborError::Shape(message),
            E::RecursionLimitExceeded => CborError::Depth,
        })?;
    if rest.is_empty() {
        Ok(value)
    } else {
        Err(CborError::Trailing(rest.len()))
    }
}

/// Appends a value to `out`. After an error `out` may end with a part of it.
pub(crate) fn write_to<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
    write_bounded(value, out).map(drop)
}

/// As [`write_to`], for stored values such as states: refuses a value that could not be decoded as `T` again.
pub(crate) fn write_kept<T: Serialize + DeserializeOwned>(value: &T, out: &mut Vec<u8>) -> Result<(), Error> {
    let start = out.len();
    let notes = write_bounded(value, out)?;
    read_back::check::<T>(&out[start..], notes)
}

fn write_bounded<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<ser::Notes, Error> {
    let start = out.len();
    let notes = write_around(value, out)?;
    if !(notes.deep.get() && is_too_deep(&out[start..])) {
        Ok(notes)
    } else {
        Err(Error::invalid_request(format!(
            "a {} nests more than {DEPTH_MAX} arrays and maps in each other",
            std::any::type_name::<T>()
        )))
    }
}

fn write_around<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<ser::Notes, Error> {
    let notes = ser::Notes::default();
    ciborium::into_writer(&ser::Textual::outermost(value, &notes), out).map_err(|e| match e {
        ciborium::ser::Error::Io(error) => Error::internal(error),
        ciborium::ser::Error::Value(message) => Error::internal(format!("not serializable: {message}")),
    })?;
    Ok(notes)
}

/// As [`to_vec`], for an envelope around values whose nesting was checked before. The result may nest deeper than
/// [`DEPTH_MAX`].
///
/// # Errors
/// When the value cannot be serialized.
pub fn encode_around<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    write_around(value, &mut out)?;
    Ok(out)
}

/// Whether a value that was just written exceeds the maximum nesting.
fn is_too_deep(bytes: &[u8]) -> bool {
    matches!(
        ciborium::de::from_reader_with_recursion_limit::<IgnoredAny, _>(bytes, DEPTH_MAX),
        Err(ciborium::de::Error::RecursionLimitExceeded)
    )
}

/// Encodes a value.
///
/// # Errors
/// When the value cannot be serialized, or nests deeper than [`DEPTH_MAX`].
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut out = Vec::with_capacity(32);
    write_to(value, &mut out)?;
    Ok(out)
}

/// Decodes a result or an input, coerced like arguments.
///
/// # Errors
/// `actor.invalid_request` naming what does not fit.
pub fn decode<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, Error> {
    from_slice(bytes).map_err(|error| {
        let expected = std::any::type_name::<T>();
        Error::new(
            group::ACTOR,
            code::INVALID_REQUEST,
            format!("{what} is not a {expected}: {error}"),
        )
    })
}
