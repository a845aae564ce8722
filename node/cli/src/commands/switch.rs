//! `clinch regions switch` and `clinch regions unpin`. The cluster does the work, and the commands wait for its end.

use std::time::Duration;

use clinch_client::percent_encode;
use clinch_server::internal::model::SwitchStatus;
use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::interrupt::Interrupter;
use super::status::cell;
use crate::exit::{Failure, Outcome};
use crate::remote::Common;
use crate::terminal::say;
use crate::typed::Ask as _;

/// Pause between two questions, and how long the gateway may fail.
const AGAIN: Duration = Duration::from_millis(200);
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The arguments of both commands.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The namespace
    #[arg(long, value_name = "NAME")]
    namespace: String,
    /// How long to wait; the cluster goes on afterwards
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = crate::duration::timeout)]
    wait: Duration,
    #[command(flatten)]
    common: Common,
}

impl Args {
    fn path(&self) -> String {
        format!("/cluster/switches/{}", percent_encode(&self.namespace))
    }

    fn print(&self, status: &SwitchStatus, json: &Value) -> Outcome {
        self.common.show(json, &place_text(status))
    }
}

/// Takes the namespace to this region, or unpins it.
pub(super) async fn run(args: &Args, to: Option<&str>, interrupt: bool) -> Outcome {
    let (client, path) = (args.common.remote.client()?, args.path());
    let body = json!({ "to": to, "unpin": to.is_none() });
    let mut status = client
        .ask::<SwitchStatus>(Method::PUT, &path, Some(&body))
        .await?;
    let (begun, mut heard, mut shown) = (Instant::now(), Instant::now(), None);
    let goes_on = |why| {
        Failure::failed(format!(
            "{why}. The cluster goes on: repeat the command to wait for it"
        ))
    };
    let mut interrupter = Interrupter::new(interrupt, "");
    while status.under_way {
        interrupter.repeat(&client).await?;
        if begun.elapsed() >= args.wait {
            return Err(goes_on(format!(
                "it has not ended after {:?}, and `clinch status` shows which nodes are down",
                args.wait
            )));
        }
        if shown.replace(status.step) != Some(status.step) {
            say(&stage_text(status.stage.as_deref().unwrap_or_default()));
        }
        tokio::time::sleep(AGAIN).await;
        match client.get::<SwitchStatus>(&path).await {
            Ok(next) if next.step >= status.step => (status, heard) = (next, Instant::now()),
            Err(error) if heard.elapsed() >= SILENCE_MAX => return Err(goes_on(error.message)),
            // Another gateway may know less.
            Ok(_) | Err(_) => {}
        }
    }
    if shown.is_some() && status.stage.as_deref() == Some("cancelled") {
        return Err(Failure::failed(format!(
            "cancelled: {}. Check `clinch status` and `clinch namespaces copy {}`, and try again, with `--interrupt` if actions take minutes. The control leader has logged the reason",
            place_text(&status),
            args.namespace
        )));
    }
    // A region may also be given by its number.
    if status.region.as_deref() != to && to.is_none_or(|to| to.parse::<u16>().is_err()) {
        return Err(Failure::failed(format!(
            "another command came in between, and {}: try again",
            place_text(&status)
        )));
    }
    args.print(&status, &status.json)
}

pub(super) async fn cancel(args: &Args) -> Outcome {
    let status = args
        .common
        .remote
        .client()?
        .ask::<SwitchStatus>(Method::DELETE, &args.path(), None)
        .await?;
    if status.under_way {
        return Err(Failure::failed(
            "the switch has just reached its next stage: repeat the command",
        ));
    }
    args.print(&status, &status.json)
}

fn stage_text(stage: &str) -> String {
    let text = match stage {
        "preparing" => "slow actions end, and the copy is catching up",
        "closing" => "calls wait until the copy has everything",
        "clearing" => "the copy takes over, and the old home deletes its data",
        "granting" => "the other regions are learning the keys",
        "sealing" => "new keys wait for a moment",
        other => return cell(&other),
    };
    text.to_owned()
}

fn place_text(status: &SwitchStatus) -> String {
    let name = cell(&status.namespace);
    match (&status.region, &status.copy) {
        (Some(home), Some(copy)) => format!(
            "{name} lives in region {}, and is copied to region {}",
            cell(home),
            cell(copy)
        ),
        (Some(home), None) => format!("{name} lives in region {}, and has no copy", cell(home)),
        (None, _) => format!("{name} spans regions: a new actor lives in the region of its caller"),
    }
}
