//! Clients of the gateways in both regions, and the laws for regions that are cut off from each other.
//!
//! A caller runs on the machine of its gateway, and uses a pipe instead of a socket. So only faults inside the cluster affect it.
//! The laws hold for runs whose only faults are between the regions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clinch::Node;
use clinch::simulate::Simulation;
use clinch_test_support::{HttpRequest, HttpResponse};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Crew;
use super::roles::Role;
use crate::doors::{judge, wire};
use crate::history::{Answer, Op};
use crate::sim::Broken;
use crate::sim::faults::{Fault, Plan};
use crate::sim::laws::copies::Copies;

/// How long the shards of the second region may take to get owners.
const FORM_MAX: Duration = Duration::from_secs(60);
/// The keys of new actors begin with this.
pub(in crate::sim) const NEW: &str = "new";
/// Timeout of a call, which no law allows.
const CALL_MAX: Duration = Duration::from_secs(30);
/// Maximum duration of a call in the region of its actor.
const NEAR_MAX: Duration = Duration::from_secs(2);
/// Maximum duration of a call that fails because the region of its actor is cut off. Usually it is below two seconds, but a call may
/// ask two regions.
const FAR_MAX: Duration = Duration::from_secs(5);
/// What a call may take longer for each time that the link comes back: after a sign of life, the call waits anew.
const AFTER_CUT_MAX: Duration = Duration::from_secs(2);

/// The callers of one run.
pub(in crate::sim) struct Callers {
    /// Whether the laws hold.
    is_strict: bool,
    far_max: Duration,
    /// Whether the second region has shards.
    pub(in crate::sim) has_two_homes: bool,
    /// The id of each actor, as answers have shown it. It begins with the region.
    homes: Arc<Mutex<BTreeMap<String, String>>>,
    /// Number of calls so far, by which all callers choose the same new actor.
    called: Arc<AtomicU64>,
    cuts_ended: Arc<AtomicU64>,
    made: u64,
    running: BTreeMap<usize, JoinHandle<()>>,
    /// The writers of a namespace with a copy.
    pub(in crate::sim) copies: Copies,
}

impl Callers {
    /// Prepares the regions for a run with this plan.
    pub(in crate::sim) fn begin(sim: &mut Simulation, plan: &Plan) -> anyhow::Result<Self> {
        settle_second_region(sim, plan)?;
        let has_two_homes = has_two_homes(sim.seed(), plan);
        let copies = Copies::begin(sim, has_two_homes)?;
        // A call over a slow link may begin long before the cut.
        let is_slow = plan.faults.contains(&Fault::RegionSlow);
        Ok(Self {
            is_strict: plan.spares_regions(),
            far_max: if is_slow { CALL_MAX } else { FAR_MAX },
            has_two_homes,
            homes: Arc::default(),
            called: Arc::default(),
            cuts_ended: Arc::default(),
            made: 0,
            running: BTreeMap::new(),
            copies,
        })
    }

    /// Starts a caller at each gateway that has none.
    pub(in crate::sim) fn tend(&mut self, sim: &mut Simulation, crew: &Crew, cuts_ended: u64) {
        self.cuts_ended.store(cuts_ended, Ordering::Relaxed);
        self.copies.tend(sim);
        for node in 0..sim.len() {
            if self.running.get(&node).is_some_and(|task| !task.is_finished()) {
                continue;
            }
            let Some(at) = sim.node(node) else { continue };
            self.made += 1;
            let moves = self.has_two_homes && (sim.seed() / 4).is_multiple_of(2);
            let seed = sim.seed().wrapping_mul(137).wrapping_add(self.made);
            let caller = Caller {
                crew: crew.clone(),
                at,
                node,
                region: if sim.is_far(node) { "0001" } else { "0000" },
                // During a move the calls of the actor wait.
                far_max: (self.is_strict && !moves).then_some(self.far_max),
                moves,
                cuts_ended: self.cuts_ended.clone(),
                homes: self.homes.clone(),
                called: self.has_two_homes.then(|| self.called.clone()),
                rng: StdRng::seed_from_u64(seed),
            };
            let machine = sim.machine(node);
            if let Some(task) = sim.world().spawn(machine, caller.stay()) {
                self.running.insert(node, task);
            }
        }
    }

    /// Number of callers that have not ended.
    pub(in crate::sim) fn left(&self) -> usize {
        self.running.values().filter(|task| !task.is_finished()).count()
    }
}

/// What a law demands of each call.
#[derive(Debug, Clone, Copy)]
enum Limit {
    /// The actor is in the region of the gateway.
    Near,
    /// It is in the other region. A call that fails takes at most this time.
    Far(Duration),
}

impl Limit {
    /// The law that a call has broken.
    fn broken_by(self, answer: &Answer, took: Duration) -> Option<&'static str> {
        let names_a_node = || {
            let error = answer.error.as_deref().unwrap_or_default();
            error.contains("region") || error.contains("node ")
        };
        match self {
            Self::Near if !answer.is_ok() || took > NEAR_MAX => {
                Some("A23 a region serves its own actors while it is cut off from others")
            }
            Self::Far(limit) if !answer.is_ok() && (took > limit || !names_a_node()) => {
                Some("A24 a call to a region that is cut off soon ends, and says what cannot be reached")
            }
            Self::Near | Self::Far(_) => None,
        }
    }
}

struct Caller {
    crew: Crew,
    at: Arc<Node>,
    node: usize,
    /// Its region, as ids of actors begin.
    region: &'static str,
    /// Maximum duration of a call to another region that fails, if the laws hold.
    far_max: Option<Duration>,
    homes: Arc<Mutex<BTreeMap<String, String>>>,
    /// Counts the calls of all callers, if new actors may be in either region.
    called: Option<Arc<AtomicU64>>,
    /// Whether it moves actors between the regions.
    moves: bool,
    cuts_ended: Arc<AtomicU64>,
    rng: StdRng,
}

impl Caller {
    async fn stay(mut self) {
        let keys = self.crew.keys.iter().filter(|key| Role::of(key) == Role::Counter);
        let keys: Vec<String> = keys.cloned().collect();
        let name = format!("caller-at-{}", self.node + 1);
        while !self.crew.stop.load(Ordering::Relaxed) {
            let known = &keys[self.rng.random_range(0..keys.len())];
            let new = self
                .called
                .as_ref()
                .map(|called| called.fetch_add(1, Ordering::Relaxed));
            let new = new
                .filter(|number| number % 4 == 0)
                .map(|number| format!("{NEW}{}", number / 40));
            let key = new.as_ref().unwrap_or(known);
            let op = if self.rng.random_bool(0.5) {
                Op::Read
            } else {
                Op::Increment(self.crew.calls.number())
            };
            let (begun, cuts) = (Instant::now(), self.cuts_ended.load(Ordering::Relaxed));
            let id = self.crew.calls.recorder.invoke(&name, key, op);
            let answer = match tokio::time::timeout(CALL_MAX, call(&self.at, key, op)).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(error)) => Answer::error(true, format!("no response: {error:#}")),
                Err(_) => Answer::error(true, format!("no response within {CALL_MAX:?}")),
            };
            let took = begun.elapsed();
            if let Some(law) = self
                .limit(key, &answer, self.cuts_ended.load(Ordering::Relaxed) - cuts)
                .and_then(|limit| limit.broken_by(&answer, took))
            {
                self.crew.broken.lock().push(Broken {
                    law: law.into(),
                    text: format!("{name}: {op:?} of {key} took {took:?}: {:?}", answer.error),
                });
            }
            self.crew.calls.recorder.complete(id, answer);
            if self.moves && self.rng.random_bool(0.05) {
                self.move_one(key).await;
            } else if self.moves && self.rng.random_bool(0.03) {
                self.move_hall().await;
            }
            let pause = self.rng.random_range(5..200);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }
}

/// Faults that need several replicas, or change their number. The second region may have one node.
const NEED_OTHERS: [Fault; 9] = [
    Fault::Death,
    Fault::LyingSync,
    Fault::FullDisk,
    Fault::BitRot,
    Fault::StateRot,
    Fault::StateBack,
    Fault::Join,
    Fault::Remove,
    Fault::Wipe,
];

/// Whether the second region has shards in this run. Otherwise its nodes are gateways.
fn has_two_homes(seed: u64, plan: &Plan) -> bool {
    let is_safe = !plan.faults.iter().any(|fault| NEED_OTHERS.contains(fault));
    plan.has_regions() && is_safe && (seed / 2).is_multiple_of(2)
}

impl Caller {
    /// Moves an actor to one of the regions. It may fail, and then the actor stays.
    async fn move_one(&mut self, key: &str) {
        let region = if self.rng.random_bool(0.5) { "eu" } else { "us" };
        let Some(id) = self.homes.lock().get(key).cloned() else {
            return;
        };
        let path = format!("/actors/{id}/move?region={region}");
        let moved = tokio::time::timeout(CALL_MAX, send(&self.at, &path, "")).await;
        self.crew.calls.recorder.mark(format!(
            "{key} to {region}: {}",
            matches!(moved, Ok(Ok(answer)) if answer.status == 200)
        ));
    }

    /// Moves an actor that has connections.
    async fn move_hall(&mut self) {
        let halls = self.crew.keys.iter().filter(|key| Role::of(key) == Role::Hall);
        let Some(key) = halls.choose(&mut self.rng).cloned() else {
            return;
        };
        let path = format!("/actors?name=hall&key={key}");
        let found = tokio::time::timeout(CALL_MAX, request(&self.at, "GET", &path, "")).await;
        if let Ok(Ok(found)) = found
            && let Ok(list) = serde_json::from_slice::<serde_json::Value>(&found.body)
            && let Some(id) = list["actors"][0]["actor_id"].as_str()
        {
            self.homes.lock().insert(key.clone(), id.to_owned());
            self.move_one(&key).await;
        }
    }

    /// What the laws demand of a call with this answer. A key may belong to another region until an answer has shown where it is.
    fn limit(&self, key: &str, answer: &Answer, cuts_ended: u64) -> Option<Limit> {
        let mut homes = self.homes.lock();
        if let Some(meta) = &answer.meta {
            homes.insert(key.to_owned(), meta.incarnation.clone());
        }
        let far = Limit::Far(self.far_max? + AFTER_CUT_MAX * cuts_ended as u32);
        let is_near = homes.get(key).is_some_and(|id| id.starts_with(self.region));
        Some(if is_near { Limit::Near } else { far })
    }
}

/// Gives the second region shards of its own in half of the runs that have one. Then actors live where they are created. In the others,
/// its nodes are gateways.
fn settle_second_region(sim: &mut Simulation, plan: &Plan) -> anyhow::Result<()> {
    if !has_two_homes(sim.seed(), plan) {
        return Ok(());
    }
    let node = sim.node(0).context("node 1 is off")?;
    let body = serde_json::json!({ "name": "us", "first": "eu" }).to_string();
    let machine = sim.machine(0);
    let answer = sim.wait(
        machine,
        async move { send(&node, "/cluster/regions", &body).await },
    )??;
    anyhow::ensure!(answer.status == 200, "the region is refused: {answer}");
    sim.settle(FORM_MAX)
}

/// Sends a request to the gateway of a node, and returns the response.
async fn send(node: &Node, path: &str, body: &str) -> anyhow::Result<HttpResponse> {
    request(node, "POST", path, body).await
}

/// As [`send`], with another method.
pub(in crate::sim) async fn request(
    node: &Node,
    method: &str,
    path: &str,
    body: &str,
) -> anyhow::Result<HttpResponse> {
    HttpRequest::new(method, path).json(body).send(node.dial()).await
}

/// Calls an actor through the gateway of a node.
async fn call(node: &Node, key: &str, op: Op) -> anyhow::Result<Answer> {
    let (actor, action, args) = wire(key, op);
    let body = serde_json::json!({ "args": args }).to_string();
    let path = format!(
        "/gateway/{actor}/action/{action}?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key={key}"
    );
    let answer = send(node, &path, &body).await?;
    Ok(judge(answer.status, &answer.headers, &answer.body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_in_the_region_must_succeed_and_calls_across_a_cut_must_fail_soon() {
        let second = Duration::from_secs(1);
        let far = Limit::Far(second * 3);
        let named = Answer::error(false, "region us cannot be reached");
        assert!(far.broken_by(&named, second).is_none());
        assert!(far.broken_by(&named, second * 4).is_some());
        assert!(far.broken_by(&Answer::error(false, "later"), second).is_some());
        assert!(Limit::Near.broken_by(&named, second).is_some());
    }
}
