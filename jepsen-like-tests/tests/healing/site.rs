//! A simulated cluster whose machines change their addresses, and the counters that it serves.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clinch::cli::actors::Counter;
use clinch::simulate::{Simulate as _, Simulation};
use clinch::{Node, Registry, Tuning};
use clinch_test_support::HttpRequest;
use futures_util::future::join_all;
use serde_json::Value;

use crate::clocks::Reminder;

const PORT: u16 = 7420;
const SHARDS: u32 = 3;
/// The name with the addresses of all nodes, as of a headless service.
const SERVICE: &str = "nodes";
/// Longer than a failover.
const CALL_MAX: Duration = Duration::from_secs(3);
/// Timeout for all that must happen by itself. It includes the age of a stale lookup.
const PATIENCE: Duration = Duration::from_secs(60);

/// How the nodes know each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addressing {
    /// By their IP addresses.
    Ips,
    /// By names. Each listens on all its addresses, so it does not notice a move.
    Names,
    /// By names, but each listens on its IP address.
    NamesAndIps,
}

pub(crate) struct Site {
    pub(crate) sim: Simulation,
    pub(crate) addressing: Addressing,
    /// The machines of the members, without those that have died for good.
    pub(crate) members: Vec<usize>,
    /// A counter of each shard, with its last acknowledged value.
    counters: BTreeMap<u64, (String, i64)>,
    last_ip: Ipv4Addr,
}

/// What one node does and says at one time.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) machine: usize,
    /// The shards that have taken a write through it.
    pub(crate) served: BTreeSet<u64>,
    /// The answers to the paths that were asked for.
    pub(crate) answers: BTreeMap<&'static str, Result<Value, String>>,
}

impl View {
    pub(crate) fn serves_all(&self) -> bool {
        self.served.len() == SHARDS as usize
    }

    pub(crate) fn get(&self, path: &str) -> anyhow::Result<&Value> {
        let answer = self.answers[path].as_ref();
        answer.map_err(|error| anyhow::anyhow!("{path}: {error}"))
    }
}

async fn get(node: &Node, path: &str) -> Result<Value, String> {
    let answer = HttpRequest::get(path).send(node.dial()).await.expect("an answer");
    match answer.status.is_success() {
        true => Ok(serde_json::from_slice(&answer.body).expect("JSON")),
        false => Err(answer.to_string()),
    }
}

impl Site {
    /// Starts so many nodes. One more machine stays off.
    pub(crate) fn start(seed: u64, nodes: usize, addressing: Addressing) -> anyhow::Result<Self> {
        let mut tuning = Tuning::default();
        tuning.cluster.replace_after_s = 8;
        let registry = Registry::new().actor::<Counter>().actor::<Reminder>();
        let sim = registry.simulate(seed).nodes(nodes as u64).spares(1);
        let mut site = Self {
            sim: sim.shards(SHARDS).tuning(tuning).boot()?,
            addressing,
            members: (0..nodes).collect(),
            counters: BTreeMap::new(),
            last_ip: Ipv4Addr::new(10, 1, 0, 0),
        };
        for machine in 0..nodes {
            site.sim.kill(machine);
            site.run(machine, (machine > 0).then_some(0))?;
        }
        site.sim.settle(PATIENCE)?;
        let cluster = site.sim.node(0).context("node 1 is off")?.cluster().clone();
        site.counters = site.sim.wait(site.sim.machine(0), async move {
            let (mut counters, mut keys) = (BTreeMap::new(), (0..).map(|key: u32| key.to_string()));
            while counters.len() < SHARDS as usize
                && let Some(key) = keys.next()
            {
                let (value, meta) = cluster.get::<Counter>(&key).increment(Some(1)).meta().await?;
                counters.insert(meta.shard.0.into(), (key, value));
            }
            anyhow::Ok(counters)
        })??;
        Ok(site)
    }

    pub(crate) fn say(&self, text: impl std::fmt::Display) {
        println!("{:6.1} s  {text}", self.sim.now().as_secs_f64());
    }

    /// The id of the node on a machine.
    pub(crate) fn id(&mut self, machine: usize) -> u64 {
        self.sim.config_mut(machine).node.0
    }

    pub(crate) fn ip(&mut self, machine: usize) -> IpAddr {
        let machine = self.sim.machine(machine);
        self.sim.world().ip(machine)
    }

    pub(crate) fn unused_ip(&mut self) -> IpAddr {
        self.last_ip = Ipv4Addr::from_bits(self.last_ip.to_bits() + 1);
        self.last_ip.into()
    }

    /// Gives a machine that is off another address.
    pub(crate) fn set_ip(&mut self, machine: usize, ip: IpAddr) {
        let machine = self.sim.machine(machine);
        self.sim.world().set_ip(machine, ip);
    }

    /// Starts a node at the present address of its machine. It joins through the machine `seed`, or creates the cluster.
    pub(crate) fn run(&mut self, machine: usize, seed: Option<usize>) -> anyhow::Result<()> {
        let (name, own) = (format!("machine-{machine}"), self.sim.machine(machine));
        let all = Vec::from_iter(self.members.iter().map(|member| self.sim.machine(*member)));
        self.sim.world().set_name(&name, &[own]);
        self.sim.world().set_name(SERVICE, &all);
        let join = Vec::from_iter(seed.map(|seed| match self.addressing {
            Addressing::Ips => format!("{}:{PORT}", self.ip(seed)),
            Addressing::Names => format!("{SERVICE}:{PORT}"),
            Addressing::NamesAndIps => format!("machine-{seed}:{PORT}"),
        }));
        let listen = match self.addressing {
            Addressing::Names => Ipv4Addr::UNSPECIFIED.into(),
            _ => self.ip(machine),
        };
        let config = self.sim.config_mut(machine);
        config.listen = SocketAddr::new(listen, PORT);
        config.advertise = (self.addressing != Addressing::Ips).then(|| format!("{name}:{PORT}"));
        (config.cluster.bootstrap, config.cluster.join) = (seed.is_none(), join);
        self.sim.restart(machine)
    }

    /// Writes to each shard through each of these machines, all at once, and asks for these paths. Nodes that do not run are left out.
    ///
    /// # Panics
    /// When a counter has lost an acknowledged write, or gives one value to two callers.
    pub(crate) fn views(&mut self, machines: &[usize], paths: &[&'static str]) -> Vec<View> {
        let mut tasks = Vec::new();
        for &machine in machines {
            let Some(node) = self.sim.node(machine) else {
                continue;
            };
            let (counters, paths, on) = (self.counters.clone(), paths.to_vec(), self.sim.machine(machine));
            tasks.extend(self.sim.world().spawn(on, async move {
                let node = &*node;
                let writes = counters.into_iter().map(|(shard, (key, _))| async move {
                    let counter = node.cluster().get::<Counter>(&key);
                    Some((shard, counter.increment(Some(1)).timeout(CALL_MAX).await.ok()?))
                });
                let answers = paths
                    .into_iter()
                    .map(|path| async move { (path, get(node, path).await) });
                let (values, answers) = tokio::join!(join_all(writes), join_all(answers));
                (
                    machine,
                    BTreeMap::from_iter(values.into_iter().flatten()),
                    answers,
                )
            }));
        }
        while tasks.iter().any(|task| !task.is_finished()) {
            self.sim.step();
        }
        let (before, mut given, mut views) = (self.counters.clone(), BTreeSet::new(), Vec::new());
        for (machine, values, answers) in tasks
            .into_iter()
            .filter_map(futures_util::FutureExt::now_or_never)
            .flatten()
        {
            for (&shard, &value) in &values {
                assert!(
                    value > before[&shard].1 && given.insert((shard, value)),
                    "G1, G2: the counter of shard {shard} has reached {value} twice"
                );
                self.counters
                    .entry(shard)
                    .and_modify(|(_, last)| *last = value.max(*last));
            }
            let (served, answers) = (values.into_keys().collect(), answers.into_iter().collect());
            views.push(View {
                machine,
                served,
                answers,
            });
        }
        views
    }

    /// Looks until a law holds.
    pub(crate) fn until(
        &mut self,
        law: &str,
        look: impl Fn(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let deadline = self.sim.now() + PATIENCE;
        while let Err(problem) = look(self) {
            if self.sim.now() > deadline {
                bail!("broken: {law}. After {PATIENCE:?}: {problem:#}");
            }
            self.sim.advance(Duration::from_secs(1));
        }
        self.say(law);
        Ok(())
    }
}
