//! `clinch actors find`.

use clinch_actor::Registry;
use clinch_types::find::{Argument, Found, Query};
use serde_json::{Value, json};

use super::follow::Follow;
use super::{Row, Search, value_cell};
use crate::exit::{Failure, Outcome};

/// Find actors by their stored state, without waking them
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A condition is a path, an operator and a value. The operators are = != < <= > >= and ~ (the text contains).\n\
    A path is like customer.city, items.0 or items.*.price; a single dot is the whole state.\n\n\
    Examples:\n  clinch actors find order --where status=open --where 'total>100' --fields total\n  \
    clinch actors find order --key-prefix acme/ --count\n  \
    clinch actors find order --fields . --follow --into orders\n  \
    clinch actors find tenant --sql 'SELECT balance FROM credits WHERE balance < ?' --args '[10]'"
)]
pub(crate) struct Args {
    /// The actor type
    name: String,
    /// Paths of the values to show, separated by commas
    #[arg(long, value_name = "PATHS", value_delimiter = ',', conflicts_with = "count")]
    fields: Vec<String>,
    /// A SELECT to run in the database of each actor; an actor matches if it has rows
    #[arg(long, value_name = "SELECT", allow_hyphen_values = true)]
    sql: Option<String>,
    /// Values for the parameters of the SELECT, as a JSON array
    #[arg(long = "args", value_name = "JSON", requires = "sql")]
    arguments: Option<String>,
    #[command(flatten)]
    feed: Follow,
    #[command(flatten)]
    search: Search,
    #[command(flatten)]
    backup: super::past::InBackup,
}

/// The value of `--args`.
pub(crate) fn arguments(json: Option<&str>) -> Outcome<Vec<Argument>> {
    serde_json::from_str(json.unwrap_or("[]")).map_err(|error| {
        Failure::usage(format!(
            "--args needs a JSON array, such as '[10, \"a\"]': {error}"
        ))
    })
}

pub(crate) async fn run(args: &Args, registry: &Registry) -> Outcome {
    let query = Query {
        name: Some(args.name.clone()),
        fields: args.fields.clone(),
        sql: args.sql.clone(),
        args: arguments(args.arguments.as_deref())?,
        ..args.search.query()
    };
    if args.feed.follow {
        return args.feed.run(&args.search, query).await;
    }
    match &args.backup.from {
        Some(backup) => Box::pin(args.backup.run(backup, &args.search, &query, registry)).await,
        None => args.search.run(&query, rows).await,
    }
}

pub(super) fn rows(actor: Found<Value>, query: &Query) -> Vec<Row> {
    let mut cells = vec![actor.key.clone(), actor.actor_id.to_string()];
    cells.extend(query.fields.iter().map(|path| match actor.fields.get(path) {
        Some(value) => value_cell(value),
        None if actor.too_large.contains(path) => "(too large)".to_owned(),
        None => "-".to_owned(),
    }));
    let line = |row: &Value| {
        let selected = actor.columns.iter().map(|name| value_cell(&row[name.as_str()]));
        Vec::from_iter(cells.iter().cloned().chain(selected))
    };
    let lines = actor
        .rows
        .iter()
        .map(line)
        .chain(actor.rows.is_empty().then(|| cells.clone()));
    vec![Row {
        json: json!(actor),
        head: [
            &["KEY", "ID"].map(str::to_owned)[..],
            &query.fields,
            &actor.columns,
        ]
        .concat(),
        lines: lines.collect(),
    }]
}
