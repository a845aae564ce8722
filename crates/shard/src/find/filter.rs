//! Decides whether a state matches, and takes the wanted fields from it. It reads nothing.
//!
//! Invariant: a path that the state lacks matches only `=null`. So a misspelt path with `!=` does not select every actor.

use std::cmp::Ordering;

use ciborium::Value;
use clinch_types::find::{Condition, Fit, Found, Operator, Path, Query, SHOWN_MAX, Segment};
use clinch_types::{ActorError, hosted};

use super::item::{Item, Malformed, Shape};
use crate::images::Name;

/// Levels of a value that is shown. Readers of JSON refuse much deeper ones.
pub(super) const LEVELS_MAX: usize = 64;
/// Up to here, a float has every integer.
const EXACT_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

pub(super) struct Filter {
    conditions: Vec<Condition>,
    fields: Vec<(String, Path)>,
    pub(super) query: Query,
}

impl Filter {
    pub(super) fn of(query: &Query) -> Result<Self, ActorError> {
        let (conditions, paths) = query.parse()?;
        let fields = query
            .fields
            .iter()
            .cloned()
            .zip(paths)
            .filter(|_| !query.count || query.probe)
            .collect();
        if query.sql.is_some() {
            clinch_actor::database::check_sql(query)?;
        }
        Ok(Self {
            conditions,
            fields,
            query: query.clone(),
        })
    }

    pub(super) fn has_type(&self, name: &Name) -> bool {
        let is_named = |only: &str| only == name.actor_type || only == hosted::shown_name(&name.actor_type);
        self.query.name.as_deref().is_none_or(is_named) && !hosted::is_built_in(&name.actor_type)
    }

    pub(super) fn needs_state(&self) -> bool {
        !self.conditions.is_empty() || !self.fields.is_empty()
    }

    pub(super) fn matches(&self, state: Item<'_>) -> Result<bool, Malformed> {
        for condition in &self.conditions {
            let holds_for = &mut |item: Option<Item<'_>>| match item {
                Some(item) => Ok(holds(condition, &item.shape()?)),
                None => Ok(condition.operator == Operator::Equal && holds(condition, &Shape::Null)),
            };
            if !any(state, &condition.path.0, holds_for)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Raises the fit of each term that no earlier state could be compared with.
    pub(super) fn note_fits(&self, state: Item<'_>, fits: &mut Vec<Fit>) -> Result<(), Malformed> {
        let least = if self.query.probe {
            Fit::Unknown
        } else {
            Fit::NoPath
        };
        fits.resize(self.conditions.len() + self.fields.len(), least);
        let conditions = self
            .conditions
            .iter()
            .map(|condition| (&condition.path, Some(condition)));
        let terms = conditions.chain(self.fields.iter().map(|(_, path)| (path, None)));
        for ((path, condition), fit) in terms.zip(fits).filter(|(_, fit)| **fit != Fit::Comparable) {
            if *fit == Fit::Unknown && lacks(state, &path.0)? {
                *fit = Fit::NoPath;
            }
            any(state, &path.0, &mut |item| {
                let Some(stored) = item.map(|item| item.shape()).transpose()? else {
                    return Ok(false);
                };
                let is_comparable = condition.is_none_or(|condition| match condition.operator {
                    Operator::Contains => matches!(stored, Shape::Text(_)),
                    Operator::Equal | Operator::NotEqual
                        if condition.value == "null" && !condition.is_text =>
                    {
                        true
                    }
                    _ => compare(&stored, condition).is_some() && !is_misspelt(&stored, condition),
                });
                *fit = if is_comparable {
                    Fit::Comparable
                } else {
                    Fit::OtherType
                };
                Ok(is_comparable)
            })?;
        }
        Ok(())
    }

    /// Adds the fields, in the room that the rows have left. A path with `*` gives a list.
    pub(super) fn show(&self, state: Item<'_>, found: &mut Found<Value>) -> Result<(), Malformed> {
        let mut used = if found.rows.is_empty() {
            0
        } else {
            crate::stored::to_cbor(&found.rows).len()
        };
        for (text, Path(path)) in &self.fields {
            let (mut values, mut size) = (Vec::new(), used);
            let is_too_large = any(state, path, &mut |item| {
                let Some(item) = item else { return Ok(false) };
                size += item.size();
                let value = (size <= SHOWN_MAX).then(|| shown(item, LEVELS_MAX)).flatten();
                let is_too_large = value.is_none();
                values.extend(value);
                Ok(is_too_large)
            })?;
            if is_too_large {
                found.too_large.push(text.clone());
                continue;
            }
            used = size;
            let value = if path.contains(&Segment::Each) {
                Some(Value::Array(values))
            } else {
                values.pop()
            };
            found.fields.extend(value.map(|value| (text.clone(), value)));
        }
        Ok(())
    }
}

/// Whether the test is true for a value at the path. It gets `None` for one that is missing.
fn any<'a>(
    item: Item<'a>,
    path: &[Segment],
    test: &mut impl FnMut(Option<Item<'a>>) -> Result<bool, Malformed>,
) -> Result<bool, Malformed> {
    let Some((segment, rest)) = path.split_first() else {
        return test(Some(item));
    };
    match (segment, item.shape()?) {
        (Segment::Each, shape @ (Shape::List(mut items) | Shape::Map(mut items))) => loop {
            if matches!(shape, Shape::Map(_)) {
                items.pop()?;
            }
            let Some(value) = items.pop()? else {
                return Ok(false);
            };
            if any(value, rest, test)? {
                return Ok(true);
            }
        },
        (Segment::Name(wanted), Shape::Map(mut members)) => {
            while let Some((name, value)) = members.pop_member()? {
                if name.name()?.as_deref() == Some(wanted.as_str()) {
                    return any(value, rest, test);
                }
            }
        }
        (Segment::Name(index), Shape::List(mut items)) => {
            let mut before = index.parse::<usize>().ok();
            while let Some((left, value)) = before.zip(items.pop()?) {
                if left == 0 {
                    return any(value, rest, test);
                }
                before = Some(left - 1);
            }
        }
        _ => {}
    }
    test(None)
}

/// Whether the path ends early in a value that is neither null nor empty.
fn lacks(item: Item<'_>, path: &[Segment]) -> Result<bool, Malformed> {
    let is_empty = match item.shape()? {
        Shape::List(mut items) | Shape::Map(mut items) => items.pop()?.is_none(),
        other => matches!(other, Shape::Null),
    };
    if is_empty || path.is_empty() {
        return Ok(false);
    }
    any(item, &path[..1], &mut |next| {
        next.map_or(Ok(true), |next| lacks(next, &path[1..]))
    })
}

fn holds(condition: &Condition, stored: &Shape<'_>) -> bool {
    let order = || compare(stored, condition);
    match condition.operator {
        Operator::Equal => order() == Some(Ordering::Equal),
        Operator::NotEqual => order() != Some(Ordering::Equal),
        Operator::Less => order().is_some_and(Ordering::is_lt),
        Operator::AtMost => order().is_some_and(Ordering::is_le),
        Operator::Greater => order().is_some_and(Ordering::is_gt),
        Operator::AtLeast => order().is_some_and(Ordering::is_ge),
        Operator::Contains => matches!(stored, Shape::Text(text) if text.contains(condition.value.as_str())),
    }
}

/// Whether a number or a date in a text is ordered against one that is spelled differently, such as `1,000` or `2026-3-1`.
fn is_misspelt(stored: &Shape<'_>, condition: &Condition) -> bool {
    let (Shape::Text(text), value) = (stored, &condition.value) else {
        return false;
    };
    let begins_with_digit = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    let differ = |(stored, given): (char, char)| {
        stored != given && !(stored.is_alphanumeric() && given.is_alphanumeric())
    };
    !matches!(condition.operator, Operator::Equal | Operator::NotEqual)
        && !condition.is_text
        && value.parse::<f64>().is_err()
        && begins_with_digit(text)
        && begins_with_digit(value)
        && text.chars().zip(value.chars()).any(differ)
}

/// Reads the value of the condition as the type of the stored one. `None` if it is not of that type.
fn compare(stored: &Shape<'_>, condition: &Condition) -> Option<Ordering> {
    let value = condition.value.as_str();
    let float = || value.parse::<f64>().ok();
    let is_ordering = !matches!(condition.operator, Operator::Equal | Operator::NotEqual);
    match stored {
        Shape::Text(text) if condition.is_text => Some(str::cmp(text, value)),
        _ if condition.is_text => None,
        Shape::Null => (value == "null").then_some(Ordering::Equal),
        _ if value == "null" => None,
        // Decimals are often stored as texts, and "20" is not greater than 100.
        Shape::Text(text) if is_ordering && float().is_some_and(f64::is_finite) => {
            text.parse::<f64>().ok()?.partial_cmp(&float()?)
        }
        Shape::Text(text) => Some(str::cmp(text, value)),
        Shape::Bool(stored) => Some(stored.cmp(&value.parse::<bool>().ok()?)),
        Shape::Integer(stored) => match value.parse::<i128>() {
            Ok(value) => Some(stored.cmp(&value)),
            Err(_) => (*stored as f64).partial_cmp(&float()?),
        },
        Shape::Float(stored) => {
            let value = float()?;
            // An `f32` with 0.1 is stored as 0.10000000149.
            let is_its_f32 = f64::from(value as f32) == *stored
                && (value as f32).to_string().parse::<f64>() == Ok(value)
                && stored.fract() != 0.0;
            if is_its_f32 || (stored.is_nan() && value.is_nan()) {
                Some(Ordering::Equal)
            } else {
                stored.partial_cmp(&value)
            }
        }
        Shape::List(_) | Shape::Map(_) => None,
    }
}

/// The value in the types that JSON has. `None` if it has more levels.
pub(super) fn shown(item: Item<'_>, levels: usize) -> Option<Value> {
    let levels = levels.checked_sub(1)?;
    Some(match item.shape().ok()? {
        Shape::Null => Value::Null,
        Shape::Bool(value) => Value::Bool(value),
        Shape::Integer(number) if (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&number) => {
            Value::from(number)
        }
        Shape::Integer(number) => Value::Text(number.to_string()),
        // JavaScript stores an integer of more than 32 bits as a float.
        Shape::Float(number) if number.fract() == 0.0 && number.abs() <= EXACT_MAX => {
            Value::from(number as i64)
        }
        Shape::Float(number) if number.is_finite() => Value::Float(number),
        Shape::Float(number) => Value::Text(number.to_string()),
        Shape::Text(text) => Value::Text(text.into_owned()),
        Shape::List(mut items) => {
            let mut list = Vec::new();
            while let Some(item) = items.pop().ok()? {
                list.push(shown(item, levels)?);
            }
            Value::Array(list)
        }
        Shape::Map(mut members) => {
            let mut pairs = Vec::new();
            while let Some((name, value)) = members.pop_member().ok()? {
                let text = name.name().ok()?.map(|text| Value::Text(text.into_owned()));
                pairs.push((
                    text.or_else(|| shown(name, levels))?,
                    shown(value, levels.checked_sub(1)?)?,
                ));
            }
            if pairs.iter().all(|(name, _)| name.is_text()) {
                Value::Map(pairs)
            } else {
                Value::Array(
                    pairs
                        .into_iter()
                        .map(|(name, value)| Value::Array(vec![name, value]))
                        .collect(),
                )
            }
        }
    })
}
