//! Lets an owner on this node store the next patched records whole, before a backup copies its shard in full.
//!
//! Not here: the step itself (`clinch-shard`).

use std::time::Duration;

use anyhow::Context as _;
use clinch_backup::protocol::Unpatched;
use clinch_types::{ActorId, ShardId};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Backups;
use crate::driver::ShardMsg;

/// For how long a step is tried, and the pause in between, before it leaves a busy actor to the next full copy.
const WAIT_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

/// Also returns a TypeScript actor with a dictionary that only the node of its runner can delete.
pub(super) async fn step(
    backups: &Backups,
    shard: ShardId,
    from: Vec<u8>,
) -> anyhow::Result<(Unpatched, Option<ActorId>)> {
    let reader = backups.group(shard)?.reader;
    let handle = backups.dispatcher.shard(shard).context("its replica is closed")?;
    let applied = || reader.applied().map_or(0, |id| id.index);
    let (before, began) = (applied(), Instant::now());
    loop {
        let (done, is_done) = oneshot::channel();
        let message = ShardMsg::Unpatch {
            from: from.clone(),
            may_wait: began.elapsed() < WAIT_MAX,
            done,
        };
        handle.send(message).await?;
        let step = is_done.await.ok().and_then(Result::ok);
        let step = step
            .and_then(|step| step.downcast::<clinch_shard::Unpatched>().ok())
            .context("it does not own the shard, or is busy")?;
        if !step.waits || step.next.as_ref() != Some(&from) {
            let running = step.running;
            let unpatched = Unpatched {
                bytes: step.bytes as u32,
                next: step.next,
                before: if step.has_left_out { 0 } else { before },
                after: applied(),
            };
            return Ok((unpatched, running));
        }
        tokio::time::sleep(PAUSE).await;
    }
}
