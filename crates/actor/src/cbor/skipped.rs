//! Finds the fields of a stored value that its type skips. They are lost when the value is written again.
//!
//! Invariant: a value that fits its type is decoded once. It is also encoded once if it has tagged, untagged or flattened parts.
//! Not here: observing the deserializer (`trace`).

use std::collections::{BTreeMap, BTreeSet};

use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::trace::{self, Trace};
use super::{CborError, encode_around, from_slice_strict};

/// Most fields that are probed in one value. Each probe decodes the whole value.
const PROBES_MAX: usize = 8;
/// The value of a field that is probed.
const PROBE: &str = "\u{1}a probe for a skipped field\u{1}";

/// Decodes a stored value. Also returns the paths of the fields that `T` skips. An error names the field that does not fit.
pub(crate) fn read<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(T, Vec<String>), CborError> {
    let traced = || trace::fields(|| from_slice_strict::<T>(bytes)).1;
    let (decoded, signs) = trace::signs(|| from_slice_strict::<T>(bytes));
    let value = decoded.map_err(|error| match traced().failed_at {
        Some(path) if !path.is_empty() => CborError::Shape(format!("in `{path}`: {error}")),
        _ => error,
    })?;
    let again = signs.has_buffered.then(|| encode_around(&value).ok()).flatten();
    let again = again.filter(|again| !is_permutation(again, bytes));
    if !signs.has_ignored && again.is_none() {
        return Ok((value, Vec::new()));
    }
    let mut trace = traced();
    if let Some(again) = again {
        probe_missing::<T>(bytes, &again, &mut trace);
    }
    Ok((value, trace.skipped.into_iter().collect()))
}

/// Runs the decoding of arguments. Also returns the names of the fields that it skips.
pub(crate) fn in_arguments<T>(decode: impl FnOnce() -> T) -> (T, Vec<String>) {
    let (decoded, trace) = trace::fields(decode);
    (decoded, trace.skipped.into_iter().collect())
}

/// Whether both have the same bytes, in any order. A `HashMap` is written in another order each time.
fn is_permutation(one: &[u8], other: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0u32; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    one.len() == other.len() && (one == other || counts(one) == counts(other))
}

/// Adds the fields that serde has skipped in its buffers. A stored field that is not written `again` may also be an alias, or be left out
/// for its value. So it gets another value: it is skipped only if that has no effect.
fn probe_missing<T: Serialize + DeserializeOwned>(bytes: &[u8], again: &[u8], trace: &mut Trace) {
    let (Ok(mut stored), Ok(again)) = (super::value(bytes), super::value(again)) else {
        return;
    };
    let mut missing = Missing {
        declared: &trace.declared,
        steps: Vec::new(),
        names: Vec::new(),
        found: BTreeMap::new(),
    };
    missing.compare(&stored, &again);
    let is_known = |path: &String| {
        let name = path.rsplit('.').next();
        trace.skipped.iter().any(|known| known.rsplit('.').next() == name)
    };
    let found = missing.found.into_iter().filter(|(path, _)| !is_known(path));
    for (path, steps) in found.take(PROBES_MAX).collect::<Vec<_>>() {
        let Some(original) = replace(&mut stored, &steps, PROBE.into()) else {
            continue;
        };
        let probed = encode_around(&stored).ok();
        let probed = probed.and_then(|bytes| encode_around(&from_slice_strict::<T>(&bytes).ok()?).ok());
        if probed.is_some_and(|bytes| !bytes.windows(PROBE.len()).any(|part| part == PROBE.as_bytes())) {
            trace.skipped.insert(path);
        }
        replace(&mut stored, &steps, original);
    }
}

/// Replaces the value at these positions in arrays and maps.
fn replace(mut value: &mut Value, steps: &[usize], new: Value) -> Option<Value> {
    for &step in steps {
        value = match value {
            Value::Array(items) => items.get_mut(step)?,
            Value::Map(entries) => &mut entries.get_mut(step)?.1,
            _ => return None,
        };
    }
    Some(std::mem::replace(value, new))
}

/// The search for stored fields that are not written again.
struct Missing<'a> {
    declared: &'a BTreeSet<&'static str>,
    /// The positions that lead to the values being compared.
    steps: Vec<usize>,
    /// The declared fields among them. Other names may be keys of the user's data.
    names: Vec<&'static str>,
    /// The positions of the first field with each path.
    found: BTreeMap<String, Vec<usize>>,
}

impl Missing<'_> {
    fn compare(&mut self, stored: &Value, again: &Value) {
        match (stored, again) {
            (Value::Array(stored), Value::Array(again)) => {
                for (step, (stored, again)) in stored.iter().zip(again).enumerate() {
                    self.steps.push(step);
                    self.compare(stored, again);
                    self.steps.pop();
                }
            }
            (Value::Map(stored), Value::Map(again)) => self.compare_maps(stored, again),
            _ => {}
        }
    }

    fn compare_maps(&mut self, stored: &[(Value, Value)], again: &[(Value, Value)]) {
        fn key_of(key: &Value) -> (Option<&str>, Option<i128>) {
            (key.as_text(), key.as_integer().map(i128::from))
        }
        let again: BTreeMap<_, _> = again.iter().map(|(key, value)| (key_of(key), value)).collect();
        for (step, (key, value)) in stored.iter().enumerate() {
            self.steps.push(step);
            match (again.get(&key_of(key)), key.as_text()) {
                (Some(again), name) => {
                    let depth = self.names.len();
                    self.names.extend(name.and_then(|name| self.declared.get(name)));
                    self.compare(value, again);
                    self.names.truncate(depth);
                }
                (None, Some(name)) if self.found.len() < 8 * PROBES_MAX => {
                    let path = [&self.names[..], &[&trace::short(name)]].concat().join(".");
                    self.found.entry(path).or_insert_with(|| self.steps.clone());
                }
                (None, _) => {}
            }
            self.steps.pop();
        }
    }
}
