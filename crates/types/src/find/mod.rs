//! The messages of a search through the stored actors. They are CBOR between nodes, and JSON over HTTP.
//!
//! Invariant: a search goes by region, then by slot, then by id. No split changes that order, so a position stays valid.
//! Not here: reading and comparing states (`clinch-shard`), the walk over the shards (`clinch-client`).

mod condition;
mod spelling;
pub(crate) mod sql;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::condition::{Condition, Operator, Path, Segment};
pub use self::sql::{Argument, NOT_REPEATABLE};
use crate::{ActorError, ActorId, ShardId, Slot, limits};

/// Most conditions, and most fields, of a query.
const TERMS_MAX: usize = 32;
/// Most bytes of each text in a query.
const TEXT_MAX: usize = 2048;
/// Most bytes of the fields and rows that are shown of one actor.
pub const SHOWN_MAX: usize = 256 << 10;
/// In a row, a blob is a list of this text and its base64, as in the JSON of actions.
pub const BLOB_MARKER: &str = "$Uint8Array";
/// What the status of a run can be.
pub const RUN_STATUSES: [&str; 6] = ["running", "undoing", "parked", "done", "failed", "cancelled"];

/// Which actors are wanted, and what of them. An owner refuses a filter that it does not know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Query {
    /// Only this type.
    pub name: Option<String>,
    /// Only keys whose text begins with this.
    pub key_prefix: String,
    /// Each is a [`Condition`], and all must hold.
    #[serde(rename = "where")]
    pub conditions: Vec<String>,
    /// Each is the [`Path`] of a value to show.
    pub fields: Vec<String>,
    /// Only actors in whose database this `SELECT` has rows, which are shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sql: Option<String>,
    /// The values of its parameters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<Argument>,
    /// Whether `sql` may use neither the present time nor random numbers, as in a feed. It is not sent: each node sets it for itself.
    #[serde(skip)]
    pub is_repeatable: bool,
    /// Only actors with such runs, which are shown.
    pub workflows: Option<RunFilter>,
    /// Whether the matches are only counted.
    pub count: bool,
    /// Whether it asks for [`Page::fits`]: they may be [`Fit::Unknown`], a count has those of the fields too, and a page is one step.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub probe: bool,
    /// Most actors in a page.
    pub limit: Option<u32>,
}

/// Which runs of workflows are wanted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RunFilter {
    /// Only this workflow, or the run `workflow#id`.
    pub name: Option<String>,
    /// Some of [`RUN_STATUSES`]. None means all.
    pub status: Vec<String>,
}

impl RunFilter {
    /// Whether the run is wanted.
    pub fn has(&self, run: &Run) -> bool {
        let is_named = |name: &str| run.workflow == name || run.workflow.split('#').next() == Some(name);
        self.name.as_deref().is_none_or(is_named)
            && (self.status.is_empty() || self.status.contains(&run.status))
    }
}

/// The error of a query that cannot be run.
pub fn invalid(message: String) -> ActorError {
    ActorError::new("validation", "invalid_input", message)
}

impl Query {
    /// What may be mistyped, by the [`Page::fits`] of the whole search.
    pub fn warnings(&self, fits: &[Fit]) -> impl Iterator<Item = String> {
        let terms = self.conditions.iter().chain(&self.fields);
        terms.zip(fits).filter_map(|(term, fit)| match fit {
            Fit::NoPath => Some(format!(
                "no searched actor has the path of `{term}`: check its spelling; the field `.` \
                 shows a whole state"
            )),
            Fit::OtherType => Some(format!(
                "`{term}` compares values of different types in each searched actor: write numbers as \
                 1000 or 0.5, without quotes, and dates as they are stored"
            )),
            Fit::Unknown | Fit::Comparable => None,
        })
    }

    /// Checks the query, and returns its conditions and fields.
    ///
    /// # Errors
    /// `validation.invalid_input`, which names the wrong part.
    pub fn parse(&self) -> Result<(Vec<Condition>, Vec<Path>), ActorError> {
        let RunFilter { name, status } = self.workflows.clone().unwrap_or_default();
        let names = Vec::from_iter(name.into_iter().chain(self.name.clone()));
        for (what, texts) in [
            ("conditions", &self.conditions[..]),
            ("fields", &self.fields[..]),
            ("statuses", &status[..]),
            ("names", &names[..]),
            ("key prefixes", std::slice::from_ref(&self.key_prefix)),
        ] {
            if texts.len() > TERMS_MAX {
                return Err(invalid(format!(
                    "the search has {} {what}: give at most {TERMS_MAX}",
                    texts.len()
                )));
            }
            if let Some(len) = texts.iter().map(String::len).find(|len| *len > TEXT_MAX) {
                return Err(invalid(format!(
                    "{what} may have at most {TEXT_MAX} bytes, and one has {len}: shorten it"
                )));
            }
        }
        if let Some(unknown) = status
            .iter()
            .find(|status| !RUN_STATUSES.contains(&status.as_str()))
        {
            return Err(invalid(format!(
                "no run has the status {unknown:?}: choose from {}",
                RUN_STATUSES.join(", ")
            )));
        }
        if let Some(limit) = self.limit.filter(|limit| !(1..=limits::LIST_MAX).contains(limit)) {
            return Err(invalid(format!(
                "limit is {limit}, it must be 1 to {}",
                limits::LIST_MAX
            )));
        }
        if let Some(text) = &self.sql {
            sql::check(text, &self.args, self.is_repeatable)
                .map_err(|why| invalid(format!("the SQL {why}")))?;
        } else if !self.args.is_empty() {
            return Err(invalid("the search has `args`, but no `sql`: give both".into()));
        }
        let condition = |text: &String| {
            text.parse::<Condition>()
                .map_err(|why| invalid(format!("the condition `{text}` {why}")))
        };
        let field = |text: &String| {
            text.parse::<Path>()
                .map_err(|why| invalid(format!("the field `{text}` {why}")))
        };
        Ok((
            self.conditions.iter().map(condition).collect::<Result<_, _>>()?,
            self.fields.iter().map(field).collect::<Result<_, _>>()?,
        ))
    }
}

/// The request of [`CallOp::Find`](crate::CallOp::Find). The answer is a [`Page`], and the next `from` unless the region has ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Request {
    /// What is wanted.
    pub query: Query,
    /// The first id to look at. The target of the call has its slot.
    pub from: ActorId,
    /// The shard that has the slots from there to `last`, as far as the caller knows. Any other shard reads only the first slot.
    pub shard: ShardId,
    /// The last slot to look at.
    pub last: Slot,
}

/// A part of the result. It may be empty although others follow. `V` is a value of CBOR or JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Page<V> {
    /// The matches, unless they are only counted.
    pub actors: Vec<Found<V>>,
    /// Actors of which it is not known whether they match.
    pub unreadable: Vec<Found<V>>,
    /// The number of matches: of runs if the query asks for workflows, and else of actors.
    pub count: u64,
    /// The number of actors of the type that were looked at.
    pub searched: u64,
    /// For each condition and then each field: how well it fits the best of these actors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fits: Vec<Fit>,
}

/// Tells a mistyped condition from one that is false.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fit {
    /// Each actor has a null, an empty list or an empty map on the way. Only a [`Query::probe`] tells this from the next.
    Unknown,
    /// No actor has the path.
    NoPath,
    /// No value there can be compared with that of the condition.
    OtherType,
    /// One can.
    Comparable,
}

/// Keeps the better fit for each term.
pub fn merge_fits(all: &mut Vec<Fit>, more: &[Fit]) {
    all.resize(all.len().max(more.len()), Fit::Unknown);
    all.iter_mut()
        .zip(more)
        .for_each(|(best, fit)| *best = (*best).max(*fit));
}

impl<V> Default for Page<V> {
    fn default() -> Self {
        Self {
            actors: Vec::new(),
            unreadable: Vec::new(),
            count: 0,
            searched: 0,
            fits: Vec::new(),
        }
    }
}

impl<V> Page<V> {
    /// The number of actors that count against [`Query::limit`].
    pub fn listed(&self) -> u32 {
        (self.actors.len() + self.unreadable.len()) as u32
    }
}

/// An actor in a [`Page`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Found<V> {
    /// Its id.
    pub actor_id: ActorId,
    /// Its namespace.
    pub namespace: String,
    /// Its type, as users know it.
    pub name: String,
    /// Its key, as text.
    pub key: String,
    /// The values by their paths. A path that the state lacks is left out.
    #[serde(default = "BTreeMap::new", skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, V>,
    /// The paths whose values are too large or too deep to be shown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub too_large: Vec<String>,
    /// The names of the columns of `rows`, in their order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// The rows of the SQL, each a map by the names of the columns.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<V>,
    /// The runs that the query asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<Run>,
    /// Why it is unreadable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The latest run of a workflow. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The name of the workflow; `workflow#id` for a run with an id.
    pub workflow: String,
    /// One of [`RUN_STATUSES`].
    pub status: String,
    /// Why it is parked, or has failed.
    pub error: Option<String>,
    /// When it began.
    pub began_ms: Option<u64>,
    /// When it ended.
    pub ended_ms: Option<u64>,
}
