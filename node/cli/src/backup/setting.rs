//! `clinch set backup`: the backups that the cluster takes itself.

use std::time::Duration;

use clinch_backup::time;
use clinch_types::text::visible;
use http::Method;
use serde_json::json;

use crate::duration;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::say;
use crate::typed::Ask as _;
use clinch_server::internal::model::AutomaticBackup;

const PATH: &str = "/cluster/settings/backup";
/// Seconds for which the command waits for the first cut. A node follows a new setting after the first of them.
const WAIT_S: u32 = 20;

/// Make the cluster take backups continuously
#[derive(Debug, clap::Args)]
#[command(
    after_help = "One node takes them, and another one takes over if it is lost. `clinch status` shows the last cut.\n\nExample:\n  clinch set backup s3://bucket/shop --keep 4w"
)]
pub(crate) struct Args {
    /// Folder as the nodes see it, or s3://bucket/prefix
    #[arg(required_unless_present = "off")]
    target: Option<String>,
    /// Time between two cuts; default: as before, or else 10s, and 1m with several regions
    #[arg(long, value_name = "DURATION", value_parser = duration::lifetime)]
    every: Option<Duration>,
    /// Delete cuts that are older than this; default: as before, or else 7d. After a day, hourly cuts are kept
    #[arg(long, value_name = "DURATION", value_parser = duration::lifetime)]
    keep: Option<Duration>,
    /// Take no more backups; the files stay
    #[arg(long, conflicts_with_all = ["target", "every", "keep"])]
    off: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let client = args.common.remote.client()?;
    if args.off {
        client.request(Method::DELETE, PATH, None).await?;
        return args.common.show(&json!(null), "the cluster takes no backups");
    }
    let [every, keep] = [args.every, args.keep].map(|time| time.map(|time| time.as_secs()));
    // With the default retention, a repeated command would delete cuts that the operator wants to keep.
    let old = client.get::<Option<AutomaticBackup>>(PATH).await?.value;
    let (every, keep) = old.map_or((every, keep), |old| {
        (every.or(old.every_s), keep.or(Some(old.keep_s)))
    });
    let body = json!({ "target": args.target, "everyS": every, "keepS": keep });
    let mut seen = client
        .ask::<AutomaticBackup>(Method::PUT, PATH, Some(&body))
        .await?;
    let before = seen.last_cut;
    for second in 1..=WAIT_S {
        tokio::time::sleep(Duration::from_secs(1)).await;
        seen = client.get(PATH).await?;
        if let Some(failure) = &seen.failure {
            return Err(Failure::failed(format!(
                "the target is set, but the backup fails on {}. The cluster keeps trying",
                visible(failure)
            )));
        }
        if second > 2 && seen.last_cut != before {
            break;
        }
    }
    if seen.last_cut == before {
        say("no new cut is stored yet: `clinch status` shows when it is, or why not");
    }
    args.common.show(&seen.json, &sentence(&seen))
}

/// Where the backups go, and how new they are.
pub(crate) fn sentence(backup: &AutomaticBackup) -> String {
    let node = backup
        .node
        .map_or_else(|| "no node".to_owned(), |node| format!("node {node}"));
    let last = backup.last_cut.map_or_else(|| "none yet".to_owned(), time::show);
    format!(
        "{node} takes backups to {}; last cut: {last}",
        visible(&backup.target)
    )
}
