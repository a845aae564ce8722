//! `GET /cluster/overview`: asks all nodes for their reports, and keeps the result for a moment.
//!
//! Invariant: a node that does not answer is named as missing. Nothing is made up for it.
//! Not here: rates, which the page computes from two responses; the report of one node (`rpc::overview`).

mod problems;
mod totals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::trouble::Explained;
use clinch_client::Recent;
use clinch_gateway::{Backend as _, HostedCall, RouteRequest};
use clinch_raft::kinds;
use clinch_shard::overview::{EndedCall, bucket_ends_us};
use clinch_transport::Class;
use clinch_types::{ActorError, ActorId, ActorInfo, NodeId, codec, hosted};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::totals::Totals;
use super::{NodeBackend, invalid};
use crate::platform::usage::Usage;
use crate::rpc::Dispatcher;
use crate::rpc::overview::{NodeReport, OverviewRequest};

/// How long a result serves all pages. Pages ask each second, and a page that is alone always gets a new one.
const KEPT: Duration = Duration::from_millis(800);
/// Timeout of a report. It includes the wait of the node for its shards, and a round trip to another region.
const REPORT_MAX: Duration = Duration::from_millis(900);
/// Timeout of the question for the key of an actor.
const LOOK_MAX: Duration = Duration::from_millis(400);
/// Actors whose keys are remembered.
const KEYS_MAX: usize = 1000;

/// Why there is no report of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Missing {
    Silent,
    EarlierRelease,
}

type Reports = BTreeMap<NodeId, Result<NodeReport, Missing>>;

/// What a node keeps for the overview.
pub(crate) struct Overview {
    pub(super) dispatcher: Arc<Dispatcher>,
    /// Locked while the nodes are asked, so that many pages cost as much as one.
    last: tokio::sync::Mutex<Option<(Instant, Value)>>,
    /// `None` for an actor that is destroyed.
    keys: Recent<ActorId, Option<ActorInfo>>,
}

impl Overview {
    pub(crate) fn new(dispatcher: Arc<Dispatcher>) -> Self {
        Self {
            dispatcher,
            last: tokio::sync::Mutex::default(),
            keys: Recent::new(KEYS_MAX),
        }
    }

    pub(super) fn count_hosted(&self, call: HostedCall<'_>) {
        let ended = EndedCall {
            actor: call.actor.unwrap_or_default(),
            what: call.what,
            took: call.took,
            error: call.error,
        };
        self.dispatcher
            .calls
            .record(&hosted::stored_name(call.name), ended);
    }
}

/// `GET /cluster/usage`: the counters of each node that answers.
pub(super) async fn usage(
    node: &NodeBackend,
    _: &RouteRequest,
) -> Result<BTreeMap<NodeId, Usage>, ActorError> {
    let answers = node
        .ask_nodes(OverviewRequest::Usage, || async {
            node.overview.dispatcher.usage()
        })
        .await;
    Ok(answers
        .into_iter()
        .filter_map(|(node, usage)| Some((node, usage.ok()?)))
        .collect())
}

/// `GET /actors/{actor_id}/failures`: the latest is first. The actor need not exist, because its creation may be what has failed.
pub(super) async fn failures(node: &NodeBackend, request: &RouteRequest) -> Result<Value, ActorError> {
    let (namespace, text) = (request.namespace()?, request.placeholder(0, "path")?);
    let id: ActorId = text
        .parse()
        .map_err(|_| invalid("the id of an actor has 32 hexadecimal digits".into()))?;
    let local = || std::future::ready(node.overview.dispatcher.calls.troubles.causes(id, node.node));
    let answers = node.ask_nodes(OverviewRequest::Causes(id), local).await;
    let mut all: Vec<Explained> = answers.into_values().flatten().flatten().collect();
    // An id does not tell its namespace, and the caller was checked for this one only.
    all.retain(|found| found.failing.actor.namespace == namespace);
    all.sort_by_key(|found| found.failing.age_ms);
    Ok(json!({ "failures": all }))
}

impl NodeBackend {
    pub(super) async fn recent_overview(&self) -> Value {
        let asked = Instant::now();
        let mut last = self.overview.last.lock().await;
        match &*last {
            Some((began, overview)) if asked < *began + KEPT => overview.clone(),
            _ => last.insert((Instant::now(), self.new_overview().await)).1.clone(),
        }
    }

    async fn new_overview(&self) -> Value {
        let local = &self.overview.dispatcher;
        let (reports, busiest) = (
            self.ask_nodes(OverviewRequest::Report, || local.report()),
            self.ask_nodes(OverviewRequest::Busiest, || local.busiest()),
        );
        let (reports, busiest, ()) = tokio::join!(reports, busiest, self.prepare_status());
        let (status, now) = (self.cluster_status(), self.clock.wall());
        let cluster = self.status_json(status.as_ref());
        let totals = Totals::of(&reports).with_busiest(busiest.into_values().flatten().flatten());
        let keys = self.keys_of(totals.named_actors()).await;
        let runners = self.runners.list(None);
        let problems = problems::all(status.unwrap_or_default(), &reports, &totals, &runners);
        let runners = runners.iter().map(|runner| {
            json!({
                "key": runner.key, "namespace": runner.namespace, "pool": runner.pool, "version": runner.version,
                "node": runner.node, "actors": runner.actors, "status": runner.status.name(), "durable": runner.is_durable,
            })
        });
        json!({
            "at": now.0, "cluster": cluster, "problems": problems, "runners": Vec::from_iter(runners),
            "bucketEndsUs": Vec::from_iter(bucket_ends_us()),
            "nodes": Vec::from_iter(reports.iter().map(|(node, report)| totals::node(*node, report))),
            "shards": totals.shards(), "types": totals.types(),
            "hottest": totals.hottest(&keys), "busiest": totals.busiest(&keys),
            "slowest": totals.slowest(&keys), "failures": totals.failures(&keys, now),
        })
    }

    async fn ask_nodes<T: codec::Decode<()>, F: Future<Output = T>>(
        &self,
        request: OverviewRequest,
        local: impl Fn() -> F + Copy,
    ) -> BTreeMap<NodeId, Result<T, Missing>> {
        let state = self.control.state();
        let nodes = state.iter().flat_map(|state| state.nodes.values());
        let nodes = nodes.filter(|node| !node.state.is_gone());
        let asked = nodes.map(|node| async move {
            let report = match node.id {
                me if me == self.node => Ok(local().await),
                other if node.state.is_reachable() => self.report_of(other, request).await,
                _ => Err(Missing::Silent),
            };
            (node.id, report)
        });
        let asked: Vec<_> = asked.collect();
        join_all(asked).await.into_iter().collect()
    }

    async fn report_of<T: codec::Decode<()>>(
        &self,
        node: NodeId,
        request: OverviewRequest,
    ) -> Result<T, Missing> {
        let request = codec::encode(&request).map_err(|_| Missing::Silent)?;
        // Not `Class::Control`, where heartbeats would wait behind the report.
        let asked = self
            .transport
            .call(node, Class::Action, kinds::OVERVIEW, request.into(), REPORT_MAX);
        match asked.await {
            Ok(report) => codec::decode(&report).map_err(|_| Missing::EarlierRelease),
            Err(_) => Err(Missing::Silent),
        }
    }

    /// The descriptions of these actors, without those whose owners do not answer in time.
    async fn keys_of(&self, actors: BTreeSet<ActorId>) -> totals::Keys {
        let looks = actors.into_iter().map(|id| async move {
            if let Some(known) = self.overview.keys.get(&id) {
                return Some((id, known));
            }
            let view = self.router.look(id, None, LOOK_MAX).await.ok()?;
            let info = view.map(|view| view.info);
            self.overview.keys.insert(id, info.clone());
            Some((id, info))
        });
        let looks: Vec<_> = looks.collect();
        join_all(looks).await.into_iter().flatten().collect()
    }
}
