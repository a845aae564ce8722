//! TypeScript types of actors: the input from which `createClient<Registry>()` of the npm client infers its types.
//!
//! Invariant: a type describes a value as the client's program sees it, in every encoding. `ts-rs` generates the types
//! that users derive. This module adds the rules of the wire: optional arguments, empty results, events.
//! Not here: encoding values (`cbor`, the gateway).

use std::any::{TypeId, type_name};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::marker::PhantomData;

use ts_rs::{Config, TS, TypeVisitor};

use crate::{Any, Event, Registry, RegistryError, UserError};

/// Type names that the generated module defines itself. User types cannot have these names.
const RESERVED: [&str; 3] = ["Registry", "RivetRegistry", "EventOf"];

/// The type that the npm client recognizes as an event with these arguments. Client 2.3.19 first checks whether the
/// type is a queue message, and accepts every object as one. So the type has the properties of both.
const EVENT: &str = "type EventOf<Arguments extends unknown[]> = { readonly _eventType?: Arguments; readonly _queueMessage?: Arguments };\n\n";

/// Words that cannot be parameter names in TypeScript, but can in Rust.
const KEYWORDS: &[&str] = &[
    "arguments",
    "await",
    "break",
    "case",
    "catch",
    "class",
    "const",
    "continue",
    "debugger",
    "default",
    "delete",
    "do",
    "else",
    "enum",
    "eval",
    "export",
    "extends",
    "finally",
    "for",
    "function",
    "if",
    "implements",
    "import",
    "in",
    "instanceof",
    "interface",
    "let",
    "new",
    "null",
    "package",
    "private",
    "protected",
    "public",
    "return",
    "static",
    "switch",
    "this",
    "throw",
    "try",
    "typeof",
    "var",
    "void",
    "while",
    "with",
    "yield",
];

/// Why the TypeScript module cannot be generated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TypeScriptError {
    /// The registry is invalid.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// Two Rust types have the same TypeScript name.
    #[error(
        "`{first}` and `{second}` are both called `{name}` in TypeScript: rename one with `#[ts(rename = \"..\")]`"
    )]
    TwoTypes {
        /// The name.
        name: String,
        /// The Rust type that was found first.
        first: &'static str,
        /// The other Rust type.
        second: &'static str,
    },
    /// A user type has a name that the generated module defines itself.
    #[error("`{rust}` cannot be called `{name}` in TypeScript: rename it with `#[ts(rename = \"..\")]`")]
    Reserved {
        /// The name.
        name: String,
        /// The Rust type.
        rust: &'static str,
    },
}

/// The TypeScript type of Rust's 64-bit and 128-bit integers. With either setting, clients receive a `number` within
/// ±(2^53-1) and a `bigint` beyond, and may send either.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WideIntegers {
    /// `number`: correct for values that stay below 2^53, such as counts, times and sizes.
    #[default]
    Number,
    /// `number | bigint`: correct for every value, but inconvenient in arithmetic.
    NumberOrBigInt,
}

impl WideIntegers {
    const fn text(self) -> &'static str {
        match self {
            Self::Number => "number",
            Self::NumberOrBigInt => "number | bigint",
        }
    }
}

impl Registry {
    /// Generates a TypeScript module with the type `Registry`, for `createClient<Registry>(..)` of the npm package
    /// `rivetkit` (2.3).
    ///
    /// Actors with `#[actor(typescript)]` have typed actions and events. Other actors have the type `any`.
    ///
    /// # Errors
    /// When the registry is invalid, or two types have the same name.
    pub fn typescript(&self) -> Result<String, TypeScriptError> {
        self.typescript_with(WideIntegers::default())
    }

    /// As [`Registry::typescript`], with a choice of the type of wide integers.
    ///
    /// # Errors
    /// As [`Registry::typescript`].
    pub fn typescript_with(&self, wide: WideIntegers) -> Result<String, TypeScriptError> {
        self.check()?;
        let mut types = Types {
            config: Config::new().with_large_int(wide.text()),
            wide,
            seen: BTreeSet::new(),
            declared: BTreeMap::new(),
            failure: None,
        };
        let (mut actors, mut with_events) = (String::new(), false);
        for actor in self.types() {
            let name = property(actor.name());
            let Some(describe) = actor.typescript() else {
                let _ = writeln!(actors, "  {name}: any;");
                continue;
            };
            let mut described = ActorTypes {
                types: &mut types,
                actions: String::new(),
                events: String::new(),
            };
            describe(&mut described);
            with_events |= !described.events.is_empty();
            let _ = write!(
                actors,
                "  {name}: {{\n    config: {{\n      actions: {}      events: {}      queues: {{}};\n    }};\n  }};\n",
                block(&described.actions),
                block(&described.events),
            );
        }
        match types.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(module(&types, &actors, with_events)),
        }
    }
}

/// `{ .. };` around members. Each member ends with a line break.
fn block(members: &str) -> String {
    match members {
        "" => "{};\n".into(),
        members => format!("{{\n{members}      }};\n"),
    }
}

fn module(types: &Types, actors: &str, with_events: bool) -> String {
    let mut out =
        String::from("// Written by Clinch from the actors of a program: to be written anew, not edited.\n");
    out.push_str("import type { Registry as RivetRegistry } from \"rivetkit\";\n\n");
    out.push_str(if with_events { EVENT } else { "" });
    for (_, text) in types.declared.values() {
        let _ = writeln!(out, "{text}\n");
    }
    let _ = write!(
        out,
        "/** The actors of the program, by name: `createClient<Registry>(..)`. */\nexport type Registry = RivetRegistry<{{\n{actors}}}>;\n"
    );
    out
}

/// A type with a TypeScript definition: a type that derives `ts_rs::TS`, or one for which `ts-rs` has it built in.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no TypeScript type",
    label = "crosses the wire of an actor with `#[actor(typescript)]`",
    note = "derive it beside serde's traits: `#[derive(ts_rs::TS)]`"
)]
pub trait InTypeScript: 'static {
    /// The type's text. Declares the types it refers to.
    #[doc(hidden)]
    fn spelt(types: &mut Types) -> String;
}

#[diagnostic::do_not_recommend]
impl<T: TS + ?Sized + 'static> InTypeScript for T {
    fn spelt(types: &mut Types) -> String {
        types.visit::<T>();
        types.fix_keys(T::name(&types.config))
    }
}

impl TS for Any {
    type WithoutGenerics = Self;
    type OptionInnerType = Self;

    fn name(_: &Config) -> String {
        "unknown".into()
    }

    fn inline(config: &Config) -> String {
        <Self as TS>::name(config)
    }
}

/// The types found so far.
pub struct Types {
    config: Config,
    wide: WideIntegers,
    seen: BTreeSet<TypeId>,
    /// The Rust type and its declaration, by TypeScript name.
    declared: BTreeMap<String, (&'static str, String)>,
    failure: Option<TypeScriptError>,
}

impl TypeVisitor for Types {
    fn visit<T: TS + 'static + ?Sized>(&mut self) {
        if !self.seen.insert(TypeId::of::<T>()) {
            return;
        }
        // A type with an output path has a declaration and a name.
        if T::output_path().is_some() {
            self.declare::<T>();
        }
        T::visit_dependencies(self);
        T::visit_generics(self);
    }
}

impl Types {
    fn declare<T: TS + 'static + ?Sized>(&mut self) {
        let (name, rust) = (T::ident(&self.config), type_name::<T>());
        let docs = T::docs().unwrap_or_default();
        let text = self.fix_keys(format!("{docs}export {}", T::decl(&self.config)));
        self.declare_as(name, rust, text);
    }

    fn declare_as(&mut self, name: String, rust: &'static str, text: String) {
        let failure = if RESERVED.contains(&name.as_str()) {
            TypeScriptError::Reserved { name, rust }
        } else {
            // Two types may share one declaration, such as a generic type with different parameters.
            let (first, known) = self
                .declared
                .entry(name.clone())
                .or_insert_with(|| (rust, text.clone()));
            if *known == text {
                return;
            }
            let (first, second) = (*first, rust);
            TypeScriptError::TwoTypes { name, first, second }
        };
        self.failure.get_or_insert(failure);
    }

    /// Object keys are text or numbers in TypeScript, also for wide integers.
    fn fix_keys(&self, text: String) -> String {
        match self.wide {
            WideIntegers::Number => text,
            WideIntegers::NumberOrBigInt => text.replace("[key in number | bigint]", "[key in number]"),
        }
    }
}

/// The types of one actor type, filled in by the code of `#[actor(typescript)]`.
pub struct ActorTypes<'a> {
    types: &'a mut Types,
    actions: String,
    events: String,
}

/// Describes the types of an actor type.
pub type TellTypes = fn(&mut ActorTypes<'_>);

impl ActorTypes<'_> {
    /// Adds an action, by its name on the wire.
    pub fn action(&mut self, name: &str, docs: &[&str], signature: fn(Signature<'_>) -> Signature<'_>) {
        let signature = signature(Signature {
            types: &mut *self.types,
            arguments: Vec::new(),
            rest: None,
            result: "void".into(),
            throws: None,
        });
        let (arguments, result) = (signature.arguments(), signature.result);
        let throws = signature.throws.map(|name| format!(" @throws {{{name}}}"));
        comment(&mut self.actions, &[docs, throws.as_deref().as_slice()].concat());
        let _ = writeln!(
            self.actions,
            "        {}: (context$: unknown{arguments}) => {result};",
            property(name)
        );
    }

    /// Adds an event.
    pub fn event<E: Event + InTypeScript>(&mut self) {
        let arguments = match E::ARITY {
            0 => "[]".to_owned(),
            1 => format!("[{}]", E::spelt(self.types)),
            // Already a tuple.
            _ => E::spelt(self.types),
        };
        let _ = writeln!(
            self.events,
            "        {}: EventOf<{arguments}>;",
            property(E::NAME)
        );
    }
}

/// Arguments and result of an action.
pub struct Signature<'a> {
    types: &'a mut Types,
    /// Name and type of each argument.
    arguments: Vec<(String, String)>,
    rest: Option<(String, String)>,
    result: String,
    /// The name of its error enum.
    throws: Option<&'static str>,
}

/// The code of each variant of an error enum, with the names and types of its fields.
pub type ErrorVariants = Vec<(&'static str, Vec<(&'static str, String)>)>;

/// A [`UserError`] whose fields all have TypeScript types.
pub trait ErrorInTypeScript {
    /// The name of the enum.
    const NAME: &'static str;

    /// Its variants. Declares the types they refer to.
    fn variants(types: &mut Types) -> ErrorVariants;
}

/// The error type of an action. Generated code calls `add_to`, which is the method of [`Untyped`] unless `E` is a [`UserError`].
pub struct Thrown<E>(pub PhantomData<E>);

impl<E: UserError> Thrown<E> {
    /// Declares the enum as a union that its `code` narrows.
    pub fn add_to<'a>(&self, mut signature: Signature<'a>) -> Signature<'a>
    where
        E: ErrorInTypeScript,
    {
        let mut union = String::new();
        for (code, fields) in E::variants(signature.types) {
            let _ = write!(union, "\n  | {{ group: \"user\"; code: {code:?}; message: string");
            if !fields.is_empty() {
                let fields = fields
                    .iter()
                    .map(|(name, ty)| format!("{}: {ty}", property(name)));
                let _ = write!(union, "; metadata: {{ {} }}", Vec::from_iter(fields).join("; "));
            }
            union.push_str(" }");
        }
        let text = format!(
            "export type {} ={};",
            E::NAME,
            if union.is_empty() { " never" } else { &union }
        );
        signature
            .types
            .declare_as(E::NAME.to_owned(), type_name::<E>(), text);
        signature.throws = Some(E::NAME);
        signature
    }
}

/// See [`Thrown`].
pub trait Untyped {
    /// Adds nothing.
    fn add_to<'a>(&self, signature: Signature<'a>) -> Signature<'a> {
        signature
    }
}

impl<E> Untyped for Thrown<E> {}

impl Signature<'_> {
    /// Adds the next argument.
    #[must_use]
    pub fn argument<T: InTypeScript>(mut self, name: &str) -> Self {
        let ty = T::spelt(self.types);
        self.arguments.push((parameter(name), ty));
        self
    }

    /// Adds the rest parameter.
    #[must_use]
    pub fn rest<T: InTypeScript>(mut self, name: &str) -> Self {
        let ty = T::spelt(self.types);
        self.rest = Some((parameter(name), ty));
        self
    }

    /// Sets the result type.
    #[must_use]
    pub fn returns<T: InTypeScript>(mut self) -> Self {
        if TypeId::of::<T>() != TypeId::of::<()>() {
            self.result = T::spelt(self.types);
        }
        self
    }

    /// The parameter list after the first parameter. A nullable argument is optional, unless a required argument
    /// follows it.
    fn arguments(&self) -> String {
        let is_needed = |(_, ty): &(String, String)| !ty.ends_with(" | null");
        let needed = self
            .arguments
            .iter()
            .rposition(is_needed)
            .map_or(0, |last| last + 1);
        let mut out = String::new();
        for (position, (name, ty)) in self.arguments.iter().enumerate() {
            let mark = if position < needed { "" } else { "?" };
            let _ = write!(out, ", {name}{mark}: {ty}");
        }
        if let Some((name, ty)) = &self.rest {
            let _ = write!(out, ", ...{name}: Array<{ty}>");
        }
        out
    }
}

/// A parameter's name. A keyword gets a `$`, which no Rust name contains.
fn parameter(name: &str) -> String {
    let name = name.trim_start_matches("r#");
    let mark = if KEYWORDS.contains(&name) { "$" } else { "" };
    format!("{name}{mark}")
}

/// A member's name, quoted if necessary. Rust escapes are valid in TypeScript.
fn property(name: &str) -> String {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '$';
    if name.chars().all(is_word) && !name.starts_with(|c: char| c.is_ascii_digit()) {
        name.to_owned()
    } else {
        format!("{name:?}")
    }
}

/// Writes the doc comment of an action.
fn comment(out: &mut String, docs: &[&str]) {
    let text = docs.join("\n").replace("*/", "*\\/");
    let lines: Vec<&str> = text.trim().lines().map(str::trim_end).collect();
    match lines[..] {
        [] => {}
        [line] => {
            let _ = writeln!(out, "        /** {} */", line.trim());
        }
        _ => {
            out.push_str("        /**\n");
            for line in lines {
                let line = line.strip_prefix(' ').unwrap_or(line);
                let _ = writeln!(out, "{}", format!("         * {line}").trim_end());
            }
            out.push_str("         */\n");
        }
    }
}
