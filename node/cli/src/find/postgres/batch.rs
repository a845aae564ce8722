//! A page of a feed, as two statements can apply it.
//!
//! Invariant: deleting the ranges and then writing the rows gives what the changes give in their order. PostgreSQL accepts each row.

use std::collections::BTreeMap;

use clinch_types::feed::{Change, Place};
use clinch_types::find::{Found, Query};
use serde_json::{Value, json};

#[derive(Default)]
pub(super) struct Batch {
    /// The first and the last place of each range.
    pub(super) cleared: Vec<(Place, Place)>,
    /// Objects by the names of the columns.
    pub(super) rows: BTreeMap<Place, Value>,
}

impl Batch {
    pub(super) fn of(changes: Vec<Change<Found<Value>>>, query: &Query) -> Self {
        let mut batch = Self::default();
        for change in changes {
            match change {
                Change::Put {
                    place,
                    version,
                    actor,
                } => {
                    batch
                        .rows
                        .insert(place.clone(), row(&place, version, actor, query));
                }
                Change::Clear { first, last } => {
                    batch.rows.retain(|place, _| !(&first..=&last).contains(&place));
                    batch.cleared.push((first, last));
                }
            }
        }
        batch
    }
}

fn has_nul(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains('\0'),
        Value::Array(items) => items.iter().any(has_nul),
        Value::Object(all) => all.keys().any(|name| name.contains('\0')) || all.values().any(has_nul),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// `jsonb` takes each number of a feed, which has NaN and the infinities as text.
fn row(place: &str, version: u64, mut actor: Found<Value>, query: &Query) -> Value {
    let data = if query.sql.is_some() {
        json!({ "fields": actor.fields, "rows": actor.rows })
    } else if query.fields == ["."] {
        actor.fields.remove(".").unwrap_or_default()
    } else {
        json!(actor.fields)
    };
    let error = if let Some(path) = actor.too_large.first() {
        Some(format!("{path:?} is too large: name smaller parts with --fields"))
    } else if actor.key.contains('\0') || has_nul(&data) {
        Some("its key or its data have the character U+0000, which PostgreSQL cannot store".to_owned())
    } else {
        None
    };
    let without_nul = |text: &str| text.replace('\0', "\\u0000");
    let (key, error) = (without_nul(&actor.key), actor.error.or(error));
    let (data, error) = (error.is_none().then_some(data), error.as_deref().map(without_nul));
    json!({ "place": place, "id": actor.actor_id, "key": key, "version": version, "data": data, "error": error })
}

#[cfg(test)]
mod tests {
    use clinch_types::ActorId;
    use proptest::prelude::*;

    use super::*;

    fn place(number: u8) -> Place {
        format!("{number:036x}")
    }

    fn actor(mut members: Value) -> Found<Value> {
        members["actor_id"] = json!(ActorId::default());
        members["namespace"] = json!("default");
        members["name"] = json!("order");
        serde_json::from_value(members).unwrap()
    }

    #[test]
    fn a_row_that_postgresql_refuses_or_that_is_incomplete_has_an_error() {
        let query = Query {
            sql: Some("SELECT 1".to_owned()),
            ..Query::default()
        };
        for members in [
            json!({ "key": "a\0" }),
            json!({ "key": "a", "fields": { "a": [{ "b": "\0" }] } }),
            json!({ "key": "a", "rows": [{ "\0": 1 }] }),
            json!({ "key": "a", "too_large": ["a"] }),
            json!({ "key": "a", "error": "no such table: \0" }),
        ] {
            let row = row(&place(0), 1, actor(members), &query);
            assert!(
                !has_nul(&row) && row["data"].is_null() && row["error"].is_string(),
                "{row}"
            );
        }
        let escaped = actor(json!({ "key": "a", "fields": { "a": "\\u0000" } }));
        assert!(row(&place(0), 1, escaped, &query)["error"].is_null());
    }

    proptest! {
        #[test]
        fn a_batch_does_what_its_changes_do_in_their_order(
            steps in prop::collection::vec((0..8_u8, prop::option::of(0..4_u8)), 0..12),
        ) {
            let before = BTreeMap::from_iter((0..8).step_by(2).map(|at| (place(at), json!(0))));
            let (mut in_order, mut at_once, mut changes) = (before.clone(), before, Vec::new());
            for (version, (at, more)) in (1_u64..).zip(steps) {
                let first = place(at);
                if let Some(more) = more {
                    let last = place(at + more);
                    in_order.retain(|place, _| *place < first || *place > last);
                    changes.push(Change::Clear { first, last });
                } else {
                    in_order.insert(first.clone(), json!(version));
                    changes.push(Change::Put { place: first, version, actor: actor(json!({ "key": "a" })) });
                }
            }
            let batch = Batch::of(changes, &Query::default());
            at_once.retain(|place, _| batch.cleared.iter().all(|(first, last)| place < first || place > last));
            at_once.extend(batch.rows.iter().map(|(place, row)| (place.clone(), row["version"].clone())));
            prop_assert_eq!(at_once, in_order);
        }
    }
}
