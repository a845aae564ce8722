//! Simulated clusters like those of users: with their own actors, virtual time and manual faults.

#[path = "simulate/full_region.rs"]
mod full_region;
#[path = "simulate/reads.rs"]
mod reads;
#[path = "simulate/slow_actions.rs"]
mod slow_actions;

use std::time::Duration;

use anyhow::Context as _;
use clinch::prelude::*;
use clinch::simulate::{Simulate, Simulation};
use clinch_test_support::HttpRequest;
use clinch_types::{Key, NodeId, ShardId, Target};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Tally {
    count: i64,
    rung: i64,
}

#[clinch::actor(name = "tally")]
impl Tally {
    #[action]
    fn add(&mut self, by: i64) -> i64 {
        self.count += by;
        self.count
    }

    #[action]
    fn count(&self) -> i64 {
        self.count
    }

    #[action]
    fn ring_in(&mut self, c: &Ctx<Self>, hours: u64) -> Result<()> {
        c.me().ring().after(Duration::from_secs(hours * 3600))?;
        Ok(())
    }

    #[action]
    fn ring_soon(&mut self, c: &Ctx<Self>) -> Result<()> {
        for ms in (0..300).step_by(10) {
            c.me().ring().after(Duration::from_millis(ms))?;
        }
        Ok(())
    }

    #[action]
    fn ring(&mut self) {
        self.rung += 1;
    }

    #[action]
    fn rung(&self) -> i64 {
        self.rung
    }
}

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn a_majority_serves_while_one_node_is_cut_off_and_nothing_is_lost_when_it_is_back() -> anyhow::Result<()> {
    let mut sim = Registry::new().actor::<Tally>().simulate(11).nodes(3).start()?;
    let add = |cluster: Cluster| async move { cluster.get::<Tally>("a").add(1).await };
    assert_eq!(sim.run(add)??, 1);
    for (expected, cut) in (2..).zip(0..3) {
        let others: Vec<usize> = (0..3).filter(|node| *node != cut).collect();
        sim.partition(&[cut], &others);
        assert_eq!(sim.run(add)??, expected);
        sim.heal();
        sim.advance(Duration::from_secs(2));
    }
    let count = |cluster: Cluster| async move { cluster.get::<Tally>("a").count().await };
    assert_eq!(sim.run(count)??, 4);
    Ok(())
}

#[test]
fn power_loss_of_all_nodes_loses_nothing_answered() -> anyhow::Result<()> {
    let mut sim = Registry::new().actor::<Tally>().simulate(12).nodes(3).start()?;
    let add = |cluster: Cluster| async move { cluster.get::<Tally>("a").add(5).await };
    assert_eq!(sim.run(add)??, 5);
    for node in 0..3 {
        sim.power_loss(node);
        assert!(!sim.is_on(node));
    }
    for node in 0..3 {
        sim.restart(node)?;
    }
    assert_eq!(sim.run(add)??, 10);
    Ok(())
}

#[test]
fn virtual_time_passes_a_month_and_fires_schedules_on_time() -> anyhow::Result<()> {
    let mut sim = Registry::new().actor::<Tally>().simulate(13).nodes(3).start()?;
    let ring = |cluster: Cluster| async move { cluster.get::<Tally>("a").ring_in(24 * 20).await };
    sim.run(ring)??;
    let rung = |cluster: Cluster| async move { cluster.get::<Tally>("a").rung().await };
    sim.advance(HOUR * 24 * 19);
    assert_eq!(sim.run(rung)??, 0);
    sim.advance(HOUR * 24 * 2);
    assert_eq!(sim.run(rung)??, 1);
    sim.advance(HOUR * 24 * 9);
    assert_eq!(sim.run(rung)??, 1);
    Ok(())
}

#[test]
fn endless_future_is_reported_with_the_seed() -> anyhow::Result<()> {
    let mut sim = Registry::new().actor::<Tally>().simulate(14).nodes(1).start()?;
    let never = |_: Cluster| std::future::pending::<()>();
    let error = sim.run(never).unwrap_err().to_string();
    assert!(
        error.contains("seed 14") && error.contains("did not end"),
        "{error}"
    );
    Ok(())
}

#[test]
fn g11_a_hand_over_that_fails_ends_with_another_owner_within_seconds() -> anyhow::Result<()> {
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(15)
        .nodes(3)
        .shards(1)
        .start()?;
    let add = |cluster: Cluster| async move { cluster.get::<Tally>("a").add(1).await };
    assert_eq!(sim.run(add)??, 1);
    // What is due waits for the next owner. The old one must not try again and again.
    let ring_soon = |cluster: Cluster| async move { cluster.get::<Tally>("a").ring_soon().await };
    sim.run(ring_soon)??;
    let node = |sim: &Simulation, index| sim.node(index).expect("it runs");
    let shard = ShardId(0);
    let owner = node(&sim, 0).owner_of(shard).expect("somebody owns it");
    let from = usize::try_from(owner.0 - 1)?;
    let to = (from + 1) % 3;
    // The next owner never learns that it is the owner.
    sim.cut(from, to);
    node(&sim, from).hand_over(shard, NodeId(to as u64 + 1));
    sim.advance(Duration::from_millis(100));
    let begun = sim.now();
    assert_eq!(sim.run(add)??, 2);
    let took = sim.now() - begun;
    println!("served again after {took:?}");
    assert!(took < Duration::from_secs(5), "{took:?}");
    Ok(())
}

#[test]
fn a_cluster_can_change_while_its_gateways_in_another_region_are_cut_off() -> anyhow::Result<()> {
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(17)
        .nodes(3)
        .gateways(2)
        .start()?;
    let wait = |sim: &mut Simulation, path: &str, wanted: serde_json::Value| {
        let until = sim.now() + Duration::from_secs(60);
        let found = |sim: &Simulation| sim.status(1)?.pointer(path).cloned();
        while found(sim).as_ref() != Some(&wanted) {
            anyhow::ensure!(sim.now() < until, "{path} is {:?}, not {wanted}", found(sim));
            sim.advance(Duration::from_millis(100));
        }
        Ok(())
    };
    wait(&mut sim, "/control/voters", serde_json::json!([1, 2, 3]))?;
    sim.partition(&[3, 4], &[0, 1, 2]);
    sim.power_loss(0);
    // The control group has recorded this.
    wait(&mut sim, "/nodes/0/state", serde_json::json!("down"))
}

/// Increments each of a few actors, so that most shards have an actor.
async fn add_to_all(cluster: Cluster) -> anyhow::Result<()> {
    for key in 0..12 {
        cluster.get::<Tally>(key.to_string()).add(1).await?;
    }
    Ok(())
}

async fn counts(cluster: Cluster) -> anyhow::Result<Vec<i64>> {
    let mut counts = Vec::new();
    for key in 0..12 {
        counts.push(cluster.get::<Tally>(key.to_string()).count().await?);
    }
    Ok(counts)
}

#[test]
fn g1_a_node_on_an_older_copy_of_its_files_loses_nothing_for_others() -> anyhow::Result<()> {
    let mut sim = Registry::new().actor::<Tally>().simulate(100).nodes(3).start()?;
    sim.run(add_to_all)??;
    let copy = sim.disk(2).fork(100);
    sim.advance(Duration::from_secs(2));
    // From now on node 1 does not have the writes that nodes 2 and 3 acknowledge.
    sim.kill(0);
    for _ in 0..10 {
        sim.run(add_to_all)??;
    }
    sim.kill(1);
    sim.put_back(2, &copy);
    sim.restart(0)?;
    sim.restart(2)?;
    sim.advance(Duration::from_secs(10));
    let problem = sim.settle(Duration::ZERO).unwrap_err().to_string();
    assert!(problem.contains("start node 2"), "{problem}");
    sim.restart(1)?;
    assert_eq!(sim.run(counts)??, [11; 12]);
    Ok(())
}

#[test]
fn g1_restored_disk_is_recognised_by_former_leaders() -> anyhow::Result<()> {
    let mut sim = Registry::new().actor::<Tally>().simulate(200).nodes(3).start()?;
    sim.run(add_to_all)??;
    let image = sim.disk(2).image();
    sim.kill(0);
    for _ in 0..10 {
        sim.run(add_to_all)??;
    }
    // Node 2 now leads the shards of node 3, and still relies on entries that node 3 has acknowledged.
    sim.kill(2);
    sim.restart(0)?;
    sim.advance(Duration::from_secs(5));
    sim.run(add_to_all)??;
    sim.put_back(2, &image);
    sim.restart(2)?;
    sim.advance(Duration::from_secs(10));
    sim.power_loss(1);
    assert_eq!(sim.run(counts)??, [12; 12]);
    Ok(())
}

#[test]
fn g1_the_last_node_with_a_write_stops_and_keeps_it() -> anyhow::Result<()> {
    let mut sim = Registry::new().actor::<Tally>().simulate(201).nodes(3).start()?;
    sim.run(add_to_all)??;
    let images = [1, 2].map(|node| (node, sim.disk(node).image()));
    for _ in 0..10 {
        sim.run(add_to_all)??;
    }
    (0..3).for_each(|node| sim.kill(node));
    for (node, image) in &images {
        sim.put_back(*node, image);
        sim.restart(*node)?;
    }
    assert_eq!(
        sim.run(counts)??,
        [1; 12],
        "nothing tells them what they have lost"
    );
    let _may_end_at_once = sim.restart(0);
    sim.advance(Duration::from_secs(5));
    let note = sim
        .disk(0)
        .read("diverged")
        .context("node 1 follows the others")?;
    assert!(String::from_utf8(note)?.contains("may have the only copy"));
    assert!(sim.node(0).is_none());
    Ok(())
}

#[test]
fn g1_node_stops_also_if_the_others_have_used_its_term_again() -> anyhow::Result<()> {
    for (seed, before, after) in [(202, 1, 3), (203, 3, 1), (204, 1, 3)] {
        let mut sim = Registry::new().actor::<Tally>().simulate(seed).nodes(3).start()?;
        sim.run(add_to_all)??;
        (0..3).for_each(|node| sim.kill(node));
        let image = sim.disk(0).image();
        for (other, rounds) in [(1, before), (2, after)] {
            sim.kill(1);
            sim.put_back(0, &image);
            sim.restart(0)?;
            sim.restart(other)?;
            for _ in 0..rounds {
                sim.run(add_to_all)??;
            }
        }
        let _may_end_at_once = sim.restart(1);
        sim.advance(Duration::from_secs(5));
        assert!(sim.disk(1).read("diverged").is_some(), "seed {seed}");
        assert_eq!(sim.run(counts)??, [1 + after; 12]);
    }
    Ok(())
}

/// Sends the request of an operator to the gateway of a node, and returns the response.
fn ask(sim: &mut Simulation, through: usize, path: &str) -> anyhow::Result<String> {
    let (machine, node) = (
        sim.machine(through),
        sim.node(through).context("the node is off")?,
    );
    let request = HttpRequest::post(path, "");
    sim.wait(machine, async move {
        anyhow::Ok(request.send(node.dial()).await?.to_string())
    })?
}

/// Waits until the cluster has recorded this state of a node.
fn until(sim: &mut Simulation, node: usize, state: &str) -> anyhow::Result<()> {
    let deadline = sim.now() + Duration::from_secs(30);
    loop {
        let status = sim.status(0).unwrap_or_default();
        let known = &status["nodes"][node]["state"];
        if known == state {
            return Ok(());
        }
        anyhow::ensure!(sim.now() < deadline, "node {} is {known}, not {state}", node + 1);
        sim.advance(Duration::from_millis(100));
    }
}

#[test]
fn g1_a_second_disk_is_not_given_up_before_the_first_node_has_its_data() -> anyhow::Result<()> {
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(300)
        .nodes(5)
        .shards(5)
        .start()?;
    sim.run(add_to_all)??;
    sim.wipe(4);
    until(&mut sim, 4, "down")?;
    let answer = ask(&mut sim, 0, "/cluster/nodes/5/replace-disk")?;
    assert!(answer.starts_with("200"), "{answer}");
    // Node 5 gets in, but waits for what node 4 knows about the shards of both.
    sim.partition(&[3], &[4]);
    sim.restart(4)?;
    until(&mut sim, 4, "joining")?;
    // It is silent for so long that it counts as down, and then answers again.
    sim.partition(&[0, 1, 2], &[4]);
    until(&mut sim, 4, "down")?;
    sim.heal();
    sim.partition(&[3], &[4]);
    until(&mut sim, 4, "joining")?;
    sim.kill(3);
    until(&mut sim, 3, "down")?;
    let answer = ask(&mut sim, 0, "/cluster/nodes/4/replace-disk")?;
    assert!(answer.contains("cannot be given up"), "{answer}");
    sim.restart(3)?;
    sim.heal();
    assert_eq!(sim.run(counts)??, [1; 12]);
    until(&mut sim, 4, "up")
}

/// Adds one, several times, and returns the longest time until an answer.
fn slowest(sim: &mut Simulation) -> anyhow::Result<Duration> {
    let mut slowest = Duration::ZERO;
    for _ in 0..20 {
        let before = sim.now();
        sim.run(|cluster| async move { cluster.get::<Tally>("a").add(1).await })??;
        slowest = slowest.max(sim.now() - before);
    }
    Ok(slowest)
}

/// The shard of the actor of [`slowest`].
fn shard(sim: &mut Simulation) -> anyhow::Result<ShardId> {
    let shard = sim.run(|cluster| async move {
        let target = Target::Key {
            namespace: "default".into(),
            name: "tally".into(),
            key: Key::new(["a"]).ok()?,
            create: None,
        };
        cluster.router().routes().shard_of(target.slot())
    })?;
    shard.context("the actor has no shard")
}

/// The owner of a shard, as an index, according to a node.
fn owner(sim: &Simulation, asked: usize, shard: ShardId) -> Option<usize> {
    let status = sim.status(asked)?;
    let shards = status["shards"].as_array()?;
    let shard = shards.iter().find(|seen| seen["id"] == shard.0)?;
    Some(shard["owner"].as_u64()? as usize - 1)
}

#[test]
fn a_new_owner_does_not_search_long_logs_for_their_ends() -> anyhow::Result<()> {
    let round_trip = Duration::from_millis(20);
    let registry = Registry::new().actor::<Tally>();
    let mut sim = registry.simulate(301).nodes(3).shards(3).start()?;
    for _ in 0..100 {
        slowest(&mut sim)?;
    }
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        let (one, other) = (sim.machine(one), sim.machine(other));
        sim.world().set_distance(one, other, round_trip / 2);
    }
    let shard = shard(&mut sim)?;
    let first = owner(&sim, 0, shard).context("the shard has no owner")?;
    let other = (first + 1) % 3;
    let (mut pause, deadline) = (Duration::ZERO, sim.now() + Duration::from_secs(60));
    while owner(&sim, other, shard).is_none_or(|owner| owner == first) {
        anyhow::ensure!(sim.now() < deadline, "the shard stays");
        // Repeated, because the shard may return to its preferred owner before the next check.
        let node = sim.node(first).context("the owner is off")?;
        node.hand_over(shard, NodeId(other as u64 + 1));
        drop(node);
        pause = pause.max(slowest(&mut sim)?);
    }
    // A search among 2,000 entries takes eight round trips more.
    assert!(pause < round_trip * 9, "{pause:?}");
    Ok(())
}

#[test]
fn elections_succeed_on_slow_disks_and_are_quick_again_afterwards() -> anyhow::Result<()> {
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(11)
        .nodes(3)
        .shards(1)
        .start()?;
    let set_syncs = |sim: &Simulation, ms| {
        let time = Duration::from_millis(ms);
        for node in 0..3 {
            sim.disk(node).set_faults(clinch_storage::SimFaults {
                sync_latency: (time, time),
                ..Default::default()
            });
        }
    };
    // Kills the owner. Returns how long the next call takes.
    let fail_over = |sim: &mut Simulation| {
        let owner = sim.node(0).and_then(|node| node.owner_of(ShardId(0)));
        let (owner, begun) = (usize::try_from(owner.context("no owner")?.0)? - 1, sim.now());
        sim.kill(owner);
        sim.run(|cluster| async move {
            cluster
                .get::<Tally>("a")
                .add(1)
                .timeout(Duration::from_secs(40))
                .await
        })??;
        let took = sim.now() - begun;
        sim.restart(owner)?;
        sim.settle(Duration::from_secs(60))?;
        anyhow::Ok(took)
    };
    set_syncs(&sim, 500);
    sim.run(|cluster| async move { cluster.get::<Tally>("a").add(1).await })??;
    assert!(fail_over(&mut sim)? < Duration::from_secs(20));
    set_syncs(&sim, 1);
    for _ in 0..3 {
        sim.advance(Duration::from_secs(60));
    }
    // A client without a connection to the owner would wait for the timeout of dialling it.
    sim.run(|cluster| async move { cluster.get::<Tally>("a").count().await })??;
    assert!(fail_over(&mut sim)? < Duration::from_secs(2));
    assert_eq!(
        sim.run(|cluster| async move { cluster.get::<Tally>("a").count().await })??,
        3
    );
    Ok(())
}

/// What a node knows of each node: the kind of its first problem, and whether it owns a shard.
fn problems(sim: &Simulation, node: usize) -> Vec<String> {
    let status = sim.status(node).unwrap();
    let shown = |node: &serde_json::Value| {
        format!(
            "{} {}",
            node["problems"][0]["kind"].as_str().unwrap_or("-"),
            node["owned"] != 0
        )
    };
    status["nodes"].as_array().unwrap().iter().map(shown).collect()
}

#[test]
fn g7_one_wrong_clock_fires_nothing_early_and_its_node_steps_aside() -> anyhow::Result<()> {
    const MONTH_MS: i64 = 30 * 86_400_000;
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(31)
        .nodes(3)
        .shards(3)
        .start()?;
    let plan_and_count = |cluster: Cluster| async move {
        let mut rung = 0;
        for tally in (0..12).map(|key| cluster.get::<Tally>(key.to_string())) {
            tally.ring_in(24).await?;
            rung += tally.rung().await?;
        }
        Ok::<_, Error>(rung)
    };
    for (jump, restarts) in [(MONTH_MS, false), (-MONTH_MS, false), (MONTH_MS, true)] {
        sim.run(plan_and_count)??;
        sim.jump_clock(1, jump);
        if restarts {
            (0..3).for_each(|node| sim.kill(node));
            (0..3).try_for_each(|node| sim.restart(node))?;
        }
        sim.run(plan_and_count)??;
        sim.advance(Duration::from_secs(6));
        assert_eq!(sim.run(plan_and_count)??, 0);
        assert_eq!(problems(&sim, 0), ["- true", "clock_skew false", "- true"]);
        sim.jump_clock(1, -jump);
        sim.advance(Duration::from_secs(6));
        assert_eq!(problems(&sim, 0), ["- true"; 3]);
    }
    (0..3).for_each(|node| sim.jump_clock(node, MONTH_MS));
    sim.advance(Duration::from_secs(3));
    assert_eq!(sim.run(plan_and_count)??, 9 * 12);
    Ok(())
}

#[test]
fn g11_nodes_with_a_broken_link_give_their_shards_to_the_third() -> anyhow::Result<()> {
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(32)
        .nodes(3)
        .shards(3)
        .start()?;
    let wait = |sim: &mut Simulation| (0..20).for_each(|_| sim.advance(Duration::from_secs(1)));
    sim.partition(&[0], &[1]);
    wait(&mut sim);
    assert_eq!(
        problems(&sim, 2),
        ["broken_link false", "broken_link false", "- true"]
    );
    sim.heal();
    wait(&mut sim);
    assert_eq!(problems(&sim, 2), ["- true"; 3]);
    sim.kill(1);
    wait(&mut sim);
    assert_eq!(
        problems(&sim, 2),
        ["- true", "- false", "- true"],
        "a node that is down is no broken link"
    );
    Ok(())
}

#[test]
fn restarted_node_is_not_ready_before_it_has_reached_another() -> anyhow::Result<()> {
    let mut sim = Registry::new()
        .actor::<Tally>()
        .simulate(33)
        .nodes(3)
        .shards(1)
        .start()?;
    sim.advance(Duration::from_secs(6));
    let follower = (0..3).find(|node| problems(&sim, 0)[*node] == "- false").unwrap();
    sim.kill(follower);
    sim.partition(&[follower], &[(follower + 1) % 3, (follower + 2) % 3]);
    sim.restart(follower)?;
    assert!(sim.settle(Duration::from_secs(8)).is_err());
    sim.heal();
    sim.settle(Duration::from_secs(30))
}

#[test]
fn a_fault_test_is_no_pass_if_an_operation_panics_or_none_succeeds() {
    let test = || clinch::simulate::FaultTest::<()>::new(clinch::cli::actors::registry());
    let panics = test()
        .operation(|_| async { panic!("out of stock") })
        .check(|_| async { Ok(()) });
    assert!(
        panics
            .unwrap_err()
            .to_string()
            .starts_with("seed 0: an operation has failed: out of stock")
    );
    let fails = test()
        .operation(|_| async { Err(clinch::Error::user("closed", "the shop is closed").into()) })
        .check(|_| async { Ok(()) });
    let error = fails.unwrap_err().to_string();
    assert!(
        error.contains("nothing was tested") && error.contains("the shop is closed"),
        "{error}"
    );
}
