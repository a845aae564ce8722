//! `clinch sends`: lists, retries and drops one-way sends that wait or have failed.

use std::collections::BTreeSet;

use clap::Subcommand;
use clinch_client::percent_encode;
use clinch_types::sends::{SendId, SendStatus, SendsPage, UndeliveredSend};
use clinch_types::{ActorId, Clock as _};
use http::Method;
use serde_json::json;

use super::actors::age;
use super::status_notes::counted;
use crate::address::InNamespace;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::{print, say, table};
use crate::typed::Ask as _;
use clinch_server::SystemClock;

/// List, retry and drop sends that have not arrived
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: SendsCommand,
}

#[derive(Debug, Subcommand)]
enum SendsCommand {
    /// List the sends that wait after an error or in a backlog, and those that have failed
    #[command(after_help = "Example:\n  clinch sends ls --status failed")]
    Ls {
        /// Only the sends of this actor: its id, its type and key, or NAMESPACE/TYPE/KEY
        #[arg(long, value_name = "ACTOR", num_args = 1.., action = clap::ArgAction::Set)]
        from: Vec<String>,
        /// Only those that are `waiting` or `failed`
        #[arg(long)]
        status: Option<SendStatus>,
        /// Maximum number of sends to list
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        common: Common,
    },
    /// Send failed sends again
    #[command(after_help = "Example:\n  clinch sends retry --all")]
    Retry {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        common: Common,
    },
    /// Delete sends permanently
    #[command(after_help = "Example:\n  clinch sends drop 000003ff0123456789abcdef00112233-8192")]
    Drop {
        #[command(flatten)]
        selection: Selection,
        /// Those that are `failed`, or those that are `waiting` and could still arrive
        #[arg(long, default_value = "failed")]
        status: SendStatus,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Selection {
    /// The id of a send, as `clinch sends ls` shows it
    id: Option<SendId>,
    /// The sends of this actor: its id, its type and key, or NAMESPACE/TYPE/KEY
    #[arg(long, value_name = "ACTOR", num_args = 1.., action = clap::ArgAction::Set)]
    from: Vec<String>,
    /// The sends of all actors
    #[arg(long)]
    all: bool,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let (selection, status, common, (verb, done)) = match &args.command {
        SendsCommand::Ls {
            from,
            status,
            limit,
            common,
        } => return ls(common, (sender(from, common).await?, *status), *limit).await,
        SendsCommand::Retry { selection, common } => {
            (selection, SendStatus::Failed, common, ("retry", "retried"))
        }
        SendsCommand::Drop {
            selection,
            status,
            common,
        } => (selection, *status, common, ("drop", "dropped")),
    };
    let selected = match (selection.id, sender(&selection.from, common).await?) {
        (Some(id), _) => format!("id={id}"),
        (None, Some(actor)) => format!("from={actor}"),
        (None, None) => "all=true".to_owned(),
    };
    let (status, mut count) = (status.name(), 0);
    let path = format!("/cluster/sends/{verb}?{selected}&status={status}");
    let walked = each_page(common, Method::POST, &path, |sends| {
        count += sends.len();
        true
    });
    let (walked, summary) = (
        walked.await,
        format!("{} {done}", counted(count, &format!("{status} send"))),
    );
    match (walked, selection.id) {
        (Err(failure), _) if count > 0 => Err(Failure::failed(format!(
            "{summary}, and then: {:#}",
            failure.error
        ))),
        (Err(failure), _) => Err(failure),
        (Ok(()), Some(id)) if count == 0 => Err(Failure::failed(format!(
            "there is no {status} send {id} to {verb}: see `clinch sends ls --from {}`. A waiting send is retried by itself, and is \
             dropped with `--status waiting`. A send is left alone while its sender moves, and \
             is not retried before `on_send_failed` has run",
            id.source
        ))),
        (Ok(()), _) => common.show(&json!({ done: count }), &summary),
    }
}

/// Drops the failed sends and schedules of these actors, and returns their number.
pub(super) async fn drop_failed(common: &Common, actors: &BTreeSet<ActorId>) -> Outcome<usize> {
    let (mut senders, mut count) = (BTreeSet::<ActorId>::new(), 0);
    let listed = each_page(common, Method::GET, "/cluster/sends?status=failed", |sends| {
        senders.extend(sends.iter().filter_map(|send| actors.get(&send.id.source)));
        true
    });
    listed.await?;
    for sender in senders {
        let path = format!("/cluster/sends/drop?from={sender}&status=failed");
        let dropped = each_page(common, Method::POST, &path, |sends| {
            count += sends.len();
            true
        });
        dropped.await?;
    }
    Ok(count)
}

/// The actor of `--from`. An id is not looked up, because sends outlive their sender.
async fn sender(words: &[String], common: &Common) -> Outcome<Option<ActorId>> {
    let [first, key @ ..] = words else {
        return Ok(None);
    };
    let address = InNamespace { namespace: None }.address(first, key)?;
    Ok(Some(match address.own_id() {
        Some(id) => id,
        None => address.id(&common.remote.client()?).await?.0,
    }))
}

/// Asks for pages for as long as `take` returns `true`.
async fn each_page(
    common: &Common,
    method: Method,
    path: &str,
    mut take: impl FnMut(Vec<UndeliveredSend>) -> bool,
) -> Outcome {
    let (client, mut cursor) = (common.remote.client()?, Some(String::new()));
    while let Some(at) = cursor {
        let path = format!("{path}&cursor={}", percent_encode(&at));
        let page: SendsPage = client.ask(method.clone(), &path, None).await?.value;
        cursor = if take(page.sends) { page.cursor } else { None };
    }
    Ok(())
}

async fn ls(common: &Common, (from, status): (Option<ActorId>, Option<SendStatus>), limit: usize) -> Outcome {
    let from = from.map(|id| id.to_string()).unwrap_or_default();
    let path = format!(
        "/cluster/sends?from={from}&status={}",
        status.map_or("", SendStatus::name)
    );
    let mut sends = Vec::new();
    let walked = each_page(common, Method::GET, &path, |page| {
        sends.extend(page);
        sends.len() <= limit
    });
    // What the other regions have is shown also if one is down.
    let walked = walked.await;
    if walked.is_err() && sends.is_empty() {
        return walked;
    }
    let more = sends.len() > limit;
    sends.truncate(limit);
    if common.json {
        return print(&json!({ "sends": sends, "more": more || walked.is_err() }).to_string()).and(walked);
    }
    let now = SystemClock.wall().0;
    let row = |send: UndeliveredSend| {
        let (since, cause) = (
            age(now.saturating_sub(send.since.0)),
            format!("{}: {}", send.cause, send.message),
        );
        vec![
            send.id.to_string(),
            send.status.name().into(),
            since,
            send.source,
            send.target,
            send.action,
            cause,
        ]
    };
    let rows: Vec<_> = sends.into_iter().map(row).collect();
    print(&table(
        &["ID", "STATUS", "SINCE", "FROM", "TO", "ACTION", "CAUSE"],
        &rows,
    ))?;
    if more {
        say(&format!(
            "only the first {limit} sends are shown, there are more: raise --limit to see them"
        ));
    }
    walked
}
