//! The views of a namespace, for programs and turns. Each operation is a call of a built-in actor.
//!
//! Invariant: a query is a read of that actor, which calls no other one. So it never waits for the turn that asks.
//! Not here: that actor, and the files (`clinch-server`).

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::Duration;

use ciborium::Value;
use clinch_types::find::{Page, Query, invalid};
use clinch_types::view::{BUILDING, Definition, Select, ViewStatus};
use clinch_types::{ActorError, Target, code, group, hosted};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::database::{arguments, read_row};
use crate::stored::{from_cbor, to_cbor};
use crate::{Any, BoxFuture, Ctx, Error, RawHandle, Result};

/// The action of the built-in actor that gives a name a definition, or none. It says whether that is a change.
pub const DEFINE: &str = "@define";
/// The one that returns the status of each view.
pub const LIST: &str = "@list";
/// The one that answers a [`Select`].
pub const SELECT: &str = "@select";
/// The one that returns a page of a search, and the next cursor.
pub const PROBE: &str = "@probe";
/// Why a cluster refuses views before it has the newest layout.
pub const OLD_LAYOUT: &str = "views need data layout 10: upgrade all nodes, and then wait for `cluster.raise-layout-after-s`, or lower it";

/// Timeout of a call. A query may wait for its views, on two nodes, before it runs.
const CALL_MAX: Duration = Duration::from_secs(40);

/// The message in an argument or an answer. It travels as bytes, so that no value in it is taken for a marker of JavaScript.
pub fn unpack<T: DeserializeOwned>(Any(bytes): Any) -> Result<T> {
    from_cbor(&bytes.into_bytes().unwrap_or_default())
        .map_err(|error| invalid(format!("a message about views cannot be read: {error}")).into())
}

/// The rows as SQLite has them.
pub type Selection = clinch_types::view::Selection<Vec<Value>>;

/// A search from which a view can be made: a `Find`.
pub trait ViewSource {
    /// Its namespace and its query.
    #[doc(hidden)]
    fn search(&self) -> Result<(&str, &Query)>;
}

/// The views of a namespace: tables with the data of many actors, for SQL. Its nodes need the feature `sql`.
#[derive(Clone)]
pub struct Views(RawHandle);

impl<A> Ctx<A> {
    /// The views of this namespace. A query sees what is committed, and so not the changes of the turn that asks.
    pub fn views(&self) -> Views {
        Views(self.get_named(hosted::VIEWS, ()))
    }
}

fn no_view(what: &str) -> Error {
    let text = format!(
        "the namespace has no {what}: `clinch views ls` lists them, and `clinch views create` adds one"
    );
    Error::new(group::VIEW, code::NOT_FOUND, text)
}

impl Views {
    /// `actor` is the built-in actor of the namespace.
    #[doc(hidden)]
    pub fn new(actor: RawHandle) -> Self {
        Self(actor)
    }

    async fn ask<T: DeserializeOwned>(actor: RawHandle, action: &str, request: Vec<u8>) -> Result<Option<T>> {
        let call = actor.action::<Any>(action, (Any(Value::Bytes(request)),));
        match call.timeout(CALL_MAX).await {
            Ok(answer) => unpack(answer).map(Some),
            // The namespace has never had a view.
            Err(error) if error.is(group::ACTOR, code::NOT_FOUND) => Ok(None),
            // The last release takes the actor for a hosted one.
            Err(error) if error.is(group::ACTOR, code::ACTION_NOT_FOUND) => {
                Err(Error::new(group::GUARD, code::NOT_SUPPORTED, OLD_LAYOUT))
            }
            Err(error) => Err(error),
        }
    }

    /// Creates a view with the matches of a search. It has the columns `place`, `id`, `key` and `version`, one for each field, and those
    /// of the SQL. A field `title=offer.title` names its column.
    ///
    /// Awaiting it returns when the view is built. It does nothing if this view exists, and fails with `view.exists` if another has its name.
    /// A new view is refused if it has a path or a table that no actor of the type has. A path that ends with `?` may come later.
    pub fn create(&self, name: &str, search: &impl ViewSource) -> CreateView {
        let definition = search.search().and_then(|(of, query)| match self.0.target()? {
            Target::Key { namespace, .. } if namespace == of => Ok(Definition {
                name: query.name.clone().unwrap_or_default(),
                key_prefix: query.key_prefix.clone(),
                conditions: query.conditions.clone(),
                fields: query.fields.clone(),
                sql: query.sql.clone(),
                args: query.args.clone(),
                ..Definition::default()
            }),
            _ => Err(Error::from(invalid(format!(
                "the search is in namespace {of:?}: create its view there, with `in_namespace`"
            )))),
        });
        CreateView {
            views: self.clone(),
            name: name.to_owned(),
            definition,
        }
    }

    /// Runs one `SELECT`, which sees every acknowledged write. `args` is a tuple for its `?`, or `()`. Each row is read as a struct by the
    /// names of its columns, as a tuple, or as its only value.
    ///
    /// Awaiting it fails with `view.building` while a view is incomplete, and with `actor.unreadable` if a view lacks an actor.
    pub fn query<T: DeserializeOwned>(&self, sql: impl Into<String>, args: impl Serialize) -> ViewQuery<T> {
        let (sql, max_age_ms) = (sql.into(), None);
        let select = arguments(&args).map(|args| Select {
            sql,
            args,
            max_age_ms,
        });
        ViewQuery {
            views: self.clone(),
            select,
            skips_unreadable: false,
            row: PhantomData,
        }
    }

    /// All views, by name.
    pub async fn list(&self) -> Result<Vec<ViewStatus>> {
        let views = Self::ask(self.0.clone().existing(), LIST, Vec::new()).await?;
        Ok(views.unwrap_or_default())
    }

    /// Deletes a view. The actors stay.
    ///
    /// # Errors
    /// `view.not_found`, or any error of a call.
    pub async fn remove(&self, name: &str) -> Result<()> {
        match Self::ask::<bool>(self.0.clone().existing(), DEFINE, to_cbor(&(name, ()))).await? {
            Some(true) => Ok(()),
            _ => Err(no_view(&format!("view `{name:.70}`"))),
        }
    }

    /// Stores a definition, and does not wait for the view. Returns whether it is new.
    #[doc(hidden)]
    pub async fn define(&self, name: &str, definition: &Definition) -> Result<bool> {
        let required = definition.plan(name)?.required;
        // A change would wait for the running queries, and all later ones for it.
        let stored = self.list().await?.into_iter().find(|view| view.name == name);
        match stored.and_then(|view| view.definition) {
            Some(own) if own.is_same(definition) => return Ok(false),
            Some(_) => {}
            None => Box::pin(required.check_spelling(|query, cursor| self.probe(query, cursor))).await?,
        }
        let is_new = Self::ask::<bool>(self.0.clone(), DEFINE, to_cbor(&(name, definition))).await?;
        is_new.ok_or_else(|| no_view("views"))
    }

    async fn probe(&self, query: Query, cursor: Option<String>) -> Result<(Page<Value>, Option<String>)> {
        let answer = Self::ask(self.0.clone(), PROBE, to_cbor(&(query, cursor))).await?;
        answer.ok_or_else(|| no_view("views"))
    }

    #[doc(hidden)]
    pub async fn select(&self, select: &Select) -> Result<Selection> {
        let answer = Self::ask::<Selection>(self.0.clone().existing(), SELECT, to_cbor(select)).await?;
        answer.ok_or_else(|| no_view("views"))
    }
}

/// A view to create, from [`Views::create`].
#[must_use = "a view is created when this is awaited"]
pub struct CreateView {
    views: Views,
    name: String,
    definition: Result<Definition>,
}

impl CreateView {
    /// Adds one index, in the order of these columns and then of `place`.
    pub fn index(mut self, columns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        if let Ok(definition) = &mut self.definition {
            definition
                .indexes
                .push(columns.into_iter().map(Into::into).collect());
        }
        self
    }

    /// Adds these columns to the table `NAME_search`, for full-text search.
    pub fn search(mut self, columns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        if let Ok(definition) = &mut self.definition {
            definition.search.extend(columns.into_iter().map(Into::into));
        }
        self
    }
}

impl IntoFuture for CreateView {
    type Output = Result<()>;
    type IntoFuture = BoxFuture<'static, Result<()>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (definition, nothing) = (self.definition?, Select::of_nothing(&self.name));
            self.views.define(&self.name, &definition).await?;
            loop {
                // The node waits for some seconds before it says so.
                match self.views.select(&nothing).await {
                    Err(error) if error.is(group::VIEW, BUILDING) => {}
                    other => return other.map(drop),
                }
            }
        })
    }
}

/// A query, from [`Views::query`].
#[must_use = "a query runs when it is awaited"]
pub struct ViewQuery<T> {
    views: Views,
    select: std::result::Result<Select, ActorError>,
    skips_unreadable: bool,
    row: PhantomData<fn() -> T>,
}

impl<T> ViewQuery<T> {
    /// Lets it miss the writes of this time. It is then faster, and answers also while a shard has been away for less.
    pub fn max_age(mut self, age: Duration) -> Self {
        if let Ok(select) = &mut self.select {
            select.max_age_ms = Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        }
        self
    }

    /// Lets it answer without the actors that cannot be read.
    pub fn skip_unreadable(mut self) -> Self {
        self.skips_unreadable = true;
        self
    }
}

impl<T: DeserializeOwned + 'static> IntoFuture for ViewQuery<T> {
    type Output = Result<Vec<T>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let select = self.select?;
            let found = self.views.select(&select).await?;
            let unreadable = found.unreadable;
            if unreadable > 0 && !self.skips_unreadable {
                let message = format!(
                    "the views lack {unreadable} of their actors: the table `_unreadable` says why, and `.skip_unreadable()` answers without them"
                );
                return Err(Error::new(group::ACTOR, "unreadable", message));
            }
            let row = |values| {
                read_row(&found.columns, values).map_err(|why| Error::new("sql", "invalid_row", why))
            };
            found.rows.into_iter().map(row).collect()
        })
    }
}
