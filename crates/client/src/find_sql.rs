//! Converts the arguments and the rows of a search's SQL, by the rules of `c.sql()`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value as Cbor;
use clinch_types::find::{Argument, BLOB_MARKER};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A tuple gives several arguments, `()` none, and any other value one. An error continues the words "the SQL".
pub(crate) fn arguments(values: &impl Serialize) -> Result<Vec<Argument>, String> {
    let values = clinch_actor::encode(values)
        .ok()
        .and_then(|bytes| ciborium::from_reader::<Cbor, _>(&bytes[..]).ok());
    let arguments = values.and_then(|values| match values {
        Cbor::Null => Some(Vec::new()),
        Cbor::Array(list) => list.into_iter().map(argument).collect(),
        one => argument(one).map(|one| vec![one]),
    });
    arguments.ok_or_else(|| {
        "needs a tuple of texts, bytes, booleans, floats, `None` and integers that fit an `i64`: pass other values as text"
            .to_owned()
    })
}

fn argument(value: Cbor) -> Option<Argument> {
    Some(match value {
        Cbor::Null => Argument::Null,
        Cbor::Bool(value) => Argument::Bool(value),
        Cbor::Integer(number) => Argument::Integer(i64::try_from(number).ok()?),
        Cbor::Float(number) => Argument::Real(number),
        Cbor::Text(text) => Argument::Text(text),
        Cbor::Bytes(bytes) => Argument::Blob(bytes),
        // serde writes a `Vec<u8>` as a list.
        list @ Cbor::Array(_) => Argument::Blob(list.deserialized().ok()?),
        // The tags 2 and 3 are those of large integers.
        Cbor::Tag(tag, inner) if !matches!(tag, 2 | 3) => Argument::Blob((*inner).into_bytes().ok()?),
        _ => return None,
    })
}

/// Reads one of [`Found::rows`](clinch_types::find::Found::rows).
pub(crate) fn row<T: DeserializeOwned>(columns: &[String], row: &Value) -> Result<T, String> {
    let value = |column: &String| match &row[column.as_str()] {
        blob if blob[0] == BLOB_MARKER => {
            let bytes = STANDARD.decode(blob[1].as_str().unwrap_or_default());
            bytes.map(Cbor::Bytes).map_err(|error| error.to_string())
        }
        other => Cbor::serialized(other).map_err(|error| error.to_string()),
    };
    let values = columns.iter().map(value).collect::<Result<_, _>>()?;
    clinch_actor::database::read_row(columns, values)
}
