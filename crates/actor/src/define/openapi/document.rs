//! The OpenAPI document: one operation for each action.
//!
//! Invariant: it describes only what gateways serve: `/gateway/NAME/action/ACTION`, in the encoding `plain`.
//! Not here: the schemas of the program's types (`components`).

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};

use super::components::{Components, Names};
use super::{Action, Described, Errors};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');

/// The member of a body that has the input of a new actor.
const INPUT: &str = "actor-input";

const INTRODUCTION: &str = "The actions of a Clinch program. Integers are exact, also beyond 2^53. A float that is not finite is returned as \
                            null. Internal actions, workflows, queues and events are not described.";

pub(super) fn of(actors: &[(&str, Described)], left_out: &[&str], mut components: Components) -> Value {
    let text = json!({ "type": "string" });
    let mut any_error = object([("group", text.clone()), ("code", text.clone()), ("message", text)]);
    any_error["properties"]["metadata"] = json!({});
    let mut operations = Operations {
        any_error: components.add("CallError", any_error),
        components,
        ids: Names::default(),
        errors: BTreeMap::new(),
    };
    let mut paths = Map::new();
    for (name, actor) in actors {
        for action in &actor.actions {
            let path = format!("/gateway/{}/action/{}", escaped(name), escaped(action.name));
            paths.insert(path, json!({ "post": operations.of(name, actor, action) }));
        }
    }
    let description = match left_out {
        [] => INTRODUCTION.to_owned(),
        names => format!(
            "{INTRODUCTION} These actors are left out, because they lack `#[actor(openapi)]`: {}.",
            names.join(", ")
        ),
    };
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Actors", "version": "1", "description": description },
        "security": [{}, { "token": [] }],
        "paths": paths,
        "components": {
            "schemas": operations.components.into_schemas(),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

struct Operations {
    components: Components,
    ids: Names,
    /// A reference to the schema that every error fits.
    any_error: Value,
    /// References to the variants of each error enum, by its path.
    errors: BTreeMap<&'static str, Vec<Value>>,
}

impl Operations {
    fn of(&mut self, name: &str, actor: &Described, action: &Action) -> Value {
        let id = self.ids.claim(&format!("{name} {}", action.name));
        let output = if actor.replaces_results {
            json!({ "description": "Any value, because the hook `before_action_response` may replace the result." })
        } else {
            action.result.clone()
        };
        let result = self
            .components
            .add(&format!("{id} Result"), object([("output", output)]));
        let docs = action
            .docs
            .iter()
            .map(|&line| line.strip_prefix(' ').unwrap_or(line));
        let mut operation = json!({
            "operationId": id,
            "tags": [name],
            "description": Vec::from_iter(docs).join("\n"),
            "parameters": parameters(action),
            "responses": {
                "200": with_json("The action has committed.", &result),
                "default": with_json("An error, which its group and code identify.", &self.any_error),
            },
        });
        if let Some(errors) = &action.errors {
            let schema = json!({ "anyOf": self.variants(errors) });
            operation["responses"]["400"] = with_json("An error of the action, or another one.", &schema);
        }
        if let Some(arguments) = arguments(actor, action) {
            let is_required = arguments["required"].get(0).is_some();
            let schema = self.components.add(&format!("{id} Arguments"), arguments);
            operation["requestBody"] = with_json("The arguments, by name.", &schema);
            operation["requestBody"]["required"] = is_required.into();
        }
        operation
    }

    /// The variants of an error enum, and then any error.
    fn variants(&mut self, errors: &Errors) -> Vec<Value> {
        let components = &mut self.components;
        let known = self.errors.entry(errors.path).or_insert_with(|| {
            let variants = errors.variants.iter().map(|(code, fields)| {
                let name = format!("{} {code}", errors.name);
                let mut members = vec![
                    ("group", json!({ "type": "string", "const": "user" })),
                    ("code", json!({ "type": "string", "const": code })),
                    ("message", json!({ "type": "string" })),
                ];
                if !fields.is_empty() {
                    let metadata = components.add(&format!("{name} Metadata"), object(fields.clone()));
                    members.push(("metadata", metadata));
                }
                components.add(&name, object(members))
            });
            variants.collect()
        });
        known.iter().chain([&self.any_error]).cloned().collect()
    }
}

/// The schema of the body, unless it has no members.
fn arguments(actor: &Described, action: &Action) -> Option<Value> {
    let mut members = action.arguments.clone();
    let required = members.iter().filter(|(_, schema)| !is_nullable(schema));
    let required: Vec<&str> = required.map(|(name, _)| *name).collect();
    if let Some((name, each)) = &action.rest {
        members.push((*name, json!({ "type": "array", "items": each })));
    }
    if let Some(input) = &actor.input {
        members.push((INPUT, input.clone()));
    }
    if members.is_empty() {
        return None;
    }
    let mut schema = object(members);
    schema["required"] = json!(required);
    schema["additionalProperties"] = false.into();
    Some(schema)
}

/// The gateway passes null for a missing argument.
fn is_nullable(schema: &Value) -> bool {
    let mut types = schema["type"].as_array().into_iter().flatten();
    let mut choices = schema["anyOf"].as_array().into_iter().flatten();
    schema.as_bool() == Some(true)
        || schema["type"] == "null"
        || types.any(|name| name == "null")
        || choices.any(is_nullable)
}

fn parameters(action: &Action) -> Value {
    let names = action
        .arguments
        .iter()
        .map(|(name, _)| format!(";{}", escaped(name)));
    let rest = action
        .rest
        .iter()
        .map(|(name, _)| format!(";...{}", escaped(name)));
    let encoding = format!("plain{}", names.chain(rest).collect::<String>());
    json!([
        {
            "name": "rvt-key-part", "in": "query", "required": true, "style": "form", "explode": true,
            "description": "The parts of the actor's key, each as it is. Most keys have one.",
            "schema": { "type": "array", "items": { "type": "string" } },
        },
        {
            "name": "rvt-namespace", "in": "query", "required": true,
            "schema": { "type": "string", "default": "default" },
        },
        {
            "name": "rvt-method", "in": "query", "required": true,
            "description": "`getOrCreate` creates a missing actor, with `actor-input` as its input. `get` does not.",
            "schema": { "type": "string", "default": "getOrCreate" },
        },
        {
            "name": "rvt-runner", "in": "query",
            "description": "Required with `getOrCreate`, and refused with `get`.",
            "schema": { "type": "string", "default": "default" },
        },
        {
            "name": "Idempotency-Key", "in": "header",
            "description": "A random text. For 24 hours, a repetition of the call gets the first answer.",
            "schema": { "type": "string", "minLength": 1, "maxLength": 255 },
        },
        {
            "name": "x-rivet-conn-params", "in": "header",
            "description": "Parameters for the connection hooks of the actor, as JSON.",
            "schema": { "type": "string" },
        },
        {
            "name": "x-rivet-encoding", "in": "header", "required": true,
            "description": "Always send the default, which has the order of the arguments.",
            "schema": { "type": "string", "default": encoding },
        },
    ])
}

/// An object whose members are all required.
fn object(members: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let (mut required, mut properties) = (Vec::new(), Map::new());
    for (name, schema) in members {
        required.push(name);
        properties.insert(name.to_owned(), schema);
    }
    json!({ "type": "object", "properties": properties, "required": required })
}

/// A response or the body of a request.
fn with_json(description: &str, schema: &Value) -> Value {
    json!({ "description": description, "content": { "application/json": { "schema": schema } } })
}

fn escaped(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}
