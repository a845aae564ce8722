//! One run: the safety phase with faults, the liveness phase without faults, and the check of the history.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clinch::cli::actors;
use clinch::simulate::{Machine, Simulate as _, Simulation, entropy};
use clinch::{RaftConfig, Registry, StorageConfig, Tuning};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::backups::Backups;
use super::clients::callers::Callers;
use super::clients::crowd::Crowd;
use super::clients::failed_sends::FailedSends;
use super::clients::listeners::Listeners;
use super::clients::orders::Orders;
use super::clients::restores::Restores;
use super::clients::roles::Role;
use super::clients::stale_readers::Suspects;
use super::clients::stalls::{Stall, Stalls};
use super::clients::websockets::SocketClients;
use super::clients::{Crew, Manner};
use super::faults::{Fault, Plan};
use super::feeds::Feeds;
use super::laws::at_rest::{LOOK_EVERY, last_calls, no_call_is_forgotten, replicas_agree, replicas_catch_up};
use super::laws::changes::changes_end;
use super::laws::groups::Groups;
use super::laws::records;
use super::nemesis::Nemesis;
use super::places::{Places, node_of};
use super::shop::{self, Provider, RestoredShop};
use super::{Broken, Summary, limits, prefix};
use crate::actors::{
    Account, Book, Buyer, Diary, Hall, ON_PURPOSE, Order, Sender, Shop, Subject, Ticker, Witness, Worker,
};
use crate::checkers::{self, Law};
use crate::history::Recorder;
use crate::stats;
use crate::workload::Calls;

/// Timeout for a new cluster to become ready, in simulated time.
const FORM_MAX: Duration = Duration::from_secs(60);
/// Time after which other nodes get the replicas of a silent node, in runs in which nodes are removed.
const REPLACE_AFTER_S: u64 = 8;
/// Timeout for the cluster to answer every client after the end of all faults, in simulated time (G11, A13).
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// Simulated time after the end of all faults in which every schedule must fire: the longest one plus its maximum
/// delay. All leases of messages expire within this time, too.
const SCHEDULES_MAX: Duration = Duration::from_secs(9);
/// Maximum number of violations that are printed.
const TOLD_MAX: usize = 6;

/// Options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The seed of all random choices.
    pub seed: u64,
    /// Duration of the safety phase, in simulated time.
    pub time: Duration,
    /// Only these faults. `None` if the seed chooses them.
    pub faults: Option<BTreeSet<Fault>>,
    /// The only place in the code where the power is cut. `None` if the seed chooses places.
    pub place: Option<&'static str>,
    /// Folder for the history of a run that breaks a law.
    pub histories: Option<PathBuf>,
    /// Whether the history is saved for every run.
    pub keep: bool,
    /// The active planted bug. It has no effect without the feature `planted`.
    pub bug: Option<String>,
    /// File for all events of the simulation.
    pub trace: Option<PathBuf>,
}

/// Runs one seed. Call it only once in a process, because some libraries have static counters.
///
/// # Errors
/// When the simulation itself fails. Errors of the product are in the summary.
pub fn run(options: &Options) -> anyhow::Result<Summary> {
    // A new thread, because some thread-local values are random from their first use, which must come after the seed is
    // set.
    std::thread::scope(|scope| {
        let seeded = || {
            anyhow::ensure!(
                entropy::seed(options.seed),
                "the randomness of this system cannot be controlled, so runs are not repeatable"
            );
            run_here(options)
        };
        scope
            .spawn(seeded)
            .join()
            .unwrap_or_else(|_| anyhow::bail!("the simulation itself panicked"))
    })
}

fn run_here(options: &Options) -> anyhow::Result<Summary> {
    #[cfg(feature = "planted")]
    clinch_types::probe::plant(options.bug.as_deref());
    let panics = catch_panics();
    let mut rng = StdRng::seed_from_u64(options.seed ^ 0x7377_6172_6d5f_5f5f);
    let shards = rng.random_range(1..=4);
    let plan = Plan::draw(&mut rng, options.seed, options.faults.as_ref());
    let places = Places::watch(options.place);
    let (shop, provider) = (Shop::default(), Provider::default());
    let mut sim = cluster(
        &mut rng,
        options,
        shards,
        &plan,
        registry_of(&plan, &shop, &provider).actor::<Stall>(),
    )?;
    if options.trace.is_some() {
        sim.world().keep_events();
    }
    let watch = sim.world().watch();
    let crew = Crew {
        calls: Calls::on(options.seed, Recorder::on_clock(watch)),
        keys: Arc::new(keys(&mut rng)),
        stop: Arc::new(AtomicBool::new(false)),
        actors: Arc::default(),
        working: Arc::default(),
        suspects: Suspects::default(),
        shop,
        provider,
        // So a run with the shop takes about as much CPU time as one without it.
        slowness: if plan.has_shop() { 3 } else { 1 },
        broken: Arc::default(),
    };
    let (mut broken, has_cuts) = (Vec::new(), plan.faults.contains(&Fault::RegionCut));
    let recovery = match sim.settle(FORM_MAX) {
        Ok(()) => live(&mut sim, &crew, plan, rng, options, &places, shards, &mut broken),
        Err(error) => {
            broken.push(Broken {
                law: "A13 a cluster forms".into(),
                text: format!("{error:#}"),
            });
            Ok(Default::default())
        }
    };
    let (recovery_ms, fired) = recovery.context("the simulation")?;
    broken.extend(crew.broken.lock().drain(..));
    if has_cuts && options.bug.is_none() && (options.seed / 4).is_multiple_of(4) {
        broken.extend(super::partitions::broken(options.seed));
    }
    broken.extend(super::feeds::broken(options));
    broken.extend(panics.lock().drain(..).map(|text| Broken {
        law: "no panic".into(),
        text,
    }));
    judge(&mut sim, &crew, options, broken, recovery_ms, fired, &places)
}

/// The keys of the actors in a run: always some counters, and randomly others.
fn keys(rng: &mut StdRng) -> Vec<String> {
    let mut keys: Vec<String> = (0..rng.random_range(1..6)).map(|k| format!("k{k}")).collect();
    for (role, letter) in Role::OTHERS {
        // Only some roles at a time: with fewer actors, each is affected by more faults.
        if rng.random_bool(0.35) {
            let count = rng.random_range(role.least()..role.least() + 2);
            keys.extend((0..count).map(|k| format!("{letter}{k}")));
        }
    }
    if keys.iter().any(|key| Role::of(key) == Role::Buyer) {
        // Add its key, so that it is read at the end.
        keys.push("v0".into());
    }
    keys
}

/// The actor types of a run.
pub(super) fn registry(shop: &Shop, has_backups: bool) -> Registry {
    of_both_builds(shop, has_backups).actor::<Stall>()
}

fn of_both_builds(shop: &Shop, has_backups: bool) -> Registry {
    let registry = actors::registry()
        .actor::<Subject>()
        .actor::<Account>()
        .actor::<Worker>()
        .actor::<Ticker>()
        .actor::<Hall>()
        .actor::<Buyer>()
        .actor::<Order>()
        .actor::<Sender>()
        .data(shop.clone());
    // The nodes tell each other their types, so a further one would change what all other seeds do.
    if has_backups {
        registry.actor::<Diary>().actor::<Book>().actor::<Witness>()
    } else {
        registry
    }
}

/// The actor types that a plan needs, except for the one that has two builds.
fn registry_of(plan: &Plan, shop: &Shop, provider: &Provider) -> Registry {
    let registry = of_both_builds(shop, plan.has_any(&[Fault::Backup, Fault::Restore]));
    match plan.has_shop() {
        true => shop::register(registry, provider),
        false => registry,
    }
}

/// Starts a cluster.
fn cluster(
    rng: &mut StdRng,
    options: &Options,
    shards: u32,
    plan: &Plan,
    registry: Registry,
) -> anyhow::Result<Simulation> {
    let seed = options.seed;
    // Sometimes more nodes than replicas, so that some nodes have no replica of a shard.
    let nodes = match rng.random_range(0..10) {
        0 => 5,
        1 => 4,
        _ => 3,
    };
    let joins = plan.faults.contains(&Fault::Join);
    let founders = if grows(seed, plan) { 1 } else { nodes };
    let mut tuning = Tuning::default();
    // Half of the seeds trust leases. So does each run with a planted bug, because a confirmed read hides some of them.
    tuning.raft.leases = seed.count_ones().is_multiple_of(2) || options.bug.is_some();
    let nodes = if plan.has_any(&[Fault::Remove, Fault::Death]) {
        tuning.cluster.replace_after_s = REPLACE_AFTER_S;
        // Some can leave.
        5
    } else if joins && founders == 3 {
        4
    } else {
        nodes
    };
    if plan.faults.contains(&Fault::LastingDisk) {
        tuning.cluster.replace_after_s = REPLACE_AFTER_S;
    }
    let are_small = plan.faults.contains(&Fault::SmallLimits);
    // A snapshot would take the place of the entries that a deposed owner has to replace.
    let retain_min = if plan.faults.contains(&Fault::Deposed) {
        16
    } else {
        0
    };
    let mut sim = registry
        .simulate(seed)
        .nodes(founders)
        .spares(nodes - founders)
        .gateways(if plan.has_regions() { 1 + seed / 64 % 2 } else { 0 })
        .round_trip(round_trip(seed))
        .shards(shards)
        .raft(RaftConfig::default())
        .proposer(limits::lower(seed, are_small, plan.has_shop()))
        .tuning(tuning)
        .storage(StorageConfig {
            checkpoint_ms: rng.random_range(100..1500),
            ..StorageConfig::default()
        })
        .segment_bytes(if are_small {
            limits::SMALL_SEGMENT
        } else {
            64 << rng.random_range(10..14)
        })
        // A short log, so that replicas need snapshots after an outage.
        .retain_bytes(1 << rng.random_range(retain_min..18))
        .checkpoint_keys(if rng.random_bool(0.5) {
            rng.random_range(1..64)
        } else {
            2048
        })
        .boot()?;
    if grows(seed, plan) {
        sim.settle(FORM_MAX)?;
        for node in 1..usize::try_from(nodes)? {
            sim.restart(node)?;
        }
    } else if joins {
        gather(&mut sim, rng, founders)?;
    }
    Ok(sim)
}

/// The round trip between two regions.
fn round_trip(seed: u64) -> Duration {
    // Not drawn, so that runs with one region stay as they are.
    Duration::from_millis(10 + seed.wrapping_mul(37) % 191)
}

/// Whether the cluster begins with one node, and the others join it. They get replicas while faults happen.
pub(super) fn grows(seed: u64, plan: &Plan) -> bool {
    // Not drawn, so that all other runs stay as they are.
    plan.faults.contains(&Fault::Join) && seed.is_multiple_of(2)
}

/// Starts the nodes one after the other. Some lose power before the cluster is formed.
fn gather(sim: &mut Simulation, rng: &mut StdRng, nodes: u64) -> anyhow::Result<()> {
    for _ in 0..rng.random_range(1..5) {
        let node = usize::try_from(rng.random_range(0..nodes))?;
        let mut live = |sim: &mut Simulation, most: u64| {
            let until = sim.now() + Duration::from_millis(rng.random_range(1..most));
            while sim.now() < until {
                sim.step();
            }
        };
        live(sim, 400);
        sim.power_loss(node);
        live(sim, 2000);
        sim.restart(node)?;
    }
    Ok(())
}

/// Chooses the clients of a run.
fn manners(sim: &Simulation, crew: &Crew, plan: &Plan, rng: &mut StdRng) -> Vec<Manner> {
    // Nodes of the second region have no replicas, so they would refuse every call of such a client.
    let pinned = (0..sim.len()).filter(|node| !sim.is_far(*node));
    let mut manners: Vec<Manner> = pinned.map(Manner::Pinned).collect();
    manners.extend((0..rng.random_range(1..4)).map(|_| Manner::Roaming));
    manners.extend((0..rng.random_range(1..3)).map(|_| Manner::Repeating));
    if crew.keys.iter().any(|key| Role::of(key) == Role::Hall) {
        manners.extend((0..rng.random_range(1..3)).map(|_| Manner::Staying));
    }
    if plan.faults.contains(&Fault::Duplicate) {
        manners.extend([true, false].map(|acknowledges| Manner::Late { acknowledges }));
    }
    manners
}

/// Returns the machines of all clients.
fn start_clients(
    sim: &mut Simulation,
    crew: &Crew,
    manners: Vec<Manner>,
    shop: Option<&RestoredShop>,
) -> anyhow::Result<Vec<Machine>> {
    let clients = (0..)
        .zip(manners)
        .map(|(number, manner)| crew.join(sim, number, manner));
    clients.chain(shop.map(|shop| Ok(shop.machine))).collect()
}

/// Runs both phases, in a cluster that has formed. Returns the recovery time in ms, and the counts of the faults.
#[expect(
    clippy::too_many_arguments,
    reason = "these are the parts of one run, with a single caller"
)]
fn live(
    sim: &mut Simulation,
    crew: &Crew,
    plan: Plan,
    mut rng: StdRng,
    options: &Options,
    places: &Places,
    shards: u32,
    broken: &mut Vec<Broken>,
) -> anyhow::Result<(u64, super::fired::Fired)> {
    let mut callers = Callers::begin(sim, &plan)?;
    let grows = grows(options.seed, &plan);
    let moves = plan.has_any(&[Fault::Join, Fault::Wipe, Fault::Death]);
    let machines: Vec<_> = (0..sim.len()).map(|node| sim.machine(node)).collect();
    let manners = manners(sim, crew, &plan, &mut rng);

    let mut visitors = SocketClients::draw(&mut rng, crew);
    let (has_regions, has_idle_owners) = (plan.has_regions(), plan.has_idle_owners());
    let mut sends = FailedSends::new(&plan, grows);
    let begin = || RestoredShop::begin(sim, crew, callers.has_two_homes);
    let shop = plan.has_shop().then(begin).transpose()?;
    let types = registry_of(&plan, &Shop::default(), &Provider::default()).actor::<Stall>();
    let mut stalls = Stalls::new(registry_of(&plan, &crew.shop, &crew.provider));
    let begin = || Backups::begin(sim, crew, callers.has_two_homes);
    let backups = plan.faults.contains(&Fault::Backup).then(begin).transpose()?;
    let mut restores = plan.faults.contains(&Fault::Restore).then(Restores::default);
    let mut nemesis = Nemesis::new(sim, plan, rng, crew, places.clone(), shards);
    nemesis.set_clients(start_clients(sim, crew, manners, shop.as_ref())?);
    let step = |sim: &mut Simulation| {
        backups.iter().for_each(|backups| backups.tend(sim));
        shop.iter().for_each(|shop| shop.tend(sim));
        sim.step_watched(|machine| places.running(node_of(&machines, machine)));
        places.running(None);
    };
    let (until, mut look_at, mut listeners) = (sim.now() + options.time, sim.now(), Listeners::default());
    let (mut groups, mut crowd) = (Groups::default(), Crowd::default());
    let mut orders = Orders::new(crew.shop.clone());
    let mut feeds = Feeds::new(options, callers.copies.namespace());
    while sim.now() < until {
        nemesis.tick(sim);
        step(sim);
        listeners.hear(crew);
        if sim.now() >= look_at {
            look_at += LOOK_EVERY;
            replicas_agree(sim, broken);
            nemesis.look_at_states(sim);
            if moves {
                groups.look(sim, &nemesis, broken)?;
            }
            listeners.subscribe(sim, crew);
            visitors.tend(sim, crew);
            if !has_idle_owners {
                let copied = callers.copies.namespace();
                crowd.tend(sim, copied);
                feeds.tend(sim);
                orders.tend(sim);
                stalls.tend(sim);
                sends.tend(sim, crew);
                restores.iter_mut().for_each(|all| all.tend(sim, copied));
            }
            if has_regions {
                callers.tend(sim, crew, nemesis.cuts_ended);
            }
        }
    }
    heal(sim, &mut nemesis, crew, step, broken);
    let waiting = || *crew.working.lock() + visitors.left() + callers.left();
    let recovered = recover(sim, &mut nemesis, crew, step, waiting).map_err(|law| broken.push(law));
    let recovery_ms = u64::try_from(recovered.unwrap_or(RECOVERY_MAX).as_millis())?;
    if recovered.is_err() {
        return Ok((recovery_ms, nemesis.fired(sim)));
    }
    // The laws at rest have time limits for bursts of writes.
    limits::lower(options.seed, false, shop.is_some());
    shop.iter()
        .try_for_each(|shop| shop.close(sim, &mut nemesis, broken))?;
    changes_end(sim, grows, &mut nemesis, broken);
    feeds.compare(sim, broken)?;
    last_calls(sim, crew, broken)?;
    orders.end(sim, &mut nemesis, broken)?;
    nemesis.fired.add("naive-sale", stalls.end(sim, broken)?);
    nemesis.fired.add("send-failed", sends.end(sim, broken));
    let restored = restores.map_or(Ok(0), |all| all.end(sim, broken))?;
    shop.map_or(Ok(()), |shop| shop.audit(sim, &mut nemesis.fired, broken))?;
    no_call_is_forgotten(sim, broken)?;
    callers.copies.catch_up(sim, broken)?;
    at_rest(sim, &mut nemesis, &crowd, broken)?;
    if moves {
        groups.come_to_rest(sim, &mut nemesis, broken)?;
    }
    replicas_agree(sim, broken);
    broken.append(&mut nemesis.broken);
    callers.copies.promote(sim, broken)?;
    feeds.compare(sim, broken)?;
    nemesis.fired.add(Fault::Restore.name(), restored);
    let mut fired = nemesis.fired(sim);
    if let Some(backups) = backups.filter(|_| broken.is_empty()) {
        let cuts = backups.end(sim, &callers.copies, types, broken)?;
        fired.add(Fault::Backup.name(), cuts);
    }
    callers.copies.switch(sim, broken);
    Ok((recovery_ms, fired))
}

/// Ends the faults, and tells the clients to stop.
fn heal(
    sim: &mut Simulation,
    nemesis: &mut Nemesis,
    crew: &Crew,
    step: impl Fn(&mut Simulation),
    broken: &mut Vec<Broken>,
) {
    crew.calls.recorder.mark("everything is healed");
    crew.stop.store(true, Ordering::Relaxed);
    nemesis.heal(sim);
    nemesis.keep_one_disk_faulty(sim, step, broken);
}

/// The liveness phase. Returns the time until every node is ready and no client waits for a response.
fn recover(
    sim: &mut Simulation,
    nemesis: &mut Nemesis,
    crew: &Crew,
    step: impl Fn(&mut Simulation),
    waiting: impl Fn() -> usize,
) -> Result<Duration, Broken> {
    let healed = sim.now();
    loop {
        nemesis.tend(sim);
        step(sim);
        // A node that was removed must end.
        let ready = (0..sim.len()).all(|node| sim.node(node).is_some() != nemesis.is_removed(node))
            && sim.settle(Duration::ZERO).is_ok();
        if ready && waiting() == 0 && nemesis.damaged().is_empty() {
            break;
        }
        if sim.now() > healed + RECOVERY_MAX {
            return Err(not_served(sim, waiting(), &nemesis.damaged()));
        }
    }
    let took = sim.now() - healed;
    if crew.keys.iter().any(|key| Role::of(key).takes_time()) {
        while sim.now() < healed + SCHEDULES_MAX {
            step(sim);
        }
    }
    Ok(took)
}

/// A13, for a cluster that has not recovered in time.
fn not_served(sim: &mut Simulation, waiting: usize, damaged: &[usize]) -> Broken {
    let state = sim.settle(Duration::ZERO).err().map(|e| format!("{e:#}"));
    Broken {
        law: "A13 healed means served (G10, G11)".into(),
        text: format!(
            "{RECOVERY_MAX:?} after the end of all faults, {waiting} clients wait for a response; nodes under repair: {damaged:?}; {}",
            state.unwrap_or_else(|| "every node is ready".into())
        ),
    }
}

/// The laws that need a cluster without faults and without calls. Each would wait long after a failure of another one.
fn at_rest(
    sim: &mut Simulation,
    nemesis: &mut Nemesis,
    crowd: &Crowd,
    broken: &mut Vec<Broken>,
) -> anyhow::Result<()> {
    replicas_catch_up(sim, nemesis, broken);
    if broken.is_empty() {
        crowd.is_deleted_soon(sim, nemesis, broken)?;
        nemesis.changes_again(sim, broken);
    }
    if broken.is_empty() {
        crowd.is_found(sim, broken)?;
        records::belong_together(sim, nemesis, broken);
    }
    Ok(())
}

fn judge(
    sim: &mut Simulation,
    crew: &Crew,
    options: &Options,
    mut broken: Vec<Broken>,
    recovery_ms: u64,
    fired: super::fired::Fired,
    places: &Places,
) -> anyhow::Result<Summary> {
    let recorder = &crew.calls.recorder;
    let operations = recorder.operations();
    sim.world().note("history", &serde_json::to_vec(&operations)?);
    let verdict = checkers::check(&operations);
    let mut laws: Vec<Law> = Vec::new();
    for violation in &verdict.violations {
        if !laws.contains(&violation.law) {
            laws.push(violation.law);
        }
        if broken.len() < TOLD_MAX {
            broken.push(Broken {
                law: violation.law.name().into(),
                text: violation.to_string(),
            });
        }
    }
    let prefix = laws.first().map(|law| prefix::shortest(&operations, *law));
    let history = match &options.histories {
        Some(dir) if options.keep || !broken.is_empty() => {
            std::fs::create_dir_all(dir)?;
            let path = dir.join(format!("seed-{}.jsonl", options.seed));
            recorder.save(&path)?;
            Some(path.display().to_string())
        }
        _ => None,
    };
    let trace = sim.trace();
    if let Some(path) = &options.trace {
        std::fs::write(path, trace.lines().join("\n"))?;
    }
    Ok(Summary {
        seed: options.seed,
        trace: format!("{:016x}", trace.hash()),
        events: trace.events(),
        repeatable: sim.repeatable(),
        simulated_s: sim.now().as_secs_f64(),
        cpu_s: stats::ran()?.as_secs_f64(),
        acknowledged: verdict.acknowledged,
        cross_checked: verdict.cross_checked,
        undecided: verdict.undecided,
        failed: verdict.failed,
        unknown: verdict.unknown,
        recovery_ms,
        fired: fired.into_map(),
        places: places.counts(),
        broken,
        prefix: prefix.unwrap_or_default(),
        history,
    })
}

/// Collects panics of the product, because tokio only reports them to the task's handle.
fn catch_panics() -> Arc<Mutex<Vec<String>>> {
    let panics: Arc<Mutex<Vec<String>>> = Arc::default();
    let heard = panics.clone();
    std::panic::set_hook(Box::new(move |info| {
        let text = info.to_string();
        if !text.contains(ON_PURPOSE) {
            heard.lock().push(text);
        }
    }));
    panics
}
