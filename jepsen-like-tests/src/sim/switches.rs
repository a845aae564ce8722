//! An operator switches a namespace to its copy and back, and unpins it, while clients write and nodes and links fail.
//!
//! A60: a switch ends, and leaves one home. Each key keeps its actor, each acknowledged payment is made and arrives once, and no schedule
//! fires twice.
//! It runs after everything else, in a namespace and with random numbers of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch::Node;
use clinch::simulate::Simulation;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::Broken;
use super::clients::callers::request;
use super::run::RECOVERY_MAX;
use crate::actors::Told;

const LAW: &str = "A60 a switch loses nothing, and leaves one home (G1, G2, G5, G7)";
const PATH: &str = "/cluster/switches/switched";
const REGIONS: [&str; 2] = ["eu", "us"];
/// Time between two payments, and how many may be under way.
const STEP: Duration = Duration::from_millis(100);
const CALLS_MAX: usize = 12;
/// A new account opens after so many payments.
const PER_ACCOUNT: i64 = 12;

/// What the clients have seen.
#[derive(Default)]
struct Seen {
    /// The acknowledged payments, by their amounts.
    paid: BTreeSet<i64>,
    ids: BTreeMap<i64, String>,
    problems: Vec<String>,
}

struct Rehearsal<'a> {
    sim: &'a mut Simulation,
    rng: StdRng,
    seen: Arc<Mutex<Seen>>,
    amount: i64,
    calls: Vec<JoinHandle<()>>,
    /// When the present fault ends.
    heal_at: Option<Duration>,
    /// Without faults, no call may fail.
    has_faults: bool,
}

/// Needs two regions with shards.
pub(super) fn rehearse(sim: &mut Simulation, broken: &mut Vec<Broken>) {
    let mut rng = StdRng::seed_from_u64(sim.seed() ^ 0x7377_6974_6368);
    super::limits::let_copies_keep_up(sim.seed());
    let has_faults = rng.random_bool(0.75);
    let mut rehearsal = Rehearsal {
        sim,
        rng,
        seen: Arc::default(),
        amount: 0,
        calls: Vec::new(),
        heal_at: None,
        has_faults,
    };
    if let Err(error) = rehearsal.run() {
        broken.push(Broken {
            law: LAW.into(),
            text: format!("{error:#}"),
        });
    }
}

impl Rehearsal<'_> {
    fn run(&mut self) -> anyhow::Result<()> {
        let first = self.rng.random_range(0..2);
        let (home, copy) = (REGIONS[first], REGIONS[1 - first]);
        let mut namespace = json!({ "name": "switched" });
        if self.rng.random_bool(0.5) {
            namespace["region"] = json!(home);
        }
        self.insist("PUT", "/namespaces", &namespace)?;
        self.insist("PUT", "/namespaces/switched/copy", &json!({ "region": copy }))?;
        self.insist("POST", &by_key("ticker", "t", "begin"), &json!({ "args": [0] }))?;
        let mut places = [Some(copy), Some(home), None];
        places[1..].rotate_left(self.rng.random_range(0..2));
        for place in places {
            self.change(place)
                .with_context(|| format!("the switch to {place:?}"))?;
            (0..10).try_for_each(|_| self.step())?;
        }
        self.heal()?;
        self.sim.settle(RECOVERY_MAX)?;
        let until = self.sim.now() + RECOVERY_MAX;
        // Calls and sends may still be under way.
        while let Some(problem) = self.audit()? {
            ensure!(self.sim.now() < until, problem);
            self.sim.advance(Duration::from_secs(2));
        }
        Ok(())
    }

    /// Repeats the command until the namespace is pinned to this region, or to none. One fault strikes meanwhile.
    fn change(&mut self, to: Option<&str>) -> anyhow::Result<()> {
        let (body, until) = (
            json!({ "to": to, "unpin": to.is_none() }),
            self.sim.now() + RECOVERY_MAX * 2,
        );
        let stages = if to.is_some() {
            &["preparing", "closing", "closing", "clearing", "clearing"][..]
        } else {
            &["granting", "sealing"]
        };
        let mut strikes_in = self
            .has_faults
            .then(|| stages[self.rng.random_range(0..stages.len())]);
        loop {
            let status = self.ask(0, "PUT", PATH, &body);
            if let Ok(status) = &status {
                if status["underWay"] == false && status["region"] == json!(to) {
                    ensure!(status["copy"].is_string(), "it has no copy: {status}");
                    return Ok(());
                }
                if strikes_in.take_if(|stage| status["stage"] == **stage).is_some() {
                    // The new home serves from its copy for some seconds, if the limit `promote.step` is low.
                    let most = if status["stage"] == "clearing" { 25 } else { 5 };
                    (0..self.rng.random_range(0..most)).try_for_each(|_| self.step())?;
                    self.strike()?;
                }
            }
            ensure!(self.sim.now() < until, "it does not end: {status:?}");
            self.step()?;
        }
    }

    fn strike(&mut self) -> anyhow::Result<()> {
        self.heal()?;
        let node = self.rng.random_range(0..self.sim.len());
        let (far, near): (Vec<_>, Vec<_>) = (0..self.sim.len()).partition(|node| self.sim.is_far(*node));
        let mut time = Duration::from_millis(self.rng.random_range(100..3000));
        match self.rng.random_range(0..8) {
            0 => {
                // Sometimes so long that the switch is cancelled.
                time *= 6;
                self.sim.partition(&far, &near);
            }
            1 => self.sim.pause(node, time),
            2 => far
                .into_iter()
                .chain(near)
                .for_each(|node| self.sim.power_loss(node)),
            3 | 4 => self.sim.kill(node),
            _ => self.sim.power_loss(node),
        }
        self.heal_at = Some(self.sim.now() + time);
        Ok(())
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        self.heal_at = None;
        self.sim.heal();
        for node in 0..self.sim.len() {
            if !self.sim.is_on(node) {
                self.sim.restart(node)?;
            }
        }
        Ok(())
    }

    /// Begins a payment or a move through any node, and lets time pass.
    fn step(&mut self) -> anyhow::Result<()> {
        if self.heal_at.is_some_and(|at| at <= self.sim.now()) {
            self.heal()?;
        }
        self.calls.retain(|call| !call.is_finished());
        let through = self.rng.random_range(0..self.sim.len());
        if let Some(node) = self.sim.node(through).filter(|_| self.calls.len() < CALLS_MAX) {
            self.amount += 1;
            let [from, to] = [(); 2].map(|()| self.rng.random_range(0..=self.amount / PER_ACCOUNT));
            let id = self
                .seen
                .lock()
                .ids
                .get(&from)
                .cloned()
                .filter(|_| self.rng.random_bool(0.4));
            let machine = self.sim.machine(through);
            if let Some(id) = id.as_ref().filter(|_| self.rng.random_bool(0.2)) {
                let region = REGIONS[self.rng.random_range(0..2)];
                let (node, path) = (
                    node.clone(),
                    format!("/actors/{id}/move?namespace=switched&region={region}"),
                );
                // Refused while the namespace is pinned.
                self.sim.world().spawn(
                    machine,
                    async move { drop(request(&node, "POST", &path, "").await) },
                );
            }
            let payment = pay(
                node,
                self.seen.clone(),
                id,
                [from, to, self.amount],
                self.has_faults,
            );
            self.calls.extend(self.sim.world().spawn(machine, payment));
        }
        self.sim.advance(STEP);
        Ok(())
    }

    fn ask(
        &mut self,
        through: usize,
        method: &'static str,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Value> {
        let node = self.sim.node(through).context("the node is off")?;
        let (path, body) = (path.to_owned(), body.to_string());
        let answer = self.sim.wait(self.sim.machine(through), async move {
            request(&node, method, &path, &body).await
        })??;
        ensure!(answer.status == 200, "{answer}");
        Ok(serde_json::from_slice(&answer.body)?)
    }

    /// Repeats a request: a node may just have started.
    fn insist(&mut self, method: &'static str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let until = self.sim.now() + RECOVERY_MAX;
        loop {
            let through = self.rng.random_range(0..self.sim.len());
            match self.ask(through, method, path, body) {
                Err(_) if self.sim.now() < until => self.sim.advance(STEP * 5),
                answer => return answer.with_context(|| format!("{method} {path}")),
            }
        }
    }

    fn read(&mut self, path: &str) -> anyhow::Result<Told> {
        Ok(serde_json::from_value(
            self.insist("POST", path, &json!({ "args": [] }))?["output"].take(),
        )?)
    }

    /// Fails on a violation. Returns what is missing, but may still come.
    fn audit(&mut self) -> anyhow::Result<Option<String>> {
        if self.calls.iter().any(|call| !call.is_finished()) {
            return Ok(Some("a call does not end".to_owned()));
        }
        if let Some(problem) = self.seen.lock().problems.first() {
            bail!("{problem}");
        }
        let (mut paid, mut got) = (BTreeSet::new(), BTreeSet::new());
        for number in 0..=self.amount / PER_ACCOUNT {
            let (_, list) = self.read(&by_key("account", &format!("b{number}"), "account"))?;
            let (out, incoming) = list[1..].split_at(usize::try_from(list[0])?);
            for (all, own, what) in [(&mut paid, out, "made"), (&mut got, incoming, "received")] {
                for amount in own.iter().step_by(2) {
                    ensure!(all.insert(*amount), "payment {amount} was {what} twice");
                }
            }
        }
        let acknowledged = self.seen.lock().paid.clone();
        ensure!(!acknowledged.is_empty(), "no payment was acknowledged");
        ensure!(
            acknowledged.is_subset(&paid),
            "the acknowledged payments {:?} are lost",
            &acknowledged - &paid
        );
        let (now, ticks) = self.read(&by_key("ticker", "t", "ticks"))?;
        let firings: BTreeSet<_> = ticks.chunks(3).map(|tick| (tick[1], tick[0])).collect();
        ensure!(
            firings.len() * 3 == ticks.len(),
            "a schedule has fired twice: {ticks:?}"
        );
        if firings.last().is_none_or(|(due, _)| *due < now - 2000) {
            return Ok(Some("the schedules have stopped".to_owned()));
        }
        Ok((paid != got).then(|| format!("the payments {:?} are in only one account", &paid ^ &got)))
    }
}

fn by_key(actor: &str, key: &str, action: &str) -> String {
    format!(
        "/gateway/{actor}/action/{action}?rvt-namespace=switched&rvt-method=getOrCreate&rvt-runner=default&rvt-key={key}"
    )
}

/// Pays from an account, by its id if that is given.
async fn pay(
    node: Arc<Node>,
    seen: Arc<Mutex<Seen>>,
    id: Option<String>,
    [from, to, amount]: [i64; 3],
    may_fail: bool,
) {
    let path = id.map_or_else(
        || by_key("account", &format!("b{from}"), "pay"),
        |id| format!("/gateway/{id}/action/pay"),
    );
    let Ok(answer) = request(&node, "POST", &path, &json!({ "args": [amount, to] }).to_string()).await else {
        return;
    };
    let seen = &mut *seen.lock();
    let turn = answer
        .headers
        .get("x-clinch-turn")
        .and_then(|turn| turn.to_str().ok());
    match turn.and_then(crate::doors::turn).map(|meta| meta.incarnation) {
        Some(id) if answer.status == 200 => {
            seen.paid.insert(amount);
            if let Some(other) = seen.ids.insert(from, id.clone()).filter(|other| *other != id) {
                seen.problems
                    .push(format!("account {from} has the actors {other} and {id}"));
            }
        }
        // A gateway that has just started may not have heard of the new namespace.
        _ if answer
            .text()
            .contains(r#""group":"namespace","code":"not_found""#) => {}
        _ if may_fail && (answer.status.is_server_error() || answer.status == 408) => {}
        _ => seen.problems.push(format!("{path} is answered with {answer}")),
    }
}
