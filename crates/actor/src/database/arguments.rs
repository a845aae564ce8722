//! Converts Rust values to the arguments of SQL in searches and views, by the rules of `c.sql()`.

use ciborium::Value;
use clinch_types::ActorError;
use clinch_types::find::{Argument, invalid};
use serde::Serialize;

use super::parameters::value_of;

/// A tuple gives several arguments, `()` none, and any other value one.
pub fn arguments(values: &impl Serialize) -> Result<Vec<Argument>, ActorError> {
    let arguments = value_of(values).ok().and_then(|values| match values {
        Value::Null => Some(Vec::new()),
        Value::Array(list) => list.into_iter().map(argument).collect(),
        one => argument(one).map(|one| vec![one]),
    });
    let text = "the SQL needs a tuple of texts, bytes, booleans, floats, `None` and integers that fit an `i64`: pass other values as text, \
                and a list as JSON text to `IN (SELECT value FROM json_each(?))`";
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
        // The tags 2 and 3 are those of large integers.
        Value::Tag(tag, inner) if !matches!(tag, 2 | 3) => Argument::Blob((*inner).into_bytes().ok()?),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_is_refused_unless_it_has_bytes() {
        assert_eq!(arguments(&(vec![1_u8],)).unwrap(), [Argument::Blob(vec![1])]);
        for ids in [vec![1_i64], Vec::new()] {
            assert!(arguments(&(ids,)).unwrap_err().message.contains("json_each"));
        }
    }

    #[test]
    fn blob_has_a_marker_in_json_and_other_lists_are_refused() {
        let (blob, json) = (Argument::Blob(vec![1, 2, 255]), r#"["$Uint8Array","AQL/"]"#);
        assert_eq!(serde_json::to_string(&blob).unwrap(), json);
        assert_eq!(serde_json::from_str::<Argument>(json).unwrap(), blob);
        for list in ["[1,2]", "[]", r#"["a","AQL/"]"#] {
            let error = serde_json::from_str::<Argument>(list).unwrap_err();
            assert!(error.to_string().contains("json_each"), "{error}");
        }
    }
}
