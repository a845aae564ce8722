//! `clinch workflows`, and its `ls`.

use clinch_types::WallMs;
use clinch_types::find::{Found, Query, Run, RunFilter};
use serde_json::{Value, json};

use super::{Row, Search, cell, retry, runs};
use crate::exit::Outcome;

const HEAD: [&str; 6] = ["TYPE", "KEY", "WORKFLOW", "STATUS", "BEGAN", "ERROR"];

/// List, cancel, retry and discard the runs of workflows
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the latest run of each workflow, without waking its actor
    #[command(
        after_help = "Examples:\n  clinch workflows ls --status failed\n  clinch workflows ls purchase --status running,parked --count"
    )]
    Ls {
        /// Only actors of this type
        name: Option<String>,
        /// Only these, separated by commas: running, undoing, parked, done, failed, cancelled
        #[arg(long, value_delimiter = ',')]
        status: Vec<String>,
        /// Only runs of this workflow
        #[arg(long, value_name = "NAME")]
        workflow: Option<String>,
        #[command(flatten)]
        search: Search,
    },
    /// Cancel a run; in Rust, its compensations follow
    #[command(
        after_help = "The actor may be paused.\n\nExample:\n  clinch workflows cancel purchase 17 --workflow fulfil"
    )]
    Cancel(runs::Args),
    /// Continue a failed or parked run, or skip its backoff
    #[command(
        after_help = "A failed run continues at its failed step. If a Rust run cannot, as after its compensation, the command\n\
        lists the steps that would run again, and starts a new run. It asks first, so scripts need --yes. The actor may be paused.\n\n\
        Example:\n  clinch workflows retry purchase 17 --workflow fulfil"
    )]
    Retry(retry::Args),
    /// End a run without compensation
    #[command(
        after_help = "The actor may be paused.\n\nExample:\n  clinch workflows discard purchase 17 --workflow fulfil"
    )]
    Discard(runs::Args),
}

/// A line of `--json`.
#[derive(serde::Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    actor: &'a Found<Value>,
    #[serde(flatten)]
    run: &'a Run,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let (name, status, workflow, search) = match &args.command {
        Command::Ls {
            name,
            status,
            workflow,
            search,
        } => (name, status, workflow, search),
        Command::Cancel(args) => return Box::pin(args.run("cancel")).await,
        Command::Retry(args) => return Box::pin(args.run()).await,
        Command::Discard(args) => return Box::pin(args.run("discard")).await,
    };
    let workflows = Some(RunFilter {
        name: workflow.clone(),
        status: status.clone(),
    });
    let query = Query {
        name: name.clone(),
        workflows,
        ..search.query()
    };
    search.run(&query, rows).await
}

fn rows(mut actor: Found<Value>, _: &Query) -> Vec<Row> {
    let runs = std::mem::take(&mut actor.workflows);
    let row = |run: Run| Row {
        json: json!(Line {
            actor: &actor,
            run: &run
        }),
        head: HEAD.map(str::to_owned).into(),
        lines: vec![vec![
            actor.name.clone(),
            actor.key.clone(),
            run.workflow,
            run.status,
            run.began_ms
                .map_or_else(|| "-".to_owned(), |ms| clinch_backup::time::show(WallMs(ms))),
            cell(run.error.as_deref().unwrap_or("-")),
        ]],
    };
    runs.into_iter().map(row).collect()
}
