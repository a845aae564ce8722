//! Shows the rows of SQL in the types that JSON has. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value;
use clinch_actor::stored::Selected;
use clinch_types::find::{BLOB_MARKER, Found};

/// Adds the rows, each as a map by the names of the columns.
pub(super) fn show(Selected { columns, rows }: Selected, found: &mut Found<Value>) {
    let named = |values: Vec<Value>| {
        let names = columns.iter().cloned().map(Value::Text);
        Value::Map(names.zip(values.into_iter().map(shown_cell)).collect())
    };
    found.rows = rows.into_iter().map(named).collect();
    found.columns = columns;
}

/// A value of SQL in the types that JSON has.
pub fn shown_cell(value: Value) -> Value {
    match value {
        Value::Bytes(bytes) => Value::Array(vec![BLOB_MARKER.into(), STANDARD.encode(bytes).into()]),
        Value::Float(number) if !number.is_finite() => Value::Text(number.to_string()),
        other => other,
    }
}
