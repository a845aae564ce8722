//! The OpenAPI description of actors. `.ci/openapi-client` tries a description with a generator and a node.

use clinch_actor::{Any, OpenApiError, Registry, UserError, actor};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Serialize, Deserialize, JsonSchema)]
struct Kind {
    wide: u64,
}

mod other {
    #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    pub(crate) struct Kind {
        pub(crate) text: String,
    }
}

/// Equal in both directions, except for the type of its field.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Outer {
    inner: Inner,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Inner {
    #[serde(rename(serialize = "written", deserialize = "read"))]
    field: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct NoSchema;

#[derive(Debug, UserError)]
#[user_error(crate = "clinch_actor")]
enum Refusal {
    Because { why: NoSchema },
}

#[derive(Default, Serialize, Deserialize)]
struct Shop {}

#[actor(openapi, crate = "clinch_actor")]
impl Shop {
    /// Converts.
    #[action(name = "a/{b}")]
    fn convert(&self, r#type: Kind, note: Option<String>, extra: Any) -> other::Kind {
        other::Kind {
            text: format!("{} {note:?} {extra:?}", r#type.wide),
        }
    }

    #[action]
    fn echo(&self, outer: Outer) -> Outer {
        outer
    }

    #[action(internal)]
    fn hidden(&self) -> NoSchema {
        NoSchema
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Plain {}

#[actor(crate = "clinch_actor")]
impl Plain {
    #[action]
    fn refuse(&self, why: NoSchema) -> Result<(), Refusal> {
        Err(Refusal::Because { why })
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Hooked {}

#[actor(openapi, crate = "clinch_actor")]
impl Hooked {
    #[action]
    fn count(&self) -> u32 {
        1
    }

    #[hook]
    fn before_action_response(&self, _action: &str, output: Any) -> Any {
        output
    }
}

fn document() -> Value {
    let registry = Registry::new().actor::<Shop>().actor::<Plain>().actor::<Hooked>();
    serde_json::from_str(&registry.openapi().unwrap()).unwrap()
}

/// Follows members from a named schema, through references.
fn schema_at(name: &str, members: &[&str]) -> Value {
    let document = document();
    let mut schema = &document["components"]["schemas"][name];
    for member in members {
        schema = &schema["properties"][*member];
        if let Some(reference) = schema["$ref"].as_str() {
            schema = document.pointer(&reference[1..]).unwrap();
        }
    }
    assert!(schema.is_object(), "{name} {members:?}: {document:#}");
    schema.clone()
}

#[test]
fn description_has_the_public_actions_and_names_the_actors_that_it_lacks() {
    let document = document();
    let mut paths = Vec::from_iter(document["paths"].as_object().unwrap().keys());
    paths.sort();
    let expected = [
        "/gateway/hooked/action/count",
        "/gateway/shop/action/a%2F%7Bb%7D",
        "/gateway/shop/action/echo",
    ];
    assert_eq!(paths, expected);
    let introduction = document["info"]["description"].as_str().unwrap();
    assert!(
        introduction.ends_with("`#[actor(openapi)]`: plain."),
        "{introduction}"
    );
    assert_eq!(
        Registry::new().actor::<Plain>().openapi(),
        Err(OpenApiError::NoActors)
    );
}

#[test]
fn arguments_have_names_and_an_order() {
    let document = document();
    let operation = &document["paths"]["/gateway/shop/action/a%2F%7Bb%7D"]["post"];
    assert_eq!(operation["description"], "Converts.");
    let encoding = operation["parameters"].as_array().unwrap().last().unwrap();
    assert_eq!(encoding["schema"]["default"], "plain;type;note;extra");
    assert_eq!(schema_at("ShopABArguments", &[])["required"], json!(["type"]));
    assert_eq!(schema_at("ShopABArguments", &["extra"]), json!({}));
}

#[test]
fn types_with_one_name_keep_their_own_schemas() {
    assert_eq!(schema_at("ShopABArguments", &["type", "wide"])["type"], "integer");
    assert_eq!(schema_at("ShopABResult", &["output", "text"])["type"], "string");
}

#[test]
fn types_have_a_schema_for_each_direction_if_a_part_of_them_differs() {
    assert_eq!(
        schema_at("ShopEchoArguments", &["outer", "inner"])["required"],
        json!(["read"])
    );
    assert_eq!(
        schema_at("ShopEchoResult", &["output", "inner"])["required"],
        json!(["written"])
    );
}

#[test]
fn results_that_a_hook_may_replace_have_no_type() {
    assert_eq!(schema_at("HookedCountResult", &["output"])["type"], Value::Null);
}
