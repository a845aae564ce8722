//! `clinch nodes`: takes a node out of a running cluster, or brings one back that has lost its disk.

use std::time::Duration;

use clinch_types::NodeId;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::interrupt::Interrupter;
use super::{status, status_notes};
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::say;
use crate::typed::Ask as _;
use clinch_server::internal::model::{ClusterStatus, NodeStatus, SeenState};

/// How often the progress of a drain is checked.
const LOOK: Duration = Duration::from_millis(500);

/// After this time without a moved replica, a drain says what it may be waiting for.
const STILL: Duration = Duration::from_secs(15);

/// List, drain and remove nodes, and replace their disks
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    #[command(after_help = "Example:\n  clinch nodes ls")]
    Ls(status::StatusArgs),
    Drain(DrainArgs),
    Remove(RemoveArgs),
    ReplaceDisk(ReplaceDiskArgs),
}

pub(crate) async fn run(args: &Args) -> Outcome {
    match &args.command {
        Command::Ls(args) => status::status(args).await,
        Command::Drain(args) => drain(args).await,
        Command::Remove(args) => remove(args).await,
        Command::ReplaceDisk(args) => replace_disk(args).await,
    }
}

/// Move all replicas of a node to other nodes
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The node serves calls meanwhile. The command waits until the node has no replicas left. Ctrl-C ends the \
                  waiting, not the drain.\n\nExample:\n  clinch nodes drain 3 && clinch nodes remove 3"
)]
pub(crate) struct DrainArgs {
    /// Number of the node
    node: u64,
    /// Cancel the drain; the node keeps its remaining replicas
    #[arg(long)]
    undo: bool,
    /// Do not wait until the node has no replicas left
    #[arg(long, conflicts_with = "undo")]
    no_wait: bool,
    /// Cut off slow actions instead of waiting for them; they run again at the next owner
    #[arg(long, conflicts_with_all = ["undo", "no_wait"])]
    interrupt: bool,
    #[command(flatten)]
    common: Common,
}

/// Remove a node from the cluster for good
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  clinch nodes remove 3          # after `clinch nodes drain 3`\n  clinch nodes remove 3 --dead   # it will never return"
)]
pub(crate) struct RemoveArgs {
    /// Number of the node
    node: u64,
    /// The node is permanently down: reassign its replicas immediately
    #[arg(long)]
    dead: bool,
    #[command(flatten)]
    common: Common,
}

/// Let a node that has lost its disk come back with an empty one
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Start the node with an empty data directory, under its old number, and run this command, in any order. The node gets \
                  its data from the others, while calls go on.\n\nThe old disk is given up for good. Run the command only if no \
                  process uses that disk any more: two processes under one number would endanger what the cluster has \
                  stored.\n\nExample:\n  clinch nodes replace-disk 2"
)]
pub(crate) struct ReplaceDiskArgs {
    /// Number of the node
    node: u64,
    #[command(flatten)]
    common: Common,
}

impl Common {
    async fn change(&self, node: u64, change: &str) -> Outcome {
        let path = format!("/cluster/nodes/{node}/{change}");
        self.remote.client()?.request(Method::POST, &path, None).await?;
        Ok(())
    }

    fn print(&self, node: u64, state: &str, text: &str) -> Outcome {
        self.show(&json!({ "node": node, "state": state }), text)
    }
}

pub(crate) async fn drain(args: &DrainArgs) -> Outcome {
    let DrainArgs { node, common, .. } = args;
    if args.undo {
        common.change(*node, "keep").await?;
        let text =
            format!("node {node} stays: it keeps the replicas that it still has, and gets its share again");
        return common.print(*node, "up", &text);
    }
    common.change(*node, "drain").await?;
    if args.no_wait {
        let text = format!("node {node} is being drained; `clinch status` shows its replicas");
        return common.print(*node, "draining", &text);
    }
    let client = common.remote.client()?;
    let mut progress = Progress::new(format!("node {node}"), "replicas left");
    let mut interrupter = Interrupter::new(args.interrupt, &format!("?node={node}"));
    loop {
        let cluster = client.cluster().await?;
        let record = cluster.node(NodeId(*node));
        let left = record.map_or(0, |record| record.replicas as u64);
        if record.is_some_and(|record| record.state == SeenState::Up) {
            return Err(Failure::failed(format!(
                "the drain of node {node} was ended by another command"
            )));
        }
        if record.is_some_and(NodeStatus::is_removed) {
            return common.print(
                *node,
                "removed",
                &format!("node {node} was removed by another command"),
            );
        }
        if left == 0 {
            let text = format!(
                "node {node} has no replicas left; `clinch nodes remove {node}` takes it out of the cluster"
            );
            return common.print(*node, "drained", &text);
        }
        progress.show(left, &cluster)?;
        interrupter.repeat(&client).await?;
        tokio::time::sleep(LOOK).await;
    }
}

/// Shows on the terminal how far a change has come, and what it may be waiting for.
pub(super) struct Progress {
    subject: String,
    unit: &'static str,
    shown: Option<u64>,
    most: u64,
    since: Instant,
}

impl Progress {
    /// For lines like `SUBJECT: 5 of 12 UNIT`.
    pub(super) fn new(subject: String, unit: &'static str) -> Self {
        Self {
            subject,
            unit,
            shown: None,
            most: 0,
            since: Instant::now(),
        }
    }

    /// Prints a line if the number has changed, or has stood still for long.
    ///
    /// # Errors
    /// As [`Progress::watch`].
    pub(super) fn show(&mut self, left: u64, cluster: &ClusterStatus) -> Outcome {
        self.most = left.max(self.most);
        if self.shown == Some(left) {
            return self.watch("no replica has moved", cluster);
        }
        say(&format!(
            "{}: {left} of {} {}",
            self.subject, self.most, self.unit
        ));
        (self.shown, self.since) = (Some(left), Instant::now());
        Ok(())
    }

    /// Prints what has not happened, and why, if that has lasted for long.
    ///
    /// # Errors
    /// When a majority is missing then: only an operator can help.
    pub(super) fn watch(&mut self, missing: &str, cluster: &ClusterStatus) -> Outcome {
        if self.since.elapsed() <= STILL {
            return Ok(());
        }
        let still = format!("{}: {missing} for {} s", self.subject, STILL.as_secs());
        if let Some(note) = status_notes::no_majority(cluster) {
            return Err(Failure::failed(format!(
                "{still}. The change is recorded, and goes on with a majority. Now {note}"
            )));
        }
        say(&format!("{still}{}", waits_for(cluster)));
        self.since = Instant::now();
        Ok(())
    }
}

/// What a change may be waiting for.
fn waits_for(cluster: &ClusterStatus) -> String {
    let nodes = || cluster.nodes.iter();
    if let Some(problem) = nodes()
        .flat_map(|node| &node.problems)
        .find(|problem| problem.is_of_change())
    {
        return format!(". Now {}", status::cell(problem));
    }
    let is_down = |node: &&NodeStatus| !node.is_there() && !node.is_removed() && !node.runs;
    let down: Vec<String> = nodes().filter(is_down).map(|node| node.id.to_string()).collect();
    let mut drained = nodes().filter(|node| node.state == SeenState::Draining);
    let room = match drained.find(|node| status_notes::lacks_room(cluster, node)) {
        Some(node) => format!(
            ". Too few nodes are up for the replicas of node {0}: start another one, or run `clinch nodes drain {0} --undo`",
            node.id
        ),
        None if down.is_empty() => ". The logs of the nodes say more".to_owned(),
        None => String::new(),
    };
    if down.is_empty() {
        return room;
    }
    format!(
        ", and these nodes are down: {}. Start them, or run `clinch nodes remove NODE --dead` for those that will never return{room}",
        down.join(", ")
    )
}

pub(crate) async fn remove(args: &RemoveArgs) -> Outcome {
    let change = if args.dead { "remove-dead" } else { "remove" };
    args.common.change(args.node, change).await?;
    let given_up = if args.dead {
        given_up_with(args.node, &args.common).await
    } else {
        None
    };
    let text = if let Some(region) = given_up {
        format!(
            "node {} is removed, and region {region} is given up with its last node: its actors are lost, unless a copy has taken over",
            args.node
        )
    } else if args.dead {
        format!(
            "node {} is removed; other nodes get its replicas, as far as there are nodes without them. Its data directory and its \
             number can never be used again. The other replicas have everything that was acknowledged",
            args.node
        )
    } else {
        format!(
            "node {} is removed; if its process still runs, it ends",
            args.node
        )
    };
    args.common.print(args.node, "removed", &text)
}

/// The region of a removed node, if it has no nodes any more. `None` also if the cluster does not say.
async fn given_up_with(node: u64, common: &Common) -> Option<String> {
    let cluster = common.remote.client().ok()?.cluster().await.ok()?;
    let id = cluster.node(NodeId(node))?.region;
    let region = cluster
        .regions
        .iter()
        .find(|region| region.id == id && region.given_up)?;
    Some(super::status::cell(&region.name))
}

pub(crate) async fn replace_disk(args: &ReplaceDiskArgs) -> Outcome {
    let node = args.node;
    args.common.change(node, "replace-disk").await?;
    let text = format!(
        "the old disk of node {node} is given up; the node gets its data from the others as soon as it runs with an empty data \
         directory. `clinch status` shows it as up when it has them. The other replicas have everything that was acknowledged"
    );
    args.common.print(node, "disk-given-up", &text)
}
