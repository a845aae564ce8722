//! Decides whether a node with an empty disk may create a cluster.
//!
//! Invariant: it may not after the time in `cluster.bootstrap`, nor if its backup target has a cut. The cluster has existed then, and an
//! empty one would serve each of its actors as new. A node with data is never asked.
//! Not here: nodes of the old cluster that still run (`control::rivals`).

use std::time::Duration;

use anyhow::ensure;
use clinch_backup::{Archive, time};
use clinch_types::{Clock, text};

use crate::api::backup::automatic;
use crate::config::tuning::Tuning;
use crate::telemetry::start_stage::note_stage;

/// Timeout of one look into the backup target, and the pause before the next one.
const LOOK_MAX: Duration = Duration::from_secs(30);
const AGAIN: Duration = Duration::from_secs(5);

const IF_IT_HAD_DATA: &str = "If this node had data, mount its disk. If only that disk is lost, replace cluster.bootstrap by cluster.join. If \
                              all are lost, set cluster.await-restore, and run `clinch restore`";

/// Waits until the backup target can be read.
///
/// # Errors
/// When the node must not create a cluster, with the remedies.
pub(super) async fn ensure_allowed(tuning: &Tuning, clock: &dyn Clock) -> anyhow::Result<()> {
    // Such a cluster serves nothing but a backup.
    if tuning.cluster.await_restore {
        return Ok(());
    }
    let target = text::setting(&tuning.backup.target);
    loop {
        if let Some(until) = tuning.cluster.bootstrap_until {
            ensure!(
                clock.wall() < until,
                "the data directory is empty, and cluster.bootstrap allowed a new cluster only until {}. {IF_IT_HAD_DATA}. For a first \
                 start, repeat `clinch setup`, or write a later time there",
                time::show(until)
            );
        }
        if target.is_empty() {
            return Ok(());
        }
        match has_cuts(target, tuning).await {
            Ok(false) => return Ok(()),
            Ok(true) => anyhow::bail!(
                "the data directory is empty, but backup.target {target} has the backup of a cluster, so this node creates no new one. \
                 {IF_IT_HAD_DATA}. For a new cluster, choose another target"
            ),
            Err(why) => {
                let stage = "it creates a cluster only when it can see that backup.target has no backup";
                note_stage(stage);
                crate::warn!("this node waits: {stage}, and {why}");
            }
        }
        tokio::time::sleep(AGAIN).await;
    }
}

async fn has_cuts(target: &str, tuning: &Tuning) -> Result<bool, String> {
    let opened = automatic::open(target, tuning.backup.keys.as_deref())?;
    match tokio::time::timeout(LOOK_MAX, Archive::new(&*opened).has_cuts()).await {
        Ok(found) => found.map_err(|error| error.to_string()),
        Err(_) => Err(format!("{target} has not answered for {LOOK_MAX:?}")),
    }
}
