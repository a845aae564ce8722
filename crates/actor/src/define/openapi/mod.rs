//! An OpenAPI description of actors, from which standard generators make clients.
//!
//! Invariant: a schema describes a value as the gateway reads or writes it in the encoding `plain`. A type without a schema does not
//! compile, and the description names the actors that it leaves out. The code of `#[actor(openapi)]` adds each action here.
//! Not here: paths and parameters (`document`), the names of schemas (`components`), their form (`portable`).

mod components;
mod document;
mod portable;

use std::any::type_name;
use std::borrow::Cow;
use std::marker::PhantomData;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::Value;

use self::components::{Components, REQUESTS, RESPONSES};
use crate::{Any, Registry, RegistryError, UserError};

/// Why there is no OpenAPI description.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenApiError {
    /// The registry is invalid.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// No actor has `#[actor(openapi)]`.
    #[error(
        "no actor has a schema: add `openapi` to its `#[actor(..)]`, and derive `schemars::JsonSchema` for the types of its actions"
    )]
    NoActors,
}

impl Registry {
    /// Generates an OpenAPI 3.1 document, as JSON, with the actions of the actors that have `#[actor(openapi)]`.
    ///
    /// Its introduction names the other actors. Internal actions are left out.
    ///
    /// # Errors
    /// When the registry is invalid, or no actor has `openapi`.
    pub fn openapi(&self) -> Result<String, OpenApiError> {
        self.check()?;
        let generator = |settings: SchemaSettings, path: &'static str| {
            settings
                .with(|settings| settings.definitions_path = path.into())
                .into_generator()
        };
        let mut generators = Generators {
            requests: generator(SchemaSettings::draft2020_12().for_deserialize(), REQUESTS),
            responses: generator(SchemaSettings::draft2020_12().for_serialize(), RESPONSES),
        };
        let (mut actors, mut left_out) = (Vec::new(), Vec::new());
        for actor in self.types() {
            let Some(tell) = actor.openapi() else {
                left_out.push(actor.name());
                continue;
            };
            let mut api = ActorApi {
                generators: &mut generators,
                actor: Described::default(),
            };
            tell(&mut api);
            actors.push((actor.name(), api.actor));
        }
        if actors.is_empty() {
            return Err(OpenApiError::NoActors);
        }
        let components = Components::of(
            generators.requests.take_definitions(false),
            generators.responses.take_definitions(false),
        );
        Ok(format!("{:#}", document::of(&actors, &left_out, components)))
    }
}

/// A type with a schema: a type that derives `schemars::JsonSchema`, or one for which `schemars` has it built in.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no schema",
    label = "crosses the wire of an actor with `#[actor(openapi)]`",
    note = "derive it beside serde's traits: `#[derive(schemars::JsonSchema)]`"
)]
pub trait InOpenApi {
    /// The schema of this type. Those of the types inside it are added to `generator`.
    fn schema(generator: &mut SchemaGenerator) -> Value;
}

#[diagnostic::do_not_recommend]
impl<T: JsonSchema + ?Sized> InOpenApi for T {
    fn schema(generator: &mut SchemaGenerator) -> Value {
        generator.subschema_for::<T>().to_value()
    }
}

impl JsonSchema for Any {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Any".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        true.into()
    }
}

/// Requests and responses have separate schemas, because serde can read and write one type in different forms.
struct Generators {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

/// The actions and the input of one actor type.
#[derive(Default)]
struct Described {
    actions: Vec<Action>,
    /// The input of a new actor.
    input: Option<Value>,
    /// Whether a hook may replace each result by any value.
    replaces_results: bool,
}

#[derive(Default)]
struct Action {
    /// Its name on the wire.
    name: &'static str,
    docs: &'static [&'static str],
    arguments: Vec<(&'static str, Value)>,
    /// The name of its `Rest` parameter, and the schema of one item of that.
    rest: Option<(&'static str, Value)>,
    result: Value,
    errors: Option<Errors>,
}

/// An enum with `#[derive(UserError)]`.
struct Errors {
    name: &'static str,
    /// Its name with its module.
    path: &'static str,
    variants: ErrorSchemas,
}

/// The description of one actor type, filled in by the code of `#[actor(openapi)]`.
pub struct ActorApi<'a> {
    generators: &'a mut Generators,
    actor: Described,
}

/// The generated function that adds the actions of an actor type to its description.
pub type TellApi = fn(&mut ActorApi<'_>);

impl ActorApi<'_> {
    /// Adds an action, by its name on the wire.
    pub fn action(
        &mut self,
        name: &'static str,
        docs: &'static [&'static str],
        signature: fn(ActionApi<'_>) -> ActionApi<'_>,
    ) {
        let told = signature(ActionApi {
            generators: &mut *self.generators,
            action: Action {
                name,
                docs,
                ..Action::default()
            },
        });
        self.actor.actions.push(told.action);
    }

    /// Sets the type of the input of a new actor.
    pub fn input<T: InOpenApi>(&mut self) {
        self.actor.input = Some(T::schema(&mut self.generators.requests));
    }

    /// Notes that the actor has the hook `before_action_response`.
    pub fn replaces_results(&mut self) {
        self.actor.replaces_results = true;
    }
}

/// Arguments, result and errors of an action.
pub struct ActionApi<'a> {
    generators: &'a mut Generators,
    action: Action,
}

impl ActionApi<'_> {
    /// Adds the next argument.
    #[must_use]
    pub fn argument<T: InOpenApi>(mut self, name: &'static str) -> Self {
        let schema = T::schema(&mut self.generators.requests);
        self.action
            .arguments
            .push((name.trim_start_matches("r#"), schema));
        self
    }

    /// Adds a `Rest` parameter, which takes all remaining arguments.
    #[must_use]
    pub fn rest<T: InOpenApi>(mut self, name: &'static str) -> Self {
        let schema = T::schema(&mut self.generators.requests);
        self.action.rest = Some((name.trim_start_matches("r#"), schema));
        self
    }

    /// Sets the result type.
    #[must_use]
    pub fn returns<T: InOpenApi>(mut self) -> Self {
        self.action.result = T::schema(&mut self.generators.responses);
        self
    }
}

/// The code of each variant of an error enum, with the names and schemas of its fields.
pub type ErrorSchemas = Vec<(&'static str, Vec<(&'static str, Value)>)>;

/// A [`UserError`] whose fields all have schemas.
pub trait ErrorInOpenApi {
    /// The name of the enum.
    const NAME: &'static str;

    /// The schemas of its variants. Those of the types inside them are added to `generator`.
    fn variants(generator: &mut SchemaGenerator) -> ErrorSchemas;
}

/// Adds the errors of an action to its description. Generated code calls `add_to` for any error type `E`. Rust chooses the method below
/// if `E` is a [`UserError`], and otherwise that of [`Undescribed`].
pub struct Raised<E>(pub PhantomData<E>);

impl<E: UserError> Raised<E> {
    /// Adds the variants of the enum.
    pub fn add_to<'a>(&self, mut signature: ActionApi<'a>) -> ActionApi<'a>
    where
        E: ErrorInOpenApi,
    {
        signature.action.errors = Some(Errors {
            name: E::NAME,
            path: type_name::<E>(),
            variants: E::variants(&mut signature.generators.responses),
        });
        signature
    }
}

/// The fallback of [`Raised`] for an error type that is no [`UserError`].
pub trait Undescribed {
    /// Adds nothing.
    fn add_to<'a>(&self, signature: ActionApi<'a>) -> ActionApi<'a> {
        signature
    }
}

impl<E> Undescribed for Raised<E> {}
