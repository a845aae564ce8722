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
use clinch_shard::Past;
use clinch_types::find::{Fit, Found, Page, Query};
use clinch_types::limits;
use clinch_types::text::visible;
use http::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::exit::{Failure, Outcome};
use super::remote::Remote;
use super::terminal::{grouped, print, print_as, say, table};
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
    Cut(&'a mut Past),
}

/// A match, in both forms of output.
struct Row {
    json: Value,
    head: Vec<String>,
    /// One for each row of its SQL.
    lines: Vec<Vec<String>>,
}

/// The beginning of a long text.
fn cell(text: &str) -> String {
    text.char_indices()
        .nth(CELL_MAX)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

pub(crate) fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn value_cell(value: &Value) -> String {
    cell(&text_of(value))
}

/// Names the paths and the values that may be mistyped.
fn warn(query: &Query, fits: &[Fit]) {
    for warning in query.warnings(fits) {
        say(&visible(&format!("warning: {warning}")));
    }
}

/// Warns of values that may be mistyped, by the first actors, and returns their number. Paths are for [`Query::check_spelling`].
pub(crate) async fn warn_of_values(client: &HttpClient, namespace: &str, query: &Query) -> Outcome<u64> {
    let body = json!({ "name": query.name, "where": query.conditions, "count": true });
    let page = FoundPages::new(client, namespace, body).page().await?;
    let Page {
        mut fits, searched, ..
    } = page.unwrap_or_default();
    fits.iter_mut()
        .filter(|fit| **fit == Fit::NoPath)
        .for_each(|fit| *fit = Fit::Unknown);
    warn(query, &fits);
    Ok(searched)
}

/// Lines that wait to be printed, in a table for each head.
#[derive(Default)]
struct Tables {
    lines: BTreeMap<Vec<String>, Vec<Vec<String>>>,
    /// The number of first cells by which they are sorted.
    sorted_by: usize,
}

impl Tables {
    fn add(&mut self, head: &[impl AsRef<str>], lines: Vec<Vec<String>>) -> Outcome {
        let head = head.iter().map(|name| visible(name.as_ref()).into_owned());
        let all = self.lines.entry(head.collect()).or_default();
        all.extend(lines);
        if all.len() < TABLE_ROWS {
            Ok(())
        } else {
            self.flush()
        }
    }

    fn flush(&mut self) -> Outcome {
        for (head, mut lines) in std::mem::take(&mut self.lines) {
            lines.sort_by(|one, other| one[..self.sorted_by].cmp(&other[..self.sorted_by]));
            print(&table(&Vec::from_iter(head.iter().map(String::as_str)), &lines))?;
        }
        Ok(())
    }
}

type RowsOf = fn(Found<Value>, &Query) -> Vec<Row>;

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

    async fn run(&self, query: &Query, rows_of: RowsOf) -> Outcome {
        query.parse().map_err(|error| Failure::usage(error.message))?;
        let client = self.remote.client()?;
        let cluster = Searched::Cluster(FoundPages::new(&client, &self.namespace, json!(query)));
        self.show(cluster, query, rows_of).await
    }

    async fn show(&self, mut source: Searched<'_>, query: &Query, rows_of: RowsOf) -> Outcome {
        let (limit, mut tables, mut fits) = (self.limit.unwrap_or(u64::MAX), Tables::default(), Vec::new());
        let (mut count, mut searched, mut unreadable) = (0, 0, 0);
        // The rows of an actor's SQL keep their order.
        tables.sorted_by = if query.workflows.is_some() { 3 } else { 2 };
        while count <= limit
            && let Some(page) = match &mut source {
                Searched::Cluster(pages) => pages.page().await?,
                Searched::Cut(past) => past.page::<Value>()?,
            }
        {
            clinch_types::find::merge_fits(&mut fits, &page.fits);
            let rows = page.actors.into_iter().flat_map(|actor| rows_of(actor, query));
            for (row, _) in rows.zip(count..limit) {
                if self.json {
                    print(&row.json.to_string())?;
                } else {
                    tables.add(&row.head, row.lines)?;
                }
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
        warn(query, &fits);
        if searched == 0 && !query.key_prefix.is_empty() {
            say(&format!("warning: no key begins with {:?}", query.key_prefix));
        }
        if count == 0 {
            self.check_workflow(query).await?;
        }
        if let (Searched::Cluster(_), Some(name), 0) = (&source, &query.name, searched) {
            self.check_type(name).await?;
        }
        if self.count {
            print_as(self.json, &json!({ "count": count }), &count.to_string())?;
        } else if count == 0 {
            say(&format!(
                "nothing matches (actors searched: {})",
                grouped(searched)
            ));
        }
        tables.flush()?;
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

    /// Refuses a query with a path or a table that no actor has. `required` is from [`Query::take_marks`].
    async fn check_feed(&self, required: &Query) -> Outcome {
        let client = &self.remote.client()?;
        let page_of = |query: Query, cursor: Option<String>| async move {
            let mut pages = FoundPages::new(client, &self.namespace, json!(query));
            pages.cursor = Some(cursor.unwrap_or_default());
            let page = pages.page().await?.unwrap_or_default();
            Ok::<_, Failure>((page, pages.cursor))
        };
        Box::pin(required.clone().check_spelling(page_of)).await?;
        warn_of_values(client, &self.namespace, required).await.map(drop)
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
