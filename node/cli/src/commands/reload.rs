//! `clinch reload`: makes one node read its configuration and its certificates again.

use http::Method;

use super::status::cell;
use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::print;
use crate::typed::Ask as _;
use clinch_server::internal::model::ReloadReport;

/// Make a node read its configuration and certificates again
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  clinch reload --gateway https://node-2.example:6420\n\n\
                        It reloads the node of this gateway, as SIGUSR1 does. The node applies its tokens, its certificates, log, \
                        http.allowed-origins and moves.bandwidth-mib. After a mistake in a file, nothing changes."
)]
pub(crate) struct Args {
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let client = args.common.remote.client()?;
    let done = client
        .ask::<ReloadReport>(Method::POST, "/cluster/reload", None)
        .await?;
    if args.common.json {
        return print(&done.json.to_string());
    }
    let node = done.node;
    print(&match done.applied[..] {
        [] => format!("node {node} has reloaded, and found nothing new to apply"),
        _ => format!("node {node} has reloaded, and applied: {}", cell(&done.applied)),
    })?;
    match done.need_restart[..] {
        [] => Ok(()),
        _ => print(&format!(
            "these settings need a restart: {}",
            cell(&done.need_restart)
        )),
    }
}
