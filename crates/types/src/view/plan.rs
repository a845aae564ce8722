//! What a user says about a view, and the table that follows from it.

use serde::{Deserialize, Serialize};

use super::SEARCH;
use crate::find::{Argument, Query, invalid, sql};
use crate::{ActorError, hosted};

/// Most bytes of the name of a view or a column.
const NAME_MAX: usize = 64;
/// Most columns of a view, beside those that each has.
const COLUMNS_MAX: usize = 64;
const INDEXES_MAX: usize = 8;
/// The columns of each view.
const OWN: [&str; 4] = ["place", "id", "key", "version"];
/// The words that end the columns of a `SELECT`.
const AFTER_COLUMNS: [&str; 11] = [
    "from",
    "where",
    "group",
    "having",
    "window",
    "order",
    "limit",
    "union",
    "intersect",
    "except",
    ";",
];

/// A search, and the indexes of its table. It has the columns of its SQL, and a row for each row of that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[expect(missing_docs, reason = "the other fields are those of a `Query`")]
pub struct Definition {
    pub name: String,
    pub key_prefix: String,
    #[serde(rename = "where")]
    pub conditions: Vec<String>,
    /// A column for each: a path, or `COLUMN=PATH`.
    pub fields: Vec<String>,
    pub sql: Option<String>,
    pub args: Vec<Argument>,
    /// The columns of each index.
    pub indexes: Vec<Vec<String>>,
    /// The columns for full-text search.
    pub search: Vec<String>,
}

/// A valid definition.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The name of the view.
    pub view: String,
    /// That of its feed.
    pub query: Query,
    /// What some actor must have when it is created.
    pub required: Query,
    /// One for each field of the query, and then those of its SQL.
    pub columns: Vec<String>,
    /// The columns of each index, before `place`.
    pub indexes: Vec<Vec<String>>,
    /// The columns for full-text search.
    pub search: Vec<String>,
}

fn is_name(text: &str) -> bool {
    text.len() <= NAME_MAX
        && text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|one| one.is_ascii_alphanumeric() || one == '_')
}

fn is_among(names: &[impl AsRef<str>], name: &str) -> bool {
    names
        .iter()
        .any(|known| known.as_ref().eq_ignore_ascii_case(name))
}

pub(super) fn unquoted(word: &str) -> &str {
    word.trim_matches(['"', '\'', '`', '[', ']'])
}

/// The column and the path of a field.
fn column_of(field: &str) -> (String, &str) {
    match field.trim().split_once('=') {
        Some((column, path)) if is_name(column.trim()) => (column.trim().to_owned(), path),
        _ if field.trim() == "." => ("state".to_owned(), field),
        _ => (field.trim().trim_matches(['.', '?']).replace('.', "_"), field),
    }
}

/// The names of the columns of a `SELECT`, by its words. A view has them before any actor has a row.
fn columns_of(statement: &str) -> Result<Vec<String>, ActorError> {
    let mut depth = 0;
    let outer = sql::words(statement).into_iter().filter(|word| {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        depth == 0
    });
    let list = outer.skip_while(|word| !is_among(&["select"], word)).skip(1);
    let list = list.skip_while(|word| is_among(&["distinct", "all"], word));
    let list = Vec::from_iter(list.take_while(|word| !is_among(&AFTER_COLUMNS, word)));
    let nameless = "each column of the SQL needs a name: list the columns in place of `*`, and write `sum(cents) AS total`";
    let name = |item: &[&str]| match item {
        [name] | [_, ".", name] | [.., "as" | "AS" | "As" | "aS", name] if is_name(unquoted(name)) => {
            Ok(unquoted(name).to_owned())
        }
        _ => Err(invalid(nameless.to_owned())),
    };
    list.split(|word| *word == ",").map(name).collect()
}

impl Definition {
    /// Whether both say the same. A node may have marked the type of one as hosted.
    pub fn is_same(&self, other: &Self) -> bool {
        let shown = |one: &Self| Self {
            name: hosted::shown_name(&one.name).to_owned(),
            ..one.clone()
        };
        shown(self) == shown(other)
    }

    /// Checks the definition of the view with this name. The error names the wrong part.
    pub fn plan(&self, view: &str) -> Result<Plan, ActorError> {
        let is_taken = view == "query" || view.starts_with("sqlite_") || view.contains(SEARCH);
        if !is_name(view) || view != view.to_ascii_lowercase() || is_taken {
            return Err(invalid(format!(
                "a view cannot be named `{view:.70}`: begin with a letter, use up to {NAME_MAX} small letters, digits and `_`, and avoid \
                 `query`, `sqlite_` and `{SEARCH}`"
            )));
        }
        if self.name.is_empty() {
            return Err(invalid("a view needs an actor type: give it as `name`".into()));
        }
        let (mut columns, paths): (Vec<String>, Vec<&str>) =
            self.fields.iter().map(|field| column_of(field)).unzip();
        let mut query = Query {
            name: Some(self.name.clone()),
            key_prefix: self.key_prefix.clone(),
            conditions: self.conditions.clone(),
            fields: paths.into_iter().map(str::to_owned).collect(),
            sql: self.sql.clone(),
            args: self.args.clone(),
            is_repeatable: true,
            ..Query::default()
        };
        let required = query.take_marks();
        query.parse()?;
        if let Some(statement) = &self.sql {
            columns.extend(columns_of(statement)?);
        }
        self.check_columns(view, &columns)?;
        Ok(Plan {
            view: view.to_owned(),
            query,
            required,
            columns,
            indexes: self.indexes.clone(),
            search: self.search.clone(),
        })
    }

    fn check_columns(&self, view: &str, columns: &[String]) -> Result<(), ActorError> {
        if columns.len() > COLUMNS_MAX || self.indexes.len() > INDEXES_MAX {
            return Err(invalid(format!(
                "a view has at most {COLUMNS_MAX} columns and {INDEXES_MAX} indexes: divide it into two, and join them"
            )));
        }
        let mut all = Vec::from(OWN);
        for column in columns {
            if !is_name(column) || is_among(&all, column) || is_among(&["rowid"], column) {
                return Err(invalid(format!(
                    "a column cannot be named `{column:.70}`: the view has {} and rowid already, and a name has letters, digits and `_`. \
                     Write `NAME=PATH` for a field, or `AS NAME` in SQL",
                    all.join(", ")
                )));
            }
            all.push(column);
        }
        for list in self.indexes.iter().chain([&self.search]) {
            for (at, column) in list.iter().enumerate() {
                if !is_among(&all, column) || is_among(&list[..at], column) {
                    return Err(invalid(format!(
                        "`{column:.70}` cannot be indexed or searched: choose from {}, each once",
                        all.join(", ")
                    )));
                }
            }
        }
        // FTS5 has columns with these names.
        let taken = ["rank".to_owned(), format!("{view}{SEARCH}")];
        let Some(column) = self.search.iter().find(|column| is_among(&taken, column)) else {
            return Ok(());
        };
        Err(invalid(format!(
            "a column named `{column}` cannot be searched: rename it"
        )))
    }
}
