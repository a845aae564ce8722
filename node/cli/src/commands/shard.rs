//! `clinch shards recover`: makes one node the whole cluster, when most replicas are lost for good.

use std::io::{BufRead as _, stdin};
use std::path::PathBuf;

use anyhow::Context as _;
use clinch_membership::ClusterState;
use clinch_storage::raft::{LogId, term_of};
use clinch_types::{NodeId, ShardId};
use serde_json::json;

use super::recover_quorum;
use super::split::{self, SplitArgs};
use crate::exit::{Failure, Outcome, ResultExt as _};
use crate::terminal::{grouped, print, print_as, say, table};
use clinch_server::internal::file::{self as config_file, Settings};
use clinch_server::internal::recover::Survivor;

/// Split shards, and recover those whose majority is lost
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Recover(RecoverArgs),
    RecoverQuorum(recover_quorum::Args),
    Split(SplitArgs),
}

/// Make one node the whole cluster, because most replicas of its shards are lost for good
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The node must be stopped. Without --lose-log, nothing changes before both questions are answered. It keeps only the data of this \
                  node. If several disks are left, start their nodes, and run `clinch shards recover-quorum` instead.\n\n\
                  Examples:\n  clinch shards recover --config clinch.toml --look\n  clinch shards recover --config clinch.toml"
)]
pub(crate) struct RecoverArgs {
    /// Configuration file of the node
    #[arg(long, value_name = "FILE", value_parser = config_file::path_argument())]
    config: PathBuf,
    /// Dry run: only list this node's replicas
    #[arg(long)]
    look: bool,
    /// Proceed even if shards have no complete replica here; their actors are lost
    #[arg(long)]
    lose_shards: bool,
    /// Give up the writes of a damaged log that no peer has; takes effect before the questions
    #[arg(long, conflicts_with = "look")]
    lose_log: bool,
    /// Confirm the cluster name without a prompt
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Confirm the shard count without a prompt
    #[arg(long, value_name = "NUMBER")]
    shards: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Command {
    /// The configuration of the node whose files the command opens.
    pub(crate) fn config(&self) -> Option<&PathBuf> {
        match self {
            Command::Recover(args) => Some(&args.config),
            Command::RecoverQuorum(_) | Command::Split(_) => None,
        }
    }
}

pub(crate) async fn run(command: &Command) -> Outcome {
    match command {
        Command::Recover(args) => recover(args).await,
        Command::RecoverQuorum(args) => recover_quorum::run(args).await,
        Command::Split(args) => split::run(args).await,
    }
}

async fn recover(args: &RecoverArgs) -> Outcome {
    let Settings {
        node: config, tuning, ..
    } = Settings::load(&args.config).usage()?;
    let config = config
        .validate_with(&tuning)
        .with_context(|| args.config.display().to_string())
        .usage()?;
    let tuning = tuning
        .validate()
        .with_context(|| args.config.display().to_string())
        .usage()?;
    let survivor = Survivor::open(&config, &tuning, args.lose_log)?;
    let copies: Vec<(ShardId, Option<LogId>)> = survivor.copies().into_iter().collect();
    let (node, name) = (config.node, survivor.state.name.clone());
    let missing: Vec<String> = copies
        .iter()
        // The new shard of a split under way has no actors yet.
        .filter(|(shard, copy)| copy.is_none() && survivor.state.has_slots(*shard))
        .map(|(shard, _)| shard.to_string())
        .collect();
    if args.look && args.json {
        let shards = copies
            .iter()
            .map(|(id, copy)| json!({ "id": id, "entry": copy.map(|id| id.index), "term": copy.as_ref().map(term_of) }));
        return print(
            &json!({ "node": node, "cluster": name, "shards": shards.collect::<Vec<_>>() }).to_string(),
        );
    }
    let rows: Vec<Vec<String>> = copies
        .iter()
        .map(|(shard, copy)| match copy {
            Some(last) => vec![shard.to_string(), grouped(last.index), term_of(last).to_string()],
            None => vec![shard.to_string(), "no complete replica".into(), "-".into()],
        })
        .collect();
    let shown = table(&["SHARD", "LAST ENTRY", "TERM"], &rows);
    let shown = with_doubts(shown, &survivor.doubted()?);
    if args.look {
        return print(&shown);
    }
    survivor.check()?;
    say(&format!(
        "node {node} of the cluster {name:?} has these replicas:\n{shown}"
    ));
    let answering = survivor.others_that_answer(&config).await?;
    if let Some(other) = answering.first() {
        return Err(Failure::failed(format!(
            "node {other} answers, so the cluster may not be lost: start node {node}. If shards still have no majority then, run \
             `clinch shards recover-quorum`. To recover the cluster from node {node} alone, stop all other nodes first"
        )));
    }
    if !missing.is_empty() && !args.lose_shards {
        return Err(Failure::failed(format!(
            "node {node} has no complete replica of these shards: {}. If other disks are left, start their nodes and this one, and run \
             `clinch shards recover-quorum`. Otherwise run the command with --lose-shards: the actors of these shards are then lost",
            missing.join(", ")
        )));
    }
    say_losses(&survivor.state, node, &missing);
    if args.lose_log {
        say("--lose-log has already replaced the log if it was damaged. The questions decide the rest.");
    }
    ask("the name of the cluster", &args.cluster, &name)?;
    ask(
        "the number of its shards",
        &args.shards,
        &copies.len().to_string(),
    )?;
    survivor.recover().await?;
    print_as(
        args.json,
        &json!({ "node": node, "recovered": copies.len() - missing.len(), "lost": missing.len() }),
        &format!(
            "node {node} is the whole cluster now. Start it, and then new nodes with new numbers: they get replicas of every shard"
        ),
    )
}

/// Says what is lost when this node becomes the whole cluster. `missing` are the shards without a replica on it.
fn say_losses(state: &ClusterState, node: NodeId, missing: &[String]) {
    let removed = state.nodes.values();
    let removed: Vec<String> = removed
        .filter(|other| other.id != node && !other.state.is_gone())
        .map(|other| other.id.to_string())
        .collect();
    say(&format!(
        "Node {node} becomes the whole cluster. What the others had acknowledged and it has not received is lost."
    ));
    if !missing.is_empty() {
        say(&format!(
            "All actors of these shards are lost: {}",
            missing.join(", ")
        ));
    }
    if !state.copies.to.is_empty() {
        say(
            "Copies that this region has of other regions are kept: `clinch regions promote` lets them take over afterwards.",
        );
    }
    if state.last_backup.is_some() {
        say(
            "The cluster gets a new id, so its backups need a new target: run `clinch set backup NEW-TARGET` afterwards.",
        );
    }
    if !removed.is_empty() {
        say(&format!(
            "These nodes are removed for good, and must never start again with their old data: {}",
            removed.join(", ")
        ));
    }
}

/// Adds to the table which replicas may be much older than the cluster's last writes.
fn with_doubts(table: String, doubted: &[ShardId]) -> String {
    if doubted.is_empty() {
        return table;
    }
    let shards: Vec<String> = doubted.iter().map(ToString::to_string).collect();
    format!(
        "{table}\nThe data of these shards are from a copy, or were still arriving after the disk was replaced. Another node may have much \
         newer data: {}",
        shards.join(", ")
    )
}

/// Asks the operator to type a text, unless it was given as an argument.
pub(super) fn ask(what: &str, given: &Option<String>, expected: &str) -> Outcome {
    let answer = match given {
        Some(answer) => answer.clone(),
        None => {
            say(&format!("Type {what} to go on:"));
            let mut line = String::new();
            stdin().lock().read_line(&mut line)?;
            line
        }
    };
    if answer.trim() == expected {
        Ok(())
    } else {
        Err(Failure::failed(format!(
            "{:?} is not {what}: nothing was changed",
            answer.trim()
        )))
    }
}
