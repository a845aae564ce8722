//! What one node reports for the overview: its calls, and the shards that it owns.
//!
//! Not here: asking all nodes (`api::overview`).

use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_raft::respond;
use clinch_shard::overview::{CallsReport, CannotWake, HotActor, ShardReport};
use clinch_transport::{Inbound, PeerId, Refusal, RefusalCode};
use clinch_types::{ActorId, Incarnation, codec};
use tokio::sync::oneshot;

use super::Dispatcher;
use crate::driver::{ShardHandle, ShardMsg};
use crate::platform::usage::Usage;

/// How long a node waits for the task of a shard. The calls of a shard that is late are in a later report.
const SHARD_MAX: Duration = Duration::from_millis(400);

/// The requests of the kind `OVERVIEW`. Add cases only at the end.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) enum OverviewRequest {
    /// → [`NodeReport`].
    Report,
    /// → [`CannotWake`].
    CannotWake,
    /// → a list of [`HotActor`].
    Busiest,
    /// → [`Usage`].
    Usage,
    /// → the paused actors, as [`CannotWake`].
    Paused,
    /// → [`clinch_actor::trouble::Report`].
    Troubles,
    /// → a list of [`clinch_actor::trouble::Explained`].
    Causes(ActorId),
    /// → a list of [`clinch_runner::PoolWork`].
    Unserved,
}

/// See the module.
#[derive(Debug, Encode, Decode)]
pub(crate) struct NodeReport {
    /// The counts begin anew with each incarnation.
    pub(crate) incarnation: Incarnation,
    /// The time in which they were counted.
    pub(crate) counted: Duration,
    pub(crate) calls: CallsReport,
    pub(crate) shards: Vec<ShardReport>,
}

impl Dispatcher {
    pub(crate) async fn report(&self) -> NodeReport {
        let counted = self.calls.began.elapsed();
        let shards = self.ask_owned(|reply| ShardMsg::Report { reply }).await;
        NodeReport {
            incarnation: self.incarnation(),
            counted,
            calls: self.calls.report(),
            shards,
        }
    }

    pub(crate) async fn cannot_wake(&self, paused: bool) -> CannotWake {
        let question: fn(_) -> _ = match paused {
            true => |reply| ShardMsg::CannotWake { paused: true, reply },
            false => |reply| ShardMsg::CannotWake { paused: false, reply },
        };
        let shards = self.ask_owned(question).await;
        shards.into_iter().sum()
    }

    pub(crate) async fn busiest(&self) -> Vec<HotActor> {
        self.ask_owned(|reply| ShardMsg::Busiest { reply }).await.concat()
    }

    pub(crate) fn usage(&self) -> Usage {
        let (log_syncs, time) = self
            .parts
            .load()
            .storage
            .as_ref()
            .map(clinch_storage::Storage::log_syncs)
            .unwrap_or_default();
        Usage {
            log_syncs,
            log_sync_ms: time.as_millis() as u64,
            ..Usage::of_cpu()
        }
    }

    async fn ask_owned<T>(&self, question: fn(oneshot::Sender<T>) -> ShardMsg) -> Vec<T> {
        let asked = self.shards().into_iter().map(|shard| report_of(shard, question));
        futures_util::future::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    pub(super) fn serve_overview(&self, inbound: Inbound) {
        if !matches!(inbound.from, PeerId::Node(_)) {
            return inbound.refuse(Refusal::new(
                RefusalCode::Forbidden,
                "only nodes ask for the overview",
            ));
        }
        match (codec::decode(&inbound.body), self.me.upgrade()) {
            (Ok(OverviewRequest::Report), Some(me)) => self
                .tasks
                .spawn_until_stop(async move { respond(inbound, &me.report().await) }),
            (Ok(asked @ (OverviewRequest::CannotWake | OverviewRequest::Paused)), Some(me)) => {
                self.tasks.spawn_until_stop(async move {
                    respond(
                        inbound,
                        &me.cannot_wake(matches!(asked, OverviewRequest::Paused)).await,
                    )
                })
            }
            (Ok(OverviewRequest::Busiest), Some(me)) => self
                .tasks
                .spawn_until_stop(async move { respond(inbound, &me.busiest().await) }),
            (Ok(OverviewRequest::Troubles), _) => {
                respond(inbound, &self.calls.troubles.report(self.here().node))
            }
            (Ok(OverviewRequest::Causes(id)), _) => {
                respond(inbound, &self.calls.troubles.causes(id, self.here().node))
            }
            (Ok(OverviewRequest::Unserved), _) => {
                let runners = self.parts.load().runners.clone();
                respond(
                    inbound,
                    &runners.map(|runners| runners.unserved()).unwrap_or_default(),
                )
            }
            (Ok(OverviewRequest::Usage), _) => respond(inbound, &self.usage()),
            (Err(error), _) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
            (_, None) => inbound.refuse(Refusal::new(RefusalCode::Stopping, "this node is stopping")),
        }
    }
}

/// `None` if this node does not own the shard, or its task is late.
async fn report_of<T>(shard: ShardHandle, question: impl Fn(oneshot::Sender<T>) -> ShardMsg) -> Option<T> {
    let (reply, report) = oneshot::channel();
    let asked = async {
        shard.send(question(reply)).await.ok()?;
        report.await.ok()
    };
    tokio::time::timeout(SHARD_MAX, asked).await.ok()?
}
