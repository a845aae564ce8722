//! What differs between two readings of an actor. Pure.

use std::collections::{BTreeMap, BTreeSet};

use clinch_types::find::Found;
use serde::Serialize;
use serde_json::Value;

/// In place of a path, for a row of the SQL.
const ROW: &str = "(row)";

/// A value that differs. One that was added has no `before`, and one that was removed no `after`.
#[derive(Debug, Serialize)]
pub(super) struct Change<'a> {
    pub(super) path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) before: Option<&'a Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) after: Option<&'a Value>,
}

/// The innermost values that differ, and then the rows that only one of both has.
pub(super) fn between<'a>(old: Option<&'a Found<Value>>, new: &'a Found<Value>) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    let paths = old
        .iter()
        .flat_map(|old| old.fields.keys())
        .chain(new.fields.keys());
    for path in BTreeSet::from_iter(paths) {
        let before = old.and_then(|old| old.fields.get(path));
        compare(path, before, new.fields.get(path), &mut changes);
    }
    let old_rows = old.map_or(&[][..], |old| &old.rows[..]);
    let gone = without(old_rows, &new.rows)
        .into_iter()
        .map(|row| (Some(row), None));
    let added = without(&new.rows, old_rows)
        .into_iter()
        .map(|row| (None, Some(row)));
    for (before, after) in gone.chain(added) {
        let path = ROW.to_owned();
        changes.push(Change { path, before, after });
    }
    changes
}

/// Each of the others takes one equal row away.
fn without<'a>(rows: &'a [Value], others: &[Value]) -> Vec<&'a Value> {
    let mut left = BTreeMap::<String, usize>::new();
    for other in others {
        *left.entry(other.to_string()).or_default() += 1;
    }
    let mut kept = Vec::new();
    for row in rows {
        match left.get_mut(&row.to_string()) {
            Some(count) if *count > 0 => *count -= 1,
            _ => kept.push(row),
        }
    }
    kept
}

fn member<'a>(value: Option<&'a Value>, name: &str) -> Option<&'a Value> {
    match value? {
        Value::Array(items) => items.get(name.parse::<usize>().ok()?),
        other => other.get(name),
    }
}

fn compare<'a>(
    path: &str,
    before: Option<&'a Value>,
    after: Option<&'a Value>,
    changes: &mut Vec<Change<'a>>,
) {
    if before == after {
        return;
    }
    let both = || before.into_iter().chain(after);
    let names: Vec<String> = if both().all(Value::is_object) {
        let names = both()
            .filter_map(Value::as_object)
            .flat_map(|members| members.keys().cloned());
        Vec::from_iter(BTreeSet::from_iter(names))
    } else if both().all(Value::is_array) {
        let len = both().filter_map(Value::as_array).map(Vec::len).max();
        (0..len.unwrap_or(0)).map(|index| index.to_string()).collect()
    } else {
        Vec::new()
    };
    if names.is_empty() {
        let path = path.to_owned();
        changes.push(Change { path, before, after });
    }
    for name in names {
        let mut inner = match path {
            "." => String::new(),
            _ => format!("{path}."),
        };
        for letter in name.chars() {
            inner.extend(r"\.*=!<>~".contains(letter).then_some('\\'));
            inner.push(letter);
        }
        compare(&inner, member(before, &name), member(after, &name), changes);
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::ActorId;
    use serde_json::json;

    use super::*;

    fn actor(state: Value, rows: &[i32]) -> Found<Value> {
        let mut found = Found::new(ActorId::default(), String::new(), String::new(), String::new());
        found.fields.insert(".".to_owned(), state);
        found.rows.extend(rows.iter().map(|row| json!(row)));
        found
    }

    #[test]
    fn changes_name_the_innermost_values_and_count_equal_rows() {
        let old = actor(
            json!({ "a.b": 1, "list": [1], "same": {}, "unset": 2 }),
            &[1, 1, 2],
        );
        let new = json!({ "a.b": [], "list": [1, { "x": 2 }], "same": {}, "unset": null, "void": {} });
        let new = actor(new, &[2, 1, 3]);
        let expected = json!([
            { "path": r"a\.b", "before": 1, "after": [] },
            { "path": "list.1.x", "after": 2 },
            { "path": "unset", "before": 2, "after": null },
            { "path": "void", "after": {} },
            { "path": ROW, "before": 1 },
            { "path": ROW, "after": 3 },
        ]);
        assert_eq!(json!(between(Some(&old), &new)), expected);
        assert!(between(Some(&new), &new).is_empty());
    }
}
