//! Converts between the values of CBOR and those of SQLite.
//!
//! Invariant: a parameter is bound as a value, and never becomes part of the statement's text.

use ciborium::Value;
use rusqlite::Statement;
use rusqlite::types::ValueRef;

use crate::Error;
use crate::versions::parameter;

/// Binds a list by position, a map by name, null as no parameters, and any other value as the only one.
pub(crate) fn bind(statement: &mut Statement<'_>, parameters: &Value) -> Result<(), Error> {
    let wanted = statement.parameter_count();
    let list = match parameters {
        Value::Map(named) => return (1..=wanted).try_for_each(|at| bind_named(statement, at, named)),
        Value::Array(list) => &list[..],
        Value::Null => &[],
        one => std::slice::from_ref(one),
    };
    if list.len() != wanted {
        return Err(Error::Parameters(format!(
            "the statement has {wanted} parameters, but {} are given: pass one value for each, as a tuple, and a list as JSON text \
             for `json_each(?)`",
            list.len()
        )));
    }
    (1..)
        .zip(list)
        .try_for_each(|(at, value)| bind_one(statement, at, value))
}

fn bind_named(statement: &mut Statement<'_>, at: usize, named: &[(Value, Value)]) -> Result<(), Error> {
    let name = statement.parameter_name(at).unwrap_or("?");
    let fits = |key: &Value| key.as_text().is_some_and(|key| key == name || key == &name[1..]);
    match named.iter().find(|(key, _)| fits(key)) {
        Some((_, value)) => bind_one(statement, at, value),
        None => Err(Error::Parameters(format!(
            "parameter {at} is {name}, and no field has that name: write :field, or pass a tuple"
        ))),
    }
}

pub(crate) fn bind_one(statement: &mut Statement<'_>, at: usize, value: &Value) -> Result<(), Error> {
    let unfit = |what: &str| Error::Parameters(format!("parameter {at} is {what}"));
    let value = match value {
        Value::Null => ValueRef::Null,
        Value::Bool(value) => ValueRef::Integer((*value).into()),
        Value::Integer(value) => ValueRef::Integer(i64::try_from(*value).map_err(|_| {
            let value = i128::from(*value);
            unfit(&format!(
                "{value}, and SQL has integers of 64 bits with a sign: pass it as text"
            ))
        })?),
        Value::Float(value) => ValueRef::Real(*value),
        Value::Text(text) => ValueRef::Text(text.as_bytes()),
        Value::Bytes(bytes) => ValueRef::Blob(bytes),
        Value::Array(_) => {
            return Err(unfit(
                "a list, which SQL does not have: pass it as JSON text, as for `IN (SELECT value FROM json_each(?))`. A BLOB is a \
                 `Vec<u8>`, or `[\"$Uint8Array\", BASE64]` in JSON",
            ));
        }
        Value::Tag(_, inner) if inner.is_bytes() && !matches!(value, Value::Tag(2 | 3, _)) => {
            return bind_one(statement, at, inner);
        }
        _ => {
            return Err(unfit(
                "a map or a large integer, which SQL does not have: pass it as text, such as JSON",
            ));
        }
    };
    Ok(statement.raw_bind_parameter(at, parameter(value))?)
}

/// A value of a row, and the bytes with which it counts towards the limit of a result.
pub(crate) fn read(value: ValueRef<'_>) -> (Value, usize) {
    const FIXED: usize = 8;
    match value {
        ValueRef::Null => (Value::Null, FIXED),
        ValueRef::Integer(value) => (value.into(), FIXED),
        ValueRef::Real(value) => (value.into(), FIXED),
        ValueRef::Text(text) => (
            String::from_utf8_lossy(text).into_owned().into(),
            FIXED + text.len(),
        ),
        ValueRef::Blob(bytes) => (bytes.into(), FIXED + bytes.len()),
    }
}
