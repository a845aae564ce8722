//! The commands that search the stored actors, and their walk over the pages of `POST /actors/find`.
//!
//! Invariant: stdout has only matches. If an actor could not be read, the command names it on stderr and fails at its end.

pub(crate) mod actors;
mod follow;
pub(crate) mod history;
mod past;
#[cfg(feature = "postgres")]
mod postgres;
mod retry;
mod runs;
pub(crate) mod workflows;

use std::collections::BTreeMap;

use clinch_client::{HttpClient, percent_encode};
use clinch_types::find::{Found, Page, Query};
use clinch_types::limits;
use clinch_types::text::visible;
use http::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use self::past::SearchedCut;
use super::exit::{Failure, Outcome};
use super::remote::Remote;
use super::terminal::{grouped, print, say, table};
use super::typed::Ask as _;
use clinch_server::internal::model::FoundPage;

/// Rows after which a new table begins, so that memory does not grow with the result.
const TABLE_ROWS: usize = 10_000;
/// Characters of a value in a table.
const CELL_MAX: usize = 80;

/// The arguments of both commands.
#[derive(Debug, clap::Args)]
struct Search {
    /// A condition on the state, such as status=open or 'total>100'; repeat it for several
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Only keys that begin with this text; the parts of a key are joined by /
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<String>,
    /// Print only the number of matches
    #[arg(long, conflicts_with = "limit")]
    count: bool,
    /// Stop after this many matches
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// The namespace of the actors
    #[arg(long, default_value = "default")]
    namespace: String,
    /// Print one JSON object on each line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    remote: Remote,
}

/// The pages of a search in the cluster.
pub(crate) struct FoundPages<'a> {
    client: &'a HttpClient,
    namespace: &'a str,
    query: Value,
    /// `None` after the last page.
    cursor: Option<String>,
}

impl<'a> FoundPages<'a> {
    pub(crate) fn new(client: &'a HttpClient, namespace: &'a str, query: Value) -> Self {
        let cursor = Some(String::new());
        Self {
            client,
            namespace,
            query,
            cursor,
        }
    }

    pub(crate) async fn page(&mut self) -> Outcome<Option<Page<Value>>> {
        let Some(cursor) = self.cursor.take() else {
            return Ok(None);
        };
        let (namespace, cursor) = (percent_encode(self.namespace), percent_encode(&cursor));
        let path = format!("/actors/find?namespace={namespace}&cursor={cursor}");
        let found = self.client.ask(Method::POST, &path, Some(&self.query)).await?;
        let FoundPage { page, cursor } = found.value;
        self.cursor = cursor;
        Ok(Some(page))
    }
}

/// What has the actors.
enum Searched<'a> {
    Cluster(FoundPages<'a>),
    Cut(&'a mut SearchedCut),
}

impl Searched<'_> {
    async fn page(&mut self) -> Outcome<Option<Page<Value>>> {
        match self {
            Self::Cluster(pages) => pages.page().await,
            Self::Cut(cut) => Ok(cut.past.page()?),
        }
    }
}

/// A match, in both forms of output.
struct Row {
    json: Value,
    cells: Vec<String>,
    selected: Selected,
}

/// The result of SQL in one actor. In a table, each row follows the cells of its actor.
#[derive(Default)]
struct Selected {
    columns: Vec<String>,
    rows: Vec<Vec<String>>,
}

/// The beginning of a long text.
fn cell(text: &str) -> String {
    text.char_indices()
        .nth(CELL_MAX)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

fn lines_of(matches: &[(Vec<String>, Selected)]) -> usize {
    matches
        .iter()
        .map(|(_, selected)| selected.rows.len().max(1))
        .sum()
}

/// Prints the matches in the order of their cells, and forgets them. Actors whose SQL has other columns get a table of their own.
fn print_table(head: &[&str], matches: &mut Vec<(Vec<String>, Selected)>) -> Outcome {
    let mut tables = BTreeMap::<Vec<String>, Vec<Vec<String>>>::new();
    matches.sort_by(|one, other| one.0.cmp(&other.0));
    for (cells, Selected { columns, rows }) in matches.drain(..) {
        let lines = tables.entry(columns).or_default();
        if rows.is_empty() {
            lines.push(cells);
        } else {
            lines.extend(rows.into_iter().map(|row| [cells.clone(), row].concat()));
        }
    }
    tables.iter().try_for_each(|(columns, lines)| {
        let columns = Vec::from_iter(columns.iter().map(|name| visible(name)));
        let head = Vec::from_iter(head.iter().copied().chain(columns.iter().map(|name| &**name)));
        print(&table(&head, lines))
    })
}

impl Search {
    fn query(&self) -> Query {
        Query {
            key_prefix: self.key_prefix.clone().unwrap_or_default(),
            conditions: self.conditions.clone(),
            count: self.count,
            // One more than the limit shows whether the list is cut.
            limit: Some(
                self.limit
                    .unwrap_or(u64::MAX)
                    .saturating_add(1)
                    .min(limits::LIST_MAX.into()) as u32,
            ),
            ..Query::default()
        }
    }

    async fn run(&self, query: Query, head: &[&str], rows_of: impl Fn(Found<Value>) -> Vec<Row>) -> Outcome {
        query.parse().map_err(|error| Failure::usage(error.message))?;
        let client = self.remote.client()?;
        let cluster = Searched::Cluster(FoundPages::new(&client, &self.namespace, json!(query)));
        self.show(cluster, query, head, rows_of).await
    }

    async fn show(
        &self,
        mut source: Searched<'_>,
        query: Query,
        head: &[&str],
        rows_of: impl Fn(Found<Value>) -> Vec<Row>,
    ) -> Outcome {
        let (limit, mut rows, mut fits) = (self.limit.unwrap_or(u64::MAX), Vec::new(), Vec::new());
        let (mut count, mut searched, mut unreadable) = (0, 0, 0);
        while count <= limit
            && let Some(page) = source.page().await?
        {
            clinch_types::find::merge_fits(&mut fits, &page.fits);
            for (row, _) in page.actors.into_iter().flat_map(&rows_of).zip(count..limit) {
                if self.json {
                    print(&row.json.to_string())?;
                } else {
                    rows.push((row.cells, row.selected));
                }
            }
            if lines_of(&rows) >= TABLE_ROWS {
                print_table(head, &mut rows)?;
            }
            for Found {
                actor_id,
                name,
                key,
                error,
                ..
            } in page.unreadable
            {
                unreadable += 1;
                say(&visible(&format!(
                    "{name} {key} ({actor_id}) cannot be read: {}",
                    error.unwrap_or_default()
                )));
            }
            (count, searched) = (count + page.count, searched + page.searched);
        }
        query
            .warnings(&fits)
            .for_each(|warning| say(&visible(&format!("warning: {warning}"))));
        if searched == 0 && !query.key_prefix.is_empty() {
            say(&format!("warning: no key begins with {:?}", query.key_prefix));
        }
        if count == 0 {
            self.check_workflow(&query).await?;
        }
        if let Some(name) = query.name.filter(|_| searched == 0) {
            match &source {
                Searched::Cluster(_) => self.check_type(&name).await?,
                Searched::Cut(cut) => cut.check_type(&self.namespace, &name)?,
            }
        }
        if self.count {
            print(&if self.json {
                json!({ "count": count }).to_string()
            } else {
                count.to_string()
            })?;
        } else if !rows.is_empty() {
            print_table(head, &mut rows)?;
        } else if count == 0 {
            say(&format!(
                "nothing matches (actors searched: {})",
                grouped(searched)
            ));
        }
        if count > limit {
            say(&format!(
                "there are more matches than {limit}: raise --limit to see them"
            ));
        }
        match unreadable {
            0 => Ok(()),
            _ => Err(Failure::failed(format!(
                "the result may be incomplete: {} of the actors cannot be read",
                grouped(unreadable)
            ))),
        }
    }

    /// Warns if no actor has a run of the workflow that the query names, whatever its status.
    async fn check_workflow(&self, query: &Query) -> Outcome {
        let Some(name) = query.workflows.as_ref().and_then(|runs| runs.name.as_ref()) else {
            return Ok(());
        };
        let client = self.remote.client()?;
        let body = json!({ "name": query.name, "workflows": { "name": name }, "limit": 1 });
        let mut pages = FoundPages::new(&client, &self.namespace, body);
        while let Some(page) = pages.page().await? {
            if page.count > 0 {
                return Ok(());
            }
        }
        say(&format!(
            "warning: no actor has a run of a workflow {name:?}: check its spelling"
        ));
        Ok(())
    }

    /// Tells a misspelt type from one without actors.
    async fn check_type(&self, name: &str) -> Outcome {
        #[derive(serde::Deserialize)]
        struct Types {
            names: BTreeMap<String, IgnoredAny>,
        }
        let path = format!("/actors/names?namespace={}", percent_encode(&self.namespace));
        let Types { names } = self.remote.client()?.get(&path).await?.value;
        if names.contains_key(name) {
            return Ok(());
        }
        let known = Vec::from_iter(names.into_keys()).join(", ");
        Err(Failure::failed(format!(
            "namespace {:?} has no actor type {name:?}; its types are: {known}",
            self.namespace
        )))
    }
}
