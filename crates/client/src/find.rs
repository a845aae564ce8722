//! Finds actors by their stored states, for programs.
//!
//! Not here: the steps of a search (`router::find`).

use std::collections::BTreeMap;

use clinch_actor::Error;
use clinch_actor::views::ViewSource;
use clinch_types::feed::FeedPage;
use clinch_types::find::{Found, Page, Path, Query, invalid};
use clinch_types::{ActorError, ActorId, Key, group};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{Cluster, Feed, FindCursor, find_sql};

/// A search through the committed states of one type, from [`Cluster::find`]. It wakes no actor, and is no snapshot.
///
/// A path is like `customer.city`, `items.0` or `items.*.price`. A value is a text, a number, a boolean or `None`. All conditions must hold.
#[derive(Clone)]
#[must_use = "a search runs with `stream`, `all`, `count` or `follow`"]
pub struct Find {
    cluster: Cluster,
    namespace: String,
    query: Query,
    /// The first condition that could not be added.
    mistake: Option<ActorError>,
}

impl Find {
    pub(crate) fn new(cluster: Cluster, namespace: &str, name: String) -> Self {
        let query = Query {
            name: Some(name),
            ..Query::default()
        };
        Self {
            cluster,
            namespace: namespace.to_owned(),
            query,
            mistake: None,
        }
    }

    /// Only actors that have this value at the path.
    pub fn eq(self, path: &str, value: impl Serialize) -> Self {
        self.compare(path, "=", value)
    }

    /// Only actors that have the path, with another value.
    pub fn ne(self, path: &str, value: impl Serialize) -> Self {
        self.compare(path, "!=", value)
    }

    /// Only actors with a lesser value at the path.
    pub fn lt(self, path: &str, value: impl Serialize) -> Self {
        self.compare(path, "<", value)
    }

    /// Only actors with at most this value at the path.
    pub fn le(self, path: &str, value: impl Serialize) -> Self {
        self.compare(path, "<=", value)
    }

    /// Only actors with a greater value at the path.
    pub fn gt(self, path: &str, value: impl Serialize) -> Self {
        self.compare(path, ">", value)
    }

    /// Only actors with at least this value at the path.
    pub fn ge(self, path: &str, value: impl Serialize) -> Self {
        self.compare(path, ">=", value)
    }

    /// Only actors whose text at the path has this part.
    pub fn contains(self, path: &str, part: &str) -> Self {
        self.compare(path, "~", part)
    }

    /// Adds a condition as `clinch actors find --where` takes it, such as `total>100`.
    pub fn matching(mut self, condition: impl Into<String>) -> Self {
        self.query.conditions.push(condition.into());
        self
    }

    /// Only actors whose key begins with this text. The parts of a key are joined by `/`.
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.query.key_prefix = prefix.into();
        self
    }

    /// Also returns the values at these paths, for [`FoundActor::field`]. `.` is the whole state.
    pub fn fields(mut self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.query.fields.extend(paths.into_iter().map(Into::into));
        self
    }

    /// Only actors in whose database this `SELECT` has rows, for [`FoundActor::rows`]. `args` is a tuple for its `?`, or `()`.
    ///
    /// An actor that lacks a table or a column of the statement cannot be read.
    pub fn sql(mut self, sql: impl Into<String>, args: impl Serialize) -> Self {
        self.query.sql = Some(sql.into());
        match clinch_actor::database::arguments(&args) {
            Ok(args) => self.query.args = args,
            Err(error) => self.mistake = self.mistake.or(Some(error)),
        }
        self
    }

    fn compare(mut self, path: &str, operator: &str, value: impl Serialize) -> Self {
        match path.parse::<Path>().and_then(|_| literal(&value)) {
            Ok(value) => self.matching(format!("{path}{operator}{value}")),
            Err(why) => {
                self.mistake
                    .get_or_insert(invalid(format!("the condition on `{path}` {why}")));
                self
            }
        }
    }

    /// The matches, in no useful order. It holds one page at a time.
    ///
    /// An actor that cannot be read gives the error `actor.unreadable`, and the stream goes on. Any other error ends it.
    pub fn stream(self) -> BoxStream<'static, Result<FoundActor, Error>> {
        let actors = |page: Page<Value>| {
            stream::iter(page.actors.into_iter().chain(page.unreadable).map(FoundActor::of))
        };
        self.pages().map_ok(actors).try_flatten().boxed()
    }

    /// All matches.
    ///
    /// # Errors
    /// When a condition is invalid, a shard does not answer, or an actor cannot be read.
    pub async fn all(self) -> Result<Vec<FoundActor>, Error> {
        self.stream().try_collect().await
    }

    /// The number of matches.
    ///
    /// # Errors
    /// As [`Find::all`].
    pub async fn count(mut self) -> Result<u64, Error> {
        self.query.count = true;
        let (mut pages, mut count) = (self.pages(), 0);
        while let Some(page) = pages.try_next().await? {
            page.unreadable.iter().try_for_each(check_readable)?;
            count += page.count;
        }
        Ok(count)
    }

    /// All matches, and then their changes, without end. `cursor` is that of the last page that was applied.
    ///
    /// Apply the pages in order, and store each cursor together with its changes. An actor that cannot be read is a `put` with an
    /// [`error`](FoundActor::error). A shard that is away only delays its changes. Any error ends the stream, such as
    /// `feed.other_cluster` for the cursor of another cluster.
    pub fn follow(self, cursor: Option<String>) -> BoxStream<'static, Result<FeedPage<FoundActor>, Error>> {
        let feed = Feed::new(self.cluster.router().clone(), &self.namespace, self.query);
        let step = |(feed, cursor): (Result<Feed, ActorError>, Option<String>)| async move {
            let feed = feed?;
            let page = Box::pin(feed.wait(cursor.as_deref(), || false)).await?;
            let next = (Ok(feed), Some(page.cursor.clone()));
            Ok::<_, Error>(Some((page.try_map(FoundActor::with_error)?, next)))
        };
        stream::try_unfold((self.mistake.map_or(feed, Err), cursor), step).boxed()
    }

    fn pages(self) -> BoxStream<'static, Result<Page<Value>, Error>> {
        let step = |next: Option<(Self, Option<FindCursor>)>| async move {
            let Some((find, cursor)) = next else {
                return Ok(None);
            };
            find.mistake.clone().map_or(Ok(()), Err)?;
            let step = find
                .cluster
                .router()
                .find_step(&find.namespace, &find.query, cursor)
                .await?;
            Ok::<_, Error>(Some((step.page, step.next.map(|cursor| (find, Some(cursor))))))
        };
        stream::try_unfold(Some((self, None)), step).boxed()
    }
}

impl ViewSource for Find {
    fn search(&self) -> Result<(&str, &Query), Error> {
        self.mistake.clone().map_or(Ok(()), Err)?;
        Ok((self.namespace.as_str(), &self.query))
    }
}

/// A value as it is written in a condition. It is encoded as in a state.
fn literal(value: &impl Serialize) -> Result<String, String> {
    use ciborium::Value as Cbor;
    let bytes = clinch_actor::encode(value)
        .map_err(|error| format!("has a value that cannot be encoded: {error}"))?;
    let literal = match ciborium::from_reader(&bytes[..]) {
        Ok(Cbor::Text(text)) => Some(format!("\"{text}\"")),
        Ok(Cbor::Float(number)) => Some(number.to_string()),
        Ok(Cbor::Bool(value)) => Some(value.to_string()),
        Ok(Cbor::Null) => Some("null".to_owned()),
        // Integers, also those of 128 bits.
        Ok(Cbor::Integer(_) | Cbor::Tag(..)) => serde_json::to_string(value).ok(),
        _ => None,
    };
    literal.ok_or_else(|| {
        "needs a text, a number, a boolean or `None`: compare the parts of a list or struct".to_owned()
    })
}

fn check_readable(found: &Found<Value>) -> Result<(), Error> {
    let Some(reason) = &found.error else { return Ok(()) };
    let message = format!("actor {} cannot be searched: {reason}", found.actor_id);
    Err(Error::new(group::ACTOR, "unreadable", message).with("actorId", found.actor_id))
}

/// An actor that a [`Find`] has found.
#[derive(Debug, Clone)]
pub struct FoundActor {
    /// Its id.
    pub id: ActorId,
    /// Its key.
    pub key: Key,
    fields: BTreeMap<String, Value>,
    too_large: Vec<String>,
    columns: Vec<String>,
    rows: Vec<Value>,
    error: Option<Error>,
}

// Its error has no cause that a panic could leave half changed.
impl std::panic::UnwindSafe for FoundActor {}
impl std::panic::RefUnwindSafe for FoundActor {}

impl FoundActor {
    fn of(found: Found<Value>) -> Result<Self, Error> {
        check_readable(&found)?;
        Self::with_error(found)
    }

    fn with_error(found: Found<Value>) -> Result<Self, Error> {
        Ok(Self {
            error: check_readable(&found).err(),
            id: found.actor_id,
            key: Key::parse(&found.key)?,
            fields: found.fields,
            too_large: found.too_large,
            columns: found.columns,
            rows: found.rows,
        })
    }

    /// `actor.unreadable`, if a [feed](Find::follow) could not read it. Its fields and rows then give this error, too.
    pub fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    /// The rows of [`Find::sql`]. Each is read as a struct by the names of its columns, as a tuple, or as its only value.
    ///
    /// # Errors
    /// `sql.invalid_row` when one is not a `T`.
    pub fn rows<T: DeserializeOwned>(&self) -> Result<Vec<T>, Error> {
        self.error.clone().map_or(Ok(()), Err)?;
        let rows = self.rows.iter().map(|row| find_sql::row(&self.columns, row));
        rows.collect::<Result<_, String>>()
            .map_err(|why| Error::new("sql", "invalid_row", format!("in actor {}, {why}", self.id)))
    }

    /// The value at one of the paths of [`Find::fields`], read from its JSON. Use an `Option` if a state may lack it.
    ///
    /// # Errors
    /// When it is not a `T`, or was too large to be returned.
    pub fn field<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.error.clone().map_or(Ok(()), Err)?;
        let value = match self.fields.get(path) {
            Some(value) => T::deserialize(value).map_err(|error| format!("does not fit: {error}")),
            None if self.too_large.iter().any(|other| other == path) => {
                Err("is too large: ask for its parts".to_owned())
            }
            None => T::deserialize(&Value::Null)
                .map_err(|_| "is not in the state, or not among the `fields` of the search".to_owned()),
        };
        value.map_err(|why| invalid(format!("the field `{path}` of actor {} {why}", self.id)).into())
    }
}
