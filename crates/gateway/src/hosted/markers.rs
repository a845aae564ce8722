//! The arguments from Rust for RivetKit's JavaScript from 2.3 on. It takes only the values of JSON, and reads `["$x", y]` as a marker for
//! others, also if that is the list of the arguments.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value;
use clinch_types::{ActorError, code, group};

use crate::codec::cbor::tag;

/// Converts the body of a request.
pub(super) fn with_markers(body: &[u8]) -> Result<Vec<u8>, ActorError> {
    let mut value: Value = ciborium::from_reader(body).map_err(refusal)?;
    mark(&mut value)?;
    let mut marked = Vec::with_capacity(body.len());
    ciborium::into_writer(&value, &mut marked).map_err(refusal)?;
    Ok(marked)
}

/// The decoder has bounded the depth.
fn mark(value: &mut Value) -> Result<(), ActorError> {
    match value {
        Value::Bytes(bytes) => {
            *value = Value::Array(vec!["$Uint8Array".into(), STANDARD.encode(bytes).into()])
        }
        Value::Tag(tag::UINT8_ARRAY, bytes) if bytes.is_bytes() => {
            *value = std::mem::replace(&mut **bytes, Value::Null);
            mark(value)?;
        }
        Value::Tag(number, _) => {
            return Err(refusal(format!(
                "a TypeScript actor cannot receive a value with the CBOR tag {number}, such as a date or an integer of over 64 bits: pass text"
            )));
        }
        Value::Array(items) => {
            if let [Value::Text(first), _] = items.as_mut_slice()
                && first.starts_with('$')
            {
                first.insert(0, '$');
            }
            items.iter_mut().try_for_each(mark)?;
        }
        Value::Map(entries) => {
            for (key, field) in entries {
                if let Some(number) = key.as_integer() {
                    *key = Value::Text(i128::from(number).to_string());
                }
                if !key.is_text() {
                    return Err(refusal(
                        "a TypeScript actor can receive a map only if its keys are texts or integers: pass a list of pairs",
                    ));
                }
                mark(field)?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn refusal(reason: impl std::fmt::Display) -> ActorError {
    ActorError::new(
        group::ACTOR,
        code::INVALID_REQUEST,
        format!("arguments: {reason}"),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Decodes the result as the runner does.
    fn received(value: &Value) -> Result<serde_json::Value, ActorError> {
        let mut body = Vec::new();
        ciborium::into_writer(value, &mut body).unwrap();
        Ok(ciborium::from_reader(with_markers(&body)?.as_slice()).unwrap())
    }

    #[test]
    fn only_a_pair_that_looks_like_a_marker_is_escaped() {
        let sent = json!({ "args": ["$5", [["$$6", 0.1], ["$7"], ["tea", "$8"], u64::MAX]] });
        let marked = json!({ "args": ["$$5", [["$$$6", 0.1], ["$7"], ["tea", "$8"], u64::MAX]] });
        assert_eq!(received(&Value::serialized(&sent).unwrap()).unwrap(), marked);
    }

    #[test]
    fn bytes_and_integer_keys_become_values_of_json() {
        let bytes = Value::Bytes(vec![1, 2, 255]);
        let tagged = Value::Tag(tag::UINT8_ARRAY, Box::new(bytes.clone()));
        let sent = Value::Map(vec![(Value::from(-7), bytes), ("tagged".into(), tagged)]);
        let marker = json!(["$Uint8Array", "AQL/"]);
        assert_eq!(
            received(&sent).unwrap(),
            json!({ "-7": marker, "tagged": marker })
        );
    }

    #[test]
    fn other_values_are_refused_with_a_remedy() {
        let date = Value::Tag(tag::DATE_EPOCH, Box::new(5.into()));
        let map = Value::Map(vec![(true.into(), Value::Null)]);
        for (value, remedy) in [(date, "pass text"), (map, "pass a list of pairs")] {
            assert!(received(&value).unwrap_err().message.ends_with(remedy));
        }
    }
}
