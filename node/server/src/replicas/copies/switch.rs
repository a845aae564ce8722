//! The owner of a shard takes a step of a switch between regions.
//!
//! Not here: the step itself (`clinch-shard`), asking all shards (`crate::api::copies::switch`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch_raft::respond;
use clinch_shard::{KeysPage, SwitchStep, SwitchTask};
use clinch_transport::{Inbound, Refusal, RefusalCode};
use clinch_types::{ShardId, codec};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::lost_region::Reply;
use super::source::Source;
use crate::driver::ShardMsg;
use crate::rpc::Dispatcher;

/// How long a request waits for its shard to become ready, and the pause between two attempts.
const WAIT_MAX: Duration = Duration::from_secs(2);
const AGAIN: Duration = Duration::from_millis(20);

/// An entry of the shard's log at or after the step, and the result of the step.
pub(crate) type Stepped = (u64, KeysPage);

pub(super) async fn answer(source: Source, dispatcher: Arc<Dispatcher>, inbound: Inbound) {
    match take(&source, &dispatcher, &inbound.body).await {
        Ok(reply) => respond(inbound, &reply),
        Err(error) => inbound.refuse(Refusal::new(RefusalCode::Stopping, format!("{error:#}"))),
    }
}

async fn take(source: &Source, dispatcher: &Dispatcher, request: &[u8]) -> anyhow::Result<Reply<Stepped>> {
    let (shard, mut step): (ShardId, SwitchStep) = codec::decode(request)?;
    let group = source.owned(shard).await?;
    let handle = dispatcher.shard(shard).context("no replica here")?;
    let until = Instant::now() + WAIT_MAX;
    while Instant::now() < until {
        let (done, taken) = oneshot::channel();
        handle
            .send(ShardMsg::Switch {
                step: Box::new(step.clone()),
                done,
            })
            .await?;
        let Ok(Ok(page)) = taken.await else {
            tokio::time::sleep(AGAIN).await;
            continue;
        };
        let page: KeysPage = *page
            .downcast()
            .ok()
            .context("the shard has answered something else")?;
        match page.next {
            // An empty page is not worth a round trip between regions.
            Some(next) if page.keys.is_empty() && Instant::now() + WAIT_MAX / 2 < until => {
                step.task = SwitchTask::List(next)
            }
            _ => {
                let applied = group.reader.applied().context("the replica is closed")?;
                return Ok(Ok((applied.index, page)));
            }
        }
    }
    Ok(Err(format!("shard {shard} has not finished its part")))
}
