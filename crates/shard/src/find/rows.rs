//! Shows the rows of SQL in the types that JSON has. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value;
use clinch_actor::database::named;
use clinch_types::find::BLOB_MARKER;

/// A row as a map by the names of its columns.
pub fn shown_row(columns: &[String], values: Vec<Value>) -> Value {
    named(columns, values.into_iter().map(shown))
}

fn shown(value: Value) -> Value {
    match value {
        Value::Bytes(bytes) => Value::Array(vec![BLOB_MARKER.into(), STANDARD.encode(bytes).into()]),
        Value::Float(number) if !number.is_finite() => Value::Text(number.to_string()),
        other => other,
    }
}
