//! One encoding for equal values. A `HashMap` writes its entries in another order in each process.

use std::borrow::Cow;

use ciborium::Value;

/// The same value, with the entries of each map in the order of their encoded keys. Bytes that are not CBOR stay as they are.
pub fn with_sorted_maps(bytes: &[u8]) -> Cow<'_, [u8]> {
    // The head of a map with at least two entries.
    let may_have_map = bytes.iter().any(|byte| (0xa2..=0xbf).contains(byte));
    let sorted = may_have_map.then(|| {
        let mut value = super::value(bytes).ok()?;
        sort(&mut value);
        encoded(&value)
    });
    sorted.flatten().map_or(Cow::Borrowed(bytes), Cow::Owned)
}

/// The items of all lists in a value, at any depth, each with sorted maps.
pub(crate) fn list_items(bytes: &[u8]) -> Vec<Vec<u8>> {
    let (mut items, mut left) = (Vec::new(), Vec::from_iter(super::value(bytes)));
    left.iter_mut().for_each(sort);
    while let Some(value) = left.pop() {
        match value {
            Value::Array(list) => {
                items.extend(list.iter().filter_map(encoded));
                left.extend(list);
            }
            Value::Tag(_, inner) => left.push(*inner),
            Value::Map(entries) => left.extend(entries.into_iter().map(|(_, value)| value)),
            _ => {}
        }
    }
    items
}

/// The encoding of a value with sorted maps.
pub(super) fn sorted(mut value: Value) -> Vec<u8> {
    sort(&mut value);
    encoded(&value).unwrap_or_default()
}

pub(super) fn encoded(value: &Value) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).ok().map(|()| bytes)
}

fn sort(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(sort),
        Value::Tag(_, inner) => sort(inner),
        Value::Map(entries) => {
            entries.iter_mut().for_each(|(_, value)| sort(value));
            entries.sort_by_cached_key(|(key, _)| encoded(key));
        }
        _ => {}
    }
}
