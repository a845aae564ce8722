//! Converts Rust values to the arguments of SQL in searches and views, by the rules of `c.sql()`.

use ciborium::Value;
use clinch_types::ActorError;
use clinch_types::find::{Argument, invalid};
use serde::Serialize;

/// A tuple gives several arguments, `()` none, and any other value one.
pub fn arguments(values: &impl Serialize) -> Result<Vec<Argument>, ActorError> {
    let values = crate::encode(values)
        .ok()
        .and_then(|bytes| ciborium::from_reader::<Value, _>(&bytes[..]).ok());
    let arguments = values.and_then(|values| match values {
        Value::Null => Some(Vec::new()),
        Value::Array(list) => list.into_iter().map(argument).collect(),
        one => argument(one).map(|one| vec![one]),
    });
    let text = "the SQL needs a tuple of texts, bytes, booleans, floats, `None` and integers that fit an `i64`: pass other values as text";
    arguments.ok_or_else(|| invalid(text.to_owned()))
}

fn argument(value: Value) -> Option<Argument> {
    Some(match value {
        Value::Null => Argument::Null,
        Value::Bool(value) => Argument::Bool(value),
        Value::Integer(number) => Argument::Integer(i64::try_from(number).ok()?),
        Value::Float(number) => Argument::Real(number),
        Value::Text(text) => Argument::Text(text),
        Value::Bytes(bytes) => Argument::Blob(bytes),
        // serde writes a `Vec<u8>` as a list.
        list @ Value::Array(_) => Argument::Blob(list.deserialized().ok()?),
        // The tags 2 and 3 are those of large integers.
        Value::Tag(tag, inner) if !matches!(tag, 2 | 3) => Argument::Blob((*inner).into_bytes().ok()?),
        _ => return None,
    })
}
