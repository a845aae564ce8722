//! Keeps the fields of a stored state that the running code does not know.
//!
//! Invariant: a write keeps all these fields, or it fails. Only the setting `drop-unknown-fields` lets it delete them.
//! Not here: finding them (`skipped`), KV values and items of collections (`context::partial_reads`).

use std::collections::{BTreeMap, BTreeSet};

use ciborium::Value;
use clinch_types::{code, group, planted};
use serde::Serialize;
use serde::de::value::Error as Stop;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};

use super::sorted::{encoded, sorted};
use super::trace::{self, Place, Skipped};
use super::{CborError, encode_around, skipped};
use crate::Error;

/// The key of an entry of the state's map, encoded.
type Name = Vec<u8>;

/// The fields that the code skipped when the actor woke and its state was decoded.
#[derive(Debug)]
pub struct UnknownFields {
    actor_type: &'static str,
    /// Whether `drop-unknown-fields` allows a write to delete them.
    may_drop: bool,
    paths: Vec<String>,
    stored: Vec<u8>,
    /// The state as the code encodes it before any turn has run.
    seen: Vec<u8>,
    /// `None` if the state counts as one field, as an enum or a list does.
    fields: Option<Fields>,
}

/// The top-level fields of a stored state.
#[derive(Debug)]
struct Fields {
    names: BTreeSet<Name>,
    parts: Vec<Part>,
}

/// Stored top-level fields with unknown data. They are written back as stored, unless the code changes the values that it read from them.
#[derive(Debug, Default)]
struct Part {
    /// The path of one skipped field, for error messages.
    path: String,
    stored: Vec<(Value, Value)>,
    /// How the code encodes these fields while it has not changed them. Maps are sorted, so that the bytes can be compared.
    seen: BTreeMap<Name, Vec<u8>>,
    /// Whether a new field may be one of these under another name. Code with an `alias` cannot decode a state that has both names.
    may_be_renamed: bool,
}

/// Decodes a stored state, and notes what `T` skips of it.
pub(crate) fn read<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    actor_type: &'static str,
    may_drop: bool,
) -> Result<(T, Option<UnknownFields>), CborError> {
    let (value, skipped) = skipped::read::<T>(bytes)?;
    if skipped.is_empty() || planted!("fields-dropped") {
        return Ok((value, None));
    }
    let seen = encode_around(&value).map_err(|error| CborError::Shape(error.to_string()))?;
    let fields = match (super::value(bytes)?, super::value(&seen)?) {
        (Value::Map(stored), Value::Map(seen)) if has_fields::<T>() => {
            Some(Fields::new(stored, seen, &skipped))
        }
        _ => None,
    };
    let unknown = UnknownFields {
        actor_type,
        may_drop,
        paths: trace::listed(&skipped),
        stored: bytes.to_vec(),
        seen,
        fields,
    };
    Ok((value, Some(unknown)))
}

impl UnknownFields {
    /// The paths of the first skipped fields, such as `address.zip`.
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// Whether some changes of the state would fail. If not, all these fields are written back.
    pub fn refuses_changes(&self) -> bool {
        let Some(fields) = &self.fields else { return true };
        let adds_name =
            |seen: Vec<(Value, Value)>| seen.iter().any(|(key, _)| !fields.names.contains(&name_of(key)));
        fields.parts.iter().any(|part| !part.seen.is_empty()) || entries_of(&self.seen).is_none_or(adds_name)
    }

    /// Adds these fields to a state that the code has encoded.
    ///
    /// # Errors
    /// `actor.state_too_new` if the code has changed a value that contains a skipped field, or may have renamed such a field.
    pub fn keep_in(&self, state: Vec<u8>) -> Result<Vec<u8>, Error> {
        if state == self.seen {
            return Ok(self.stored.clone());
        }
        let Some((fields, entries)) = self.fields.as_ref().zip(entries_of(&state)) else {
            if super::with_sorted_maps(&state) == super::with_sorted_maps(&self.seen) {
                return Ok(self.stored.clone());
            }
            self.refuse(&self.paths[0], "changing the state would delete it")?;
            return Ok(state);
        };
        let mut left: BTreeMap<Name, usize> = entries.iter().map(|(key, _)| name_of(key)).zip(0..).collect();
        // The order of a map may matter, so a stored entry goes to the position of the entry that it replaces.
        let mut places: Vec<Vec<(Value, Value)>> = entries.into_iter().map(|entry| vec![entry]).collect();
        for part in &fields.parts {
            let is_same = |(name, seen): (&Name, &Vec<u8>)| {
                left.get(name)
                    .is_some_and(|at| sorted(places[*at][0].1.clone()) == *seen)
            };
            if !part.seen.iter().all(is_same) {
                self.refuse(&part.path, "this change of the state would delete it")?;
                continue;
            }
            let is_new = |name: &Name| {
                let is_rewritten = || part.stored.iter().any(|(key, _)| name_of(key) == *name);
                !part.seen.contains_key(name) && (!fields.names.contains(name) || is_rewritten())
            };
            if part.may_be_renamed
                && let Some((_, at)) = left.iter().find(|(name, _)| is_new(name))
            {
                let name = trace::short(places[*at][0].0.as_text().unwrap_or("?"));
                self.refuse(
                    &part.path,
                    &format!("it writes `{name}`, which may be another name for it"),
                )?;
                continue;
            }
            let replaced: Vec<usize> = part.seen.keys().filter_map(|name| left.remove(name)).collect();
            replaced.iter().for_each(|at| places[*at].clear());
            match replaced.first() {
                Some(at) => places[*at].clone_from(&part.stored),
                None => places.push(part.stored.clone()),
            }
        }
        encode_around(&Value::Map(places.into_iter().flatten().collect()))
    }

    fn refuse(&self, path: &str, why: &str) -> Result<(), Error> {
        if self.may_drop {
            return Ok(());
        }
        let what = format!("the stored state of {}", self.actor_type);
        Err(too_new(
            self.actor_type,
            &what,
            path,
            why,
            "raise the actor's `version`, or ",
        ))
    }
}

/// The error of a write that would delete a field. `or_else` is a further way to remove a field.
pub(crate) fn too_new(actor_type: &str, what: &str, path: &str, why: &str, or_else: &str) -> Error {
    let name = path.rsplit('.').next().unwrap_or(path);
    let message = format!(
        "{what} has the field `{path}`, which this code does not know, and {why}. Deploy the code that wrote it. If you have renamed it, add \
         `#[serde(alias = {name:?})]`. To remove it, {or_else}declare it as `#[serde(default, skip_serializing)] {name}: IgnoredAny`. \
         The setting `drop-unknown-fields = [{actor_type:?}]` allows the loss"
    );
    Error::new(group::ACTOR, code::STATE_TOO_NEW, message)
}

impl Fields {
    fn new(stored: Vec<(Value, Value)>, seen: Vec<(Value, Value)>, skipped: &Skipped) -> Self {
        let mut paths: BTreeMap<Place, &String> = BTreeMap::new();
        for (path, field) in skipped {
            paths.extend(field.places.iter().map(|place| (*place, path)));
        }
        let names: BTreeSet<Name> = stored.iter().map(|(key, _)| name_of(key)).collect();
        let mut seen: BTreeMap<Name, Value> = seen
            .into_iter()
            .map(|(key, value)| (name_of(&key), value))
            .collect();
        let open = || Part {
            may_be_renamed: true,
            ..Part::default()
        };
        let (mut parts, mut aliased, mut carried) = (Vec::new(), open(), open());
        for (at, entry) in stored.into_iter().enumerate() {
            let name = name_of(&entry.0);
            let (part, path) = match (paths.get(&Place::Entry(at)), paths.get(&Place::Inside(at))) {
                (Some(path), _) if !seen.contains_key(&name) => (&mut carried, path),
                (None, Some(path)) => match seen.remove(&name) {
                    Some(value) => {
                        parts.push(Part {
                            path: (*path).clone(),
                            stored: vec![entry],
                            seen: [(name, sorted(value))].into(),
                            may_be_renamed: false,
                        });
                        continue;
                    }
                    None => (&mut aliased, path),
                },
                _ => continue,
            };
            part.path.clone_from(path);
            part.stored.push(entry);
        }
        // Fields that were read through an `alias` are written under other names. serde does not say which, so all new names count.
        let added = seen.into_iter().filter(|(name, _)| !names.contains(name));
        aliased.seen = added.map(|(name, value)| (name, sorted(value))).collect();
        parts.extend(
            [aliased, carried]
                .into_iter()
                .filter(|part| !part.stored.is_empty()),
        );
        Self { names, parts }
    }
}

fn name_of(key: &Value) -> Name {
    encoded(key).unwrap_or_default()
}

fn entries_of(state: &[u8]) -> Option<Vec<(Value, Value)>> {
    super::value(state).ok()?.into_map().ok()
}

/// Whether `T` is a struct or a map. An enum may be written as a map too, but its fields belong to one variant.
fn has_fields<T: DeserializeOwned>() -> bool {
    struct Shape<'a>(&'a mut bool);

    impl<'de> Deserializer<'de> for Shape<'_> {
        type Error = Stop;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Stop> {
            Err(Stop::custom("only the shape is asked for"))
        }

        fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            *self.0 = true;
            self.deserialize_any(visitor)
        }

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            _: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Stop> {
            self.deserialize_map(visitor)
        }

        fn deserialize_newtype_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            visitor: V,
        ) -> Result<V::Value, Stop> {
            visitor.visit_newtype_struct(self)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct seq tuple
            tuple_struct enum identifier ignored_any
        }
    }

    let mut has_fields = false;
    drop(T::deserialize(Shape(&mut has_fields)));
    has_fields
}
