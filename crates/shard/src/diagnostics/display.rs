//! Builds the CBOR values with which operators are shown what an actor has.
//!
//! Not here: what is shown (`shard::inspect`, `regions::copies::contents`).

use ciborium::Value;

/// A map with these members.
pub(crate) fn map(members: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    Value::Map(
        members
            .into_iter()
            .map(|(name, value)| (name.into(), value))
            .collect(),
    )
}

/// Decodes stored CBOR for display. Bytes that cannot be decoded are shown as null.
pub(crate) fn value(bytes: &[u8]) -> Value {
    clinch_actor::decode::<clinch_actor::Any>("a stored value", bytes).map_or(Value::Null, |any| any.0)
}
