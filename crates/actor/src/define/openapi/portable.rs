//! Rewrites schemas into the forms that generators of clients understand.
//!
//! Invariant: a rewritten schema accepts the same values. Each rule replaces a form for which a generator loses data or fails.
//! Not here: names (`components`).

use schemars::Schema;
use schemars::transform::{RecursiveTransform, Transform as _};
use serde_json::{Map, Value, json};

type Keywords = Map<String, Value>;

/// The keywords that list the variants of an enum.
pub(super) const CHOICES: [&str; 2] = ["oneOf", "anyOf"];

/// Calls `change` for a schema, and then for each schema inside it.
pub(super) fn change_each(schema: &mut Value, change: impl FnMut(&mut Schema)) {
    if let Ok(schema) = <&mut Schema>::try_from(schema) {
        RecursiveTransform(change).transform(schema);
    }
}

pub(super) fn rewrite(schema: &mut Value) {
    change_each(schema, |schema| {
        if schema.as_bool() == Some(false) {
            return;
        }
        // `true` becomes `{}`.
        let keywords = schema.ensure_object();
        // Generators refuse most defaults, and would send the others even after the actor has changed them.
        keywords.remove("default");
        // It would replace the name of the class.
        keywords.remove("title");
        join_texts(keywords);
        open_map(keywords);
        share_fields(keywords);
        extend_reference(keywords);
    });
}

/// Variants without fields become one `enum`. `schemars` gives a variant with a doc comment its own `const`.
fn join_texts(keywords: &mut Keywords) {
    let Some(Value::Array(variants)) = keywords.get_mut("oneOf") else {
        return;
    };
    let mut texts = Vec::new();
    variants.retain(|variant| {
        let before = texts.len();
        if variant["type"] == "string" {
            texts.extend(variant.get("const").cloned());
            texts.extend(variant["enum"].as_array().into_iter().flatten().cloned());
        }
        texts.len() == before
    });
    if texts.is_empty() {
        return;
    }
    if variants.is_empty() {
        keywords.remove("oneOf");
        keywords.insert("type".into(), "string".into());
        keywords.insert("enum".into(), texts.into());
    } else {
        variants.insert(0, json!({ "type": "string", "enum": texts }));
    }
}

/// A map whose keys have a pattern, as numbers do. Generators would drop all its entries.
fn open_map(keywords: &mut Keywords) {
    if keywords.contains_key("properties")
        || keywords.get("additionalProperties") != Some(&Value::Bool(false))
    {
        return;
    }
    let patterns = keywords.get("patternProperties").and_then(Value::as_object);
    let only = patterns.filter(|patterns| patterns.len() == 1);
    let Some((pattern, values)) = only.and_then(|patterns| patterns.clone().into_iter().next()) else {
        return;
    };
    keywords.remove("patternProperties");
    keywords.insert("propertyNames".into(), json!({ "pattern": pattern }));
    keywords.insert("additionalProperties".into(), values);
}

/// A struct with a flattened enum: each variant gets the fields of the struct, which generators would overlook.
fn share_fields(keywords: &mut Keywords) {
    let Some(choice) = CHOICES.into_iter().find(|choice| keywords.contains_key(*choice)) else {
        return;
    };
    if keywords.contains_key("additionalProperties") {
        return;
    }
    let Some(Value::Object(fields)) = keywords.remove("properties") else {
        return;
    };
    let required = keywords.remove("required").unwrap_or_default();
    let variants = keywords.get_mut(choice).and_then(Value::as_array_mut);
    for variant in variants.into_iter().flatten() {
        let Ok(variant) = <&mut Schema>::try_from(variant) else {
            continue;
        };
        let variant = variant.ensure_object();
        variant.insert("type".into(), "object".into());
        if let Value::Object(own) = variant.entry("properties").or_insert_with(|| json!({})) {
            own.extend(fields.clone());
        }
        if let Value::Array(own) = variant.entry("required").or_insert_with(|| json!([])) {
            own.extend(required.as_array().into_iter().flatten().cloned());
        }
    }
}

/// A reference with further fields, such as the tag of a variant. Generators would drop those fields.
fn extend_reference(keywords: &mut Keywords) {
    if keywords.contains_key("properties")
        && !keywords.contains_key("allOf")
        && let Some(reference) = keywords.remove("$ref")
    {
        // With one item only, `allOf` counts as the bare reference, too.
        keywords.insert(
            "allOf".into(),
            json!([{ "$ref": reference }, { "type": "object" }]),
        );
    }
}
