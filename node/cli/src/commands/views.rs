//! `clinch views`: creates, lists, queries and removes views.

use std::time::Duration;

use clinch_client::percent_encode;
use clinch_server::internal::model::{ViewList, ViewRows};
use clinch_types::group;
use clinch_types::text::visible;
use clinch_types::view::{BUILDING, Definition, Select, ViewStatus};
use http::Method;
use serde_json::{Value, json};

use crate::duration;
use crate::exit::{Failure, Outcome, of_new_route};
use crate::find::actors::arguments;
use crate::find::{text_of, warn_of_values};
use crate::remote::Common;
use crate::terminal::{grouped, say, table};
use crate::typed::Ask as _;

/// Keep the data of many actors in indexed tables, and query them with SQL
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Create a view, and wait until it is built
    #[command(after_help = "Example:\n  \
        clinch views create listings auction --where status=Open --fields price,title=offer.title --index price --search title")]
    Create(Box<Create>),
    /// List the views, with their columns and their lag
    #[command(after_help = "Example:\n  clinch views ls --namespace shop")]
    Ls(Of),
    /// Run a SELECT over the views
    #[command(
        after_help = "Example:\n  clinch views sql 'SELECT key, price FROM listings WHERE price > ? ORDER BY price' --args '[100]'"
    )]
    Sql(Sql),
    /// Remove a view; its actors stay
    #[command(after_help = "Example:\n  clinch views rm listings")]
    Rm {
        /// The name of the view
        view: String,
        #[command(flatten)]
        of: Of,
    },
}

#[derive(Debug, clap::Args)]
struct Of {
    /// The namespace of the views
    #[arg(long, default_value = "default")]
    namespace: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Create {
    /// The name of the view
    view: String,
    /// The actor type
    name: String,
    /// A condition on the state, as in a search; repeat it for several
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Only keys that begin with this text
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<String>,
    /// The columns, separated by commas: each is a path or NAME=PATH
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    fields: Vec<String>,
    /// A SELECT to run in the database of each actor; the view has its rows
    #[arg(long, value_name = "SELECT", allow_hyphen_values = true)]
    sql: Option<String>,
    /// Values for the parameters of the SELECT, as a JSON array
    #[arg(long = "args", value_name = "JSON", requires = "sql")]
    arguments: Option<String>,
    /// The columns of one index, separated by commas; repeat it for several
    #[arg(long, value_name = "COLUMNS")]
    index: Vec<String>,
    /// The columns for full-text search, separated by commas
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',')]
    search: Vec<String>,
    #[command(flatten)]
    of: Of,
}

#[derive(Debug, clap::Args)]
struct Sql {
    /// One SELECT
    #[arg(value_name = "SELECT")]
    sql: String,
    /// Values for the parameters of the SELECT, as a JSON array
    #[arg(long = "args", value_name = "JSON")]
    arguments: Option<String>,
    /// Accept an answer that misses the writes of this time
    #[arg(long, value_name = "DURATION", value_parser = max_age)]
    max_age: Option<Duration>,
    #[command(flatten)]
    of: Of,
}

fn max_age(text: &str) -> Result<Duration, String> {
    duration::within(text, "s", "1ms", "1y")
}

impl Of {
    fn path(&self, path: &str) -> String {
        format!("{path}?namespace={}", percent_encode(&self.namespace))
    }

    fn path_of(&self, view: &str) -> String {
        self.path(&format!("/views/{}", percent_encode(view)))
    }
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        Command::Create(args) => Box::pin(create(args)).await,
        Command::Sql(args) => sql(args).await,
        Command::Ls(of) => {
            let client = of.common.remote.client()?;
            let list = client
                .get::<ViewList>(&of.path("/views"))
                .await
                .map_err(of_new_route)?;
            let rows = Vec::from_iter(list.views.iter().map(row));
            let head = ["VIEW", "TYPE", "COLUMNS", "UNREADABLE", "FILE", "STATE"];
            of.common.show(&list.json, &table(&head, &rows))
        }
        Command::Rm { view, of } => {
            let client = of.common.remote.client()?;
            let answer = client
                .request(Method::DELETE, &of.path_of(view), None)
                .await
                .map_err(of_new_route)?;
            of.common
                .show(&answer, &format!("removed view {}", visible(view)))
        }
    }
}

fn row(view: &ViewStatus) -> Vec<String> {
    let definition = view.definition.clone().unwrap_or_default();
    let columns = definition.plan(&view.name).map(|plan| plan.columns.join(","));
    let state = match &view.problem {
        Some(problem) => format!("stopped: {problem}"),
        None if view.building => format!("building, {} actors read", grouped(view.read)),
        None => format!("{:.1} s behind", view.lag_ms as f64 / 1000.0),
    };
    vec![
        view.name.clone(),
        clinch_types::hosted::shown_name(&definition.name).to_owned(),
        columns.unwrap_or_default(),
        grouped(view.unreadable),
        format!("{} MiB", view.bytes.div_ceil(1 << 20)),
        state,
    ]
}

async fn create(args: &Create) -> Outcome {
    let Create { view, of, .. } = args;
    let columns = |list: &String| Vec::from_iter(list.split(',').map(|column| column.trim().to_owned()));
    let definition = Definition {
        name: args.name.clone(),
        key_prefix: args.key_prefix.clone().unwrap_or_default(),
        conditions: args.conditions.clone(),
        fields: args.fields.clone(),
        sql: args.sql.clone(),
        args: arguments(args.arguments.as_deref())?,
        indexes: args.index.iter().map(columns).collect(),
        search: args.search.clone(),
    };
    let plan = definition
        .plan(view)
        .map_err(|error| Failure::usage(error.message))?;
    let (client, body) = (of.common.remote.client()?, json!(definition));
    if warn_of_values(&client, &of.namespace, &plan.query).await? == 0 {
        say(&format!(
            "warning: the namespace has no actor of the type {:?} yet: check its spelling",
            args.name
        ));
    }
    let answer = client
        .request(Method::PUT, &of.path_of(view), Some(&body))
        .await
        .map_err(of_new_route)?;
    let (path, nothing) = (of.path("/views/query"), json!(Select::of_nothing(view)));
    // The node waits for some seconds before it says that the view is being built.
    while let Err(error) = client.request(Method::POST, &path, Some(&nothing)).await {
        if !error.is(group::VIEW, BUILDING) {
            return Err(Failure::failed(format!(
                "view {view} exists, but cannot be queried yet: {}",
                visible(&error.to_string())
            )));
        }
        say(&visible(error.message.trim_end_matches(": try again")));
    }
    of.common.show(&answer, &format!("view {view} is built"))
}

async fn sql(args: &Sql) -> Outcome {
    let body = json!(Select {
        sql: args.sql.clone(),
        args: arguments(args.arguments.as_deref())?,
        max_age_ms: args.max_age.map(|age| age.as_millis() as u64),
    });
    let (client, path) = (args.of.common.remote.client()?, args.of.path("/views/query"));
    let answer = client
        .ask::<ViewRows>(Method::POST, &path, Some(&body))
        .await
        .map_err(of_new_route)?;
    let cell = |value: &Value| match value {
        Value::Null => "NULL".to_owned(),
        other => text_of(other),
    };
    let cells = |row: &Value| Vec::from_iter(answer.columns.iter().map(|name| cell(&row[name.as_str()])));
    let names = Vec::from_iter(answer.columns.iter().map(|name| visible(name)));
    let head = Vec::from_iter(names.iter().map(|name| &**name));
    let rows = Vec::from_iter(answer.rows.iter().map(cells));
    args.of.common.show(&answer.json, &table(&head, &rows))?;
    match answer.unreadable {
        0 => Ok(()),
        count => Err(Failure::failed(format!(
            "the result may be incomplete: {} of the actors cannot be read. `SELECT * FROM _unreadable` says why",
            grouped(count)
        ))),
    }
}
