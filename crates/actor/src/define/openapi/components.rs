//! The named schemas of a description.
//!
//! Invariant: different schemas have different names, also for a generator that ignores case and punctuation. A type has one schema if
//! it is read as it is written. Otherwise the name of the one in requests ends in `Input`.
//! Not here: the form of schemas (`portable`).

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use super::portable::{self, CHOICES};

/// Where the references of `schemars` point, until they are linked.
pub(super) const REQUESTS: &str = "/requests";
pub(super) const RESPONSES: &str = "/responses";

type Definitions = Map<String, Value>;
/// The new target of each reference.
type Links = BTreeMap<String, String>;

/// The names that are taken, in lower case.
#[derive(Default)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// Takes a name in Pascal case. One that is taken gets a number.
    pub(super) fn claim(&mut self, wish: &str) -> String {
        let mut stem = String::new();
        for word in wish.split(|c: char| !c.is_ascii_alphanumeric()) {
            let mut letters = word.chars();
            stem.extend(letters.next().map(|first| first.to_ascii_uppercase()));
            stem.push_str(letters.as_str());
        }
        if !stem.starts_with(|c: char| c.is_ascii_alphabetic()) {
            stem.insert_str(0, "Named");
        }
        let (mut name, mut number) = (stem.clone(), 1);
        while !self.0.insert(name.to_ascii_lowercase()) {
            number += 1;
            name = format!("{stem}{number}");
        }
        name
    }
}

#[derive(Default)]
pub(super) struct Components {
    names: Names,
    links: Links,
    schemas: Definitions,
}

impl Components {
    /// Begins with the types of the program, so that they keep their names.
    pub(super) fn of(requests: Definitions, responses: Definitions) -> Self {
        let (mut components, mut named) = (Self::default(), Vec::new());
        let shared = shared(&requests, &responses);
        for (name, schema) in &responses {
            let claimed = components.names.claim(name);
            if shared.contains(name) {
                components
                    .links
                    .insert(unlinked(REQUESTS, name), linked(&claimed));
            }
            components
                .links
                .insert(unlinked(RESPONSES, name), linked(&claimed));
            named.push((claimed, schema.clone()));
        }
        for (name, schema) in requests.into_iter().filter(|(name, _)| !shared.contains(name)) {
            let suffix = if responses.contains_key(&name) {
                "Input"
            } else {
                ""
            };
            let claimed = components.names.claim(&format!("{name}{suffix}"));
            components
                .links
                .insert(unlinked(REQUESTS, &name), linked(&claimed));
            named.push((claimed, schema));
        }
        for (name, schema) in named {
            components.insert(name, schema);
        }
        components
    }

    /// Adds a schema, and returns a reference to it.
    pub(super) fn add(&mut self, wish: &str, schema: Value) -> Value {
        let name = self.names.claim(wish);
        let reference = json!({ "$ref": linked(&name) });
        self.insert(name, schema);
        reference
    }

    pub(super) fn into_schemas(self) -> Definitions {
        self.schemas
    }

    /// Each variant with fields gets a name, too. Generators would number them, and fail on an enum that contains itself.
    fn insert(&mut self, name: String, mut schema: Value) {
        portable::rewrite(&mut schema);
        link(&mut schema, &self.links);
        for choice in CHOICES {
            let variants = schema.get_mut(choice).and_then(Value::as_array_mut);
            for variant in variants.into_iter().flatten() {
                if variant.get("properties").is_some() {
                    let wish = format!("{name} {}", variant_name(variant));
                    *variant = self.add(&wish, variant.take());
                }
            }
        }
        self.schemas.insert(name, schema);
    }
}

/// The value of its tag, or else its first required field.
fn variant_name(variant: &Value) -> &str {
    let mut fields = variant["properties"].as_object().into_iter().flatten();
    let tag = fields.find_map(|(_, field)| field["const"].as_str());
    tag.or_else(|| variant["required"][0].as_str())
        .unwrap_or("variant")
}

/// The names whose schemas are equal in both directions, with all that they refer to.
fn shared(requests: &Definitions, responses: &Definitions) -> BTreeSet<String> {
    let mut shared: BTreeSet<String> = requests.keys().cloned().collect();
    loop {
        let links: Links = shared
            .iter()
            .map(|name| (unlinked(REQUESTS, name), unlinked(RESPONSES, name)))
            .collect();
        let as_linked = |schema: &Value| {
            let mut schema = schema.clone();
            link(&mut schema, &links);
            schema
        };
        let before = shared.len();
        shared.retain(|name| requests.get(name).map(as_linked) == responses.get(name).map(as_linked));
        if shared.len() == before {
            return shared;
        }
    }
}

fn unlinked(direction: &str, name: &str) -> String {
    format!("#{direction}/{name}")
}

fn linked(name: &str) -> String {
    format!("#/components/schemas/{name}")
}

fn link(schema: &mut Value, links: &Links) {
    portable::change_each(schema, |schema| {
        if let Some(Value::String(reference)) = schema.get_mut("$ref") {
            let decoded = percent_decode_str(reference)
                .decode_utf8_lossy()
                .replace("~1", "/")
                .replace("~0", "~");
            if let Some(target) = links.get(&decoded) {
                reference.clone_from(target);
            }
        }
    });
}
