//! `clinch shards split`: gives half of the actors of a shard to a new one.

use std::time::Duration;

use http::Method;
use serde_json::json;

use super::interrupt::Interrupter;
use super::nodes::Progress;
use crate::exit::Outcome;
use crate::remote::Common;
use crate::typed::Ask as _;

/// How often the command asks whether the split has ended.
const LOOK: Duration = Duration::from_millis(200);

/// Split a shard, so that more processors and nodes can serve its actors
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Half of the actors go to a new shard, while they are served. The command waits until the split has ended. Ctrl-C ends \
                  the waiting, not the split. `clinch shards` shows the shards.\n\nExample:\n  clinch shards split 7"
)]
pub(crate) struct SplitArgs {
    /// Number of the shard
    shard: u32,
    /// Do not wait until the split has ended
    #[arg(long)]
    no_wait: bool,
    /// Cut off slow actions instead of waiting for them; they run again at the next owner
    #[arg(long, conflicts_with = "no_wait")]
    interrupt: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &SplitArgs) -> Outcome {
    let SplitArgs { shard, common, .. } = args;
    let client = common.remote.client()?;
    let path = format!("/cluster/shards/{shard}/split");
    let is_under_way = args.interrupt
        && client
            .cluster()
            .await?
            .split
            .is_some_and(|split| split.from.0 == *shard);
    if !is_under_way {
        client.request(Method::POST, &path, None).await?;
    }
    let mut interrupter = Interrupter::new(args.interrupt, &format!("?shard={shard}"));
    let mut new = None;
    let mut progress = Progress::new(format!("shard {shard}"), "splits");
    let is_done = loop {
        let cluster = client.cluster().await?;
        match cluster.split.filter(|split| split.from.0 == *shard) {
            Some(split) => new = Some(split.to),
            None => break true,
        }
        if args.no_wait {
            break false;
        }
        progress.watch("the split has not ended", &cluster)?;
        interrupter.repeat(&client).await?;
        tokio::time::sleep(LOOK).await;
    };
    let target = new.map_or_else(|| "a new shard".to_owned(), |new| format!("shard {new}"));
    let text = if is_done {
        format!("shard {shard} is split: half of its slots are in {target}")
    } else {
        format!("shard {shard} is being split: half of its slots go to {target}")
    };
    common.show(&json!({ "shard": shard, "new": new, "done": is_done }), &text)
}
