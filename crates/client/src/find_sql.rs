//! Converts the rows of a search's SQL, by the rules of `c.sql()`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value as Cbor;
use clinch_types::find::BLOB_MARKER;
use serde::de::DeserializeOwned;
use serde_json::Value;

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
