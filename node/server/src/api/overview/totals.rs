//! Adds the reports of the nodes up, and writes the parts of the overview as JSON.
//!
//! Invariant: a shard counts once, also while its old and its new owner both report it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use clinch_shard::overview::{Failure, HotActor, ShardReport, SlowCall, TypeActors};
use clinch_types::{ActorId, ActorInfo, NodeId, ShardId, WallMs, hosted};
use serde_json::{Value, json};

use super::{Missing, Reports};
use crate::rpc::overview::NodeReport;

/// The lengths of the lists.
const HOTTEST: usize = 10;
const SLOWEST: usize = 5;
const FAILURES: usize = 20;
const BUSIEST: usize = 5;
/// An actor is busy from this time each second.
const BUSY_MIN_US: f64 = 10_000.0;

/// The descriptions of actors; `None` for one that is destroyed.
pub(super) type Keys = BTreeMap<ActorId, Option<ActorInfo>>;

/// The sums over all nodes that have answered.
#[derive(Default)]
pub(super) struct Totals<'a> {
    shards: BTreeMap<ShardId, (NodeId, &'a ShardReport)>,
    pub(super) types: BTreeMap<&'a str, TypeActors>,
    hottest: Vec<(ActorId, f64)>,
    busiest: Vec<HotActor>,
    slowest: Vec<(&'a str, &'a SlowCall)>,
    failures: Vec<Failure>,
}

impl<'a> Totals<'a> {
    pub(super) fn of(reports: &'a Reports) -> Self {
        let mut totals = Self::default();
        let mut rates = BTreeMap::<ActorId, f64>::new();
        for (node, report) in reports {
            let Ok(report) = report else { continue };
            totals.add_node(*node, report);
            // After a change of owner, each owner has a part of the calls. Each gateway has a part of those of a TypeScript actor.
            let loads = report.shards.iter().map(|shard| &shard.load);
            for hot in loads.chain([&report.calls.load]).flat_map(|load| &load.hottest) {
                *rates.entry(hot.id).or_default() += hot.rate;
            }
        }
        for actors in totals.shards.values().flat_map(|(_, shard)| &shard.actors) {
            let sum = totals.types.entry(&actors.name).or_default();
            (sum.all, sum.awake) = (sum.all + actors.all, sum.awake + actors.awake);
            if sum.namespace.is_empty() {
                sum.namespace.clone_from(&actors.namespace);
            }
        }
        totals.hottest = rates.into_iter().collect();
        totals.hottest.sort_by(|a, b| b.1.total_cmp(&a.1));
        totals.hottest.truncate(HOTTEST);
        totals.slowest.sort_by_key(|(_, call)| Reverse(call.took));
        let mut named = BTreeSet::new();
        totals
            .slowest
            .retain(|(name, call)| named.insert((*name, call.what.clone())));
        totals.slowest.truncate(SLOWEST);
        totals.failures.sort_by_key(|failure| failure.age);
        totals.failures.truncate(FAILURES);
        totals
    }

    /// Adds the actors that have taken most time on each node.
    pub(super) fn with_busiest(mut self, actors: impl Iterator<Item = HotActor>) -> Self {
        self.busiest = actors.filter(|busy| busy.rate >= BUSY_MIN_US).collect();
        self.busiest.sort_by(|a, b| b.rate.total_cmp(&a.rate));
        let mut named = BTreeSet::new();
        self.busiest.retain(|busy| named.insert(busy.id));
        self.busiest.truncate(BUSIEST);
        self
    }

    fn add_node(&mut self, node: NodeId, report: &'a NodeReport) {
        for shard in &report.shards {
            let known = self.shards.entry(shard.id).or_insert((node, shard));
            if known.1.epoch < shard.epoch {
                *known = (node, shard);
            }
        }
        let types = report.calls.types.iter();
        self.slowest
            .extend(types.filter_map(|calls| Some((calls.name.as_str(), calls.slowest.as_ref()?))));
        for failure in &report.calls.failures {
            match self
                .failures
                .iter_mut()
                .find(|known| kind_of(known) == kind_of(failure))
            {
                Some(known) => {
                    let count = known.count + failure.count;
                    if failure.age < known.age {
                        known.clone_from(failure);
                    }
                    known.count = count;
                }
                None => self.failures.push(failure.clone()),
            }
        }
    }

    /// The actors that the lists name.
    pub(super) fn named_actors(&self) -> BTreeSet<ActorId> {
        let hottest = self.hottest.iter().map(|(id, _)| *id);
        let slowest = self.slowest.iter().map(|(_, call)| call.actor);
        let failed = self.failures.iter().map(|failure| failure.actor);
        let all = hottest
            .chain(self.busiest.iter().map(|busy| busy.id))
            .chain(slowest)
            .chain(failed);
        all.filter(|id| *id != ActorId::default()).collect()
    }

    pub(super) fn shards(&self) -> Value {
        let shown = self.shards.values().map(|(node, shard)| {
            json!({
                "id": shard.id, "owner": node, "epoch": shard.epoch, "rate": shard.load.rate, "counted": shard.is_counted,
                "actors": shard.actors.iter().map(|actors| actors.all).sum::<u64>(),
            })
        });
        shown.collect()
    }

    pub(super) fn types(&self) -> Value {
        let shown = self.types.iter().map(|(name, actors)| {
            // An actor is awake before its record is written.
            let awake = actors.awake.min(actors.all);
            of_type(
                name,
                json!({ "actors": actors.all, "awake": awake, "namespace": actors.namespace }),
            )
        });
        shown.collect()
    }

    pub(super) fn hottest(&self, keys: &Keys) -> Value {
        let living = self
            .hottest
            .iter()
            .filter(|(id, _)| !matches!(keys.get(id), Some(None)));
        living
            .map(|(id, rate)| json!({ "actor": actor(*id, keys), "rate": rate }))
            .collect()
    }

    pub(super) fn busiest(&self, keys: &Keys) -> Value {
        self.busiest
            .iter()
            .map(|busy| json!({ "actor": actor(busy.id, keys), "threads": busy.rate / 1e6 }))
            .collect()
    }

    pub(super) fn slowest(&self, keys: &Keys) -> Value {
        let shown = self.slowest.iter().map(|(name, call)| {
            let took = call.took.as_micros() as u64;
            of_type(
                name,
                json!({ "actor": actor(call.actor, keys), "what": call.what, "tookUs": took }),
            )
        });
        shown.collect()
    }

    pub(super) fn failures(&self, keys: &Keys, now: WallMs) -> Value {
        let shown = self.failures.iter().map(|failure| {
            let members = json!({
                "actor": actor(failure.actor, keys), "what": failure.what, "group": failure.group, "code": failure.code,
                "message": failure.message, "count": failure.count, "at": now.0.saturating_sub(failure.age.as_millis() as u64),
            });
            of_type(&failure.name, members)
        });
        shown.collect()
    }
}

fn kind_of(failure: &Failure) -> [&String; 4] {
    [&failure.name, &failure.what, &failure.group, &failure.code]
}

/// The counters of a node, or why they are missing.
pub(super) fn node(id: NodeId, report: &Result<NodeReport, Missing>) -> Value {
    let report = match report {
        Ok(report) => report,
        Err(Missing::Silent) => return json!({ "id": id, "missing": "silent" }),
        Err(Missing::EarlierRelease) => return json!({ "id": id, "missing": "earlier-release" }),
    };
    let types = report.calls.types.iter().map(|calls| {
        of_type(
            &calls.name,
            json!({ "calls": calls.calls, "errors": calls.errors, "latency": calls.latency }),
        )
    });
    json!({
        "id": id, "incarnation": report.incarnation, "countedMs": report.counted.as_millis() as u64,
        "types": Vec::from_iter(types),
    })
}

/// Adds the type with this stored name to an object.
fn of_type(name: &str, mut members: Value) -> Value {
    members["name"] = hosted::shown_name(name).into();
    members["typescript"] = hosted::is_hosted(name).into();
    members
}

/// An actor, with its key if that is known. Null for the default id.
fn actor(id: ActorId, keys: &Keys) -> Value {
    match keys.get(&id) {
        _ if id == ActorId::default() => Value::Null,
        Some(Some(info)) => of_type(
            &info.name,
            json!({ "id": id, "namespace": info.namespace, "key": info.key.escaped() }),
        ),
        Some(None) | None => json!({ "id": id }),
    }
}
