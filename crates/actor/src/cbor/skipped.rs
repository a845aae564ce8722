//! Finds the fields of a stored value that its type skips. Writing the decoded value again would delete them.
//!
//! Invariant: a value that fits its type is decoded once. It is also encoded once if it has tagged, untagged or flattened parts.
//! Not here: observing the deserializer (`trace`), keeping such fields (`unknown`).

use std::collections::{BTreeMap, BTreeSet};

use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::sorted::encoded;
use super::trace::{self, Place, Skipped};
use super::{CborError, encode_around, from_slice_strict};

/// Most fields that are probed in one value. Each probe decodes the whole value.
const PROBES_MAX: usize = 64;

/// Whether bytes decode as some type.
pub(crate) type Fits = fn(&[u8]) -> bool;

/// Decodes a stored value. Also returns the fields that `T` skips and does not write. An error names the field that does not fit.
pub(super) fn read<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(T, Skipped), CborError> {
    let traced = || trace::fields(|| from_slice_strict::<T>(bytes)).1;
    let (decoded, signs) = trace::signs(|| from_slice_strict::<T>(bytes));
    let value = decoded.map_err(|error| match traced().failed_at {
        Some(path) if !path.is_empty() => CborError::Shape(format!("in `{path}`: {error}")),
        _ => error,
    })?;
    let again = signs.is_any().then(|| encode_around(&value).ok()).flatten();
    let again = again.filter(|again| !is_permutation(again, bytes));
    let Some((Ok(stored), Ok(again))) = again.map(|again| (super::value(bytes), super::value(&again))) else {
        return Ok((value, Skipped::new()));
    };
    let trace = traced();
    let missing = Missing::search(&stored, &again, &trace.declared);
    // serde writes some fields that it never reads, such as those with `skip_deserializing`.
    let written: BTreeSet<String> = fields_of(&again)
        .into_keys()
        .filter_map(|mut path| path.pop())
        .collect();
    let mut skipped = trace.skipped;
    skipped.retain(|_, field| {
        !written.contains(&field.name) || missing.values().any(|(other, _)| other.name == field.name)
    });
    if signs.has_buffered {
        // A stored field that is not written again may also be an alias, or be left out for its value.
        let mut has_found = false;
        for (number, (path, (field, steps))) in missing.into_iter().enumerate() {
            let is_skipped = match number < PROBES_MAX {
                true => is_skipped(&stored, &steps, super::fits_strictly::<T>),
                false => has_found,
            };
            if is_skipped {
                has_found = true;
                let known = skipped.entry(path).or_insert_with(|| field.clone());
                known.places.extend(field.places);
            }
        }
    }
    Ok((value, skipped))
}

/// Runs a decoding. Also returns whether it may have skipped a field.
pub(crate) fn may_skip<T>(decode: impl FnOnce() -> T) -> (T, bool) {
    let (decoded, signs) = trace::signs(decode);
    (decoded, signs.is_any())
}

/// The name of a field of `old` that its reader has skipped, and that `new` lacks. This needs no encoding of the reader's type.
pub(crate) fn deleted_by(old: &[u8], new: &[u8], fits: Fits) -> Option<String> {
    let (stored, new) = (super::value(old).ok()?, super::value(new).ok());
    let kept = new.as_ref().map(fields_of).unwrap_or_default();
    let mut missing: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (mut path, steps) in fields_of(&stored) {
        if !kept.contains_key(&path) {
            missing.entry(path.pop()?).or_insert(steps);
        }
    }
    if missing.is_empty() {
        return None;
    }
    let ((_, trace), signs) = trace::signs(|| trace::fields(|| fits(old)));
    let mut traced = trace.skipped.into_values().map(|field| field.name);
    traced.find(|name| missing.contains_key(name)).or_else(|| {
        let mut probed = missing
            .into_iter()
            .take(if signs.has_buffered { PROBES_MAX } else { 0 });
        let found =
            probed.find(|(_, steps)| is_in_struct(&stored, steps, fits) && is_skipped(&stored, steps, fits));
        found.map(|(name, _)| name)
    })
}

/// Runs the decoding of arguments. Also returns the names of the fields that it skips.
pub(crate) fn in_arguments<T>(decode: impl FnOnce() -> T) -> (T, Vec<String>) {
    let (decoded, trace) = trace::fields(decode);
    (decoded, trace::listed(&trace.skipped))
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

/// Whether the reader skips the field at these positions. serde's buffers hide that from the deserializer, so the field is given
/// twice: a struct refuses that if it knows the name. The second value fits hardly any type, so a map refuses it too.
fn is_skipped(stored: &Value, steps: &[usize], fits: Fits) -> bool {
    fits_with(stored, steps, fits, |entries, at| {
        let misfit = Value::Map(vec![(Value::Array(Vec::new()), Value::Null)]);
        entries.push((entries[at].0.clone(), misfit));
    })
}

/// Whether the reader knows any name beside the field at these positions. If not, it reads a map, whose keys are data.
fn is_in_struct(stored: &Value, steps: &[usize], fits: Fits) -> bool {
    !fits_with(stored, steps, fits, |entries, _| entries.extend_from_within(..))
}

/// Whether a value still fits after a change of the map that has the entry at these positions.
fn fits_with(
    stored: &Value,
    steps: &[usize],
    fits: Fits,
    change: fn(&mut Vec<(Value, Value)>, usize),
) -> bool {
    let changed = || {
        let (mut whole, (at, steps)) = (stored.clone(), steps.split_last()?);
        let mut value = &mut whole;
        for &step in steps {
            value = match value {
                Value::Array(items) => items.get_mut(step)?,
                Value::Map(entries) => &mut entries.get_mut(step)?.1,
                _ => return None,
            };
        }
        change(value.as_map_mut()?, *at);
        encoded(&whole)
    };
    changed().is_some_and(|bytes| fits(&bytes))
}

/// The paths of all entries whose key is text, each with the positions of the first such entry.
fn fields_of(value: &Value) -> BTreeMap<Vec<String>, Vec<usize>> {
    type Found = BTreeMap<Vec<String>, Vec<usize>>;
    fn add(value: &Value, path: &mut Vec<String>, steps: &mut Vec<usize>, found: &mut Found) {
        let items = value.as_array().into_iter().flatten().map(|item| (None, item));
        let entries = value.as_map().into_iter().flatten();
        for (step, (name, inner)) in items
            .chain(entries.map(|(key, inner)| (key.as_text(), inner)))
            .enumerate()
        {
            let depth = path.len();
            steps.push(step);
            path.extend(name.map(trace::short));
            if name.is_some() && !found.contains_key(path) {
                found.insert(path.clone(), steps.clone());
            }
            add(inner, path, steps, found);
            path.truncate(depth);
            steps.pop();
        }
    }
    let mut found = Found::new();
    add(value, &mut Vec::new(), &mut Vec::new(), &mut found);
    found
}

/// The search for stored fields that are not written again.
struct Missing<'a> {
    declared: &'a BTreeSet<&'static str>,
    /// The positions that lead to the values being compared.
    steps: Vec<usize>,
    /// The declared fields among them. Other names may be keys of the user's data.
    names: Vec<&'static str>,
    /// The fields by their path, each with the positions of the first one.
    found: BTreeMap<String, (trace::Field, Vec<usize>)>,
}

impl<'a> Missing<'a> {
    fn search(
        stored: &Value,
        again: &Value,
        declared: &'a BTreeSet<&'static str>,
    ) -> BTreeMap<String, (trace::Field, Vec<usize>)> {
        let mut missing = Self {
            declared,
            steps: Vec::new(),
            names: Vec::new(),
            found: BTreeMap::new(),
        };
        missing.compare(stored, again);
        missing.found
    }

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
        let again: BTreeMap<_, _> = again.iter().map(|(key, value)| (encoded(key), value)).collect();
        for (step, (key, value)) in stored.iter().enumerate() {
            self.steps.push(step);
            match (again.get(&encoded(key)), key.as_text()) {
                (Some(again), name) => {
                    let depth = self.names.len();
                    self.names.extend(name.and_then(|name| self.declared.get(name)));
                    self.compare(value, again);
                    self.names.truncate(depth);
                }
                (None, Some(name)) => {
                    let name = trace::short(name);
                    let path = [&self.names[..], &[&name]].concat().join(".");
                    let first = || (trace::Field::named(name), self.steps.clone());
                    let (field, _) = self.found.entry(path).or_insert_with(first);
                    field.places.insert(Place::at(self.steps[0], self.steps.len()));
                }
                (None, None) => {}
            }
            self.steps.pop();
        }
    }
}
