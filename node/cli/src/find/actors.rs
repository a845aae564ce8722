//! `clinch actors find`.

use clinch_actor::Registry;
use clinch_types::find::{Argument, Found, Query};
use serde_json::{Value, json};

use super::follow::Follow;
use super::{Row, Search, Selected, cell};
use crate::exit::{Failure, Outcome};

/// Find actors by their stored state, without waking them
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A condition is a path, an operator and a value. The operators are = != < <= > >= and ~ (the text contains).\n\
    A path is like customer.city, items.0 or items.*.price; a single dot is the whole state.\n\n\
    Examples:\n  clinch actors find order --where status=open --where 'total>100' --fields total\n  \
    clinch actors find order --key-prefix acme/ --count\n  \
    clinch actors find order --fields . --follow --cursor-file orders.cursor\n  \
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
    let head = Vec::from_iter(
        ["KEY", "ID"]
            .into_iter()
            .chain(args.fields.iter().map(String::as_str)),
    );
    let rows_of = |actor: Found<Value>| vec![row(&actor, &args.fields)];
    let Some(mut cut) = Box::pin(args.backup.read(&args.search, &query, registry)).await? else {
        return args.search.run(query, &head, rows_of).await;
    };
    let source = super::Searched::Cut(&mut cut);
    args.search.show(source, query, &head, rows_of).await?;
    args.backup.end(&cut, args.search.json)
}

pub(super) fn value_cell(value: &Value) -> String {
    match value {
        Value::String(text) => cell(text),
        other => cell(&other.to_string()),
    }
}

fn row(actor: &Found<Value>, fields: &[String]) -> Row {
    let values = fields.iter().map(|path| match actor.fields.get(path) {
        Some(value) => value_cell(value),
        None if actor.too_large.contains(path) => "(too large)".to_owned(),
        None => "-".to_owned(),
    });
    let cells_of =
        |row: &Value| Vec::from_iter(actor.columns.iter().map(|name| value_cell(&row[name.as_str()])));
    Row {
        json: json!(actor),
        selected: Selected {
            columns: actor.columns.clone(),
            rows: actor.rows.iter().map(cells_of).collect(),
        },
        cells: [actor.key.clone(), actor.actor_id.to_string()]
            .into_iter()
            .chain(values)
            .collect(),
    }
}
