//! `clinch actors find`.

use clinch_types::find::{Found, Query};
use serde_json::{Value, json};

use super::{Row, Search, cell};
use crate::exit::Outcome;

/// Find actors by their stored state, without waking them
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A condition is a path, an operator and a value. The operators are = != < <= > >= and ~ (the text contains).\n\
    A path is like customer.city, items.0 or items.*.price; a single dot is the whole state.\n\n\
    Examples:\n  clinch actors find order --where status=open --where 'total>100' --fields total\n  \
    clinch actors find order --key-prefix acme/ --count"
)]
pub(crate) struct Args {
    /// The actor type
    name: String,
    /// Paths of the values to show, separated by commas
    #[arg(long, value_name = "PATHS", value_delimiter = ',', conflicts_with = "count")]
    fields: Vec<String>,
    #[command(flatten)]
    search: Search,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let query = Query {
        name: Some(args.name.clone()),
        fields: args.fields.clone(),
        ..args.search.query()
    };
    let head = Vec::from_iter(
        ["KEY", "ID"]
            .into_iter()
            .chain(args.fields.iter().map(String::as_str)),
    );
    args.search
        .run(query, &head, |actor| vec![row(&actor, &args.fields)])
        .await
}

fn row(actor: &Found<Value>, fields: &[String]) -> Row {
    let values = fields.iter().map(|path| match actor.fields.get(path) {
        Some(Value::String(text)) => cell(text),
        Some(value) => cell(&value.to_string()),
        None if actor.too_large.contains(path) => "(too large)".to_owned(),
        None => "-".to_owned(),
    });
    Row {
        json: json!(actor),
        cells: [actor.key.clone(), actor.actor_id.to_string()]
            .into_iter()
            .chain(values)
            .collect(),
    }
}
