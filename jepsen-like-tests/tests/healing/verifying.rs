//! A node that verifies its state store after an orderly stop votes meanwhile, and keeps no shard.

use std::time::Duration;

use clinch::cli::actors::Counter;
use clinch::simulate::{Simulate as _, Simulation};
use clinch::{Cluster, Registry};
use clinch_storage::SimFaults;
use clinch_types::probe;

fn start(seed: u64) -> anyhow::Result<Simulation> {
    probe::lower_limits(Some(Box::new(|name| match name {
        "storage.large_bytes" => 1,
        "storage.waiting_bytes" => 16 << 10,
        _ => usize::MAX,
    })));
    let builder = Registry::new().actor::<Counter>().simulate(seed);
    let mut sim = builder.nodes(3).shards(3).start()?;
    add_to_all(&mut sim)?;
    // Until a checkpoint has stored the digests.
    sim.advance(Duration::from_secs(12));
    Ok(sim)
}

/// Increments actors of all shards, and returns their sum.
fn add_to_all(sim: &mut Simulation) -> anyhow::Result<i64> {
    let add = |cluster: Cluster| async move {
        let mut sum = 0;
        for key in 0..12 {
            sum += cluster.get::<Counter>(key.to_string()).increment(Some(1)).await?;
        }
        anyhow::Ok(sum)
    };
    sim.run(add)?
}

/// Restarts a node whose verification takes this time.
fn restart_slowly(sim: &mut Simulation, node: usize, time: Duration) -> anyhow::Result<()> {
    sim.kill_after_note(node);
    sim.disk(node).set_faults(SimFaults {
        sync_latency: (time, time),
        ..SimFaults::default()
    });
    sim.restart(node)?;
    // Only the first read of the store is slow.
    sim.advance(Duration::from_millis(10));
    sim.disk(node).set_faults(SimFaults::default());
    Ok(())
}

#[test]
fn g10_a_node_that_verifies_makes_a_majority_and_passes_its_shards_on() -> anyhow::Result<()> {
    let mut sim = start(1)?;
    restart_slowly(&mut sim, 0, Duration::from_secs(20))?;
    sim.advance(Duration::from_secs(4));
    let status = sim.status(1).unwrap();
    assert_eq!(status["nodes"][0]["problems"][0]["kind"], "verifying");
    assert_eq!(status["nodes"][0]["owned"], 0);

    // Only the unverified node has the last entries, so it wins each election.
    sim.partition(&[1], &[0, 2]);
    assert_eq!(add_to_all(&mut sim)?, 24);
    sim.kill(2);
    sim.heal();
    assert_eq!(add_to_all(&mut sim)?, 36);
    assert!(sim.node(0).is_none(), "its start has ended too early");

    sim.restart(2)?;
    sim.settle(Duration::from_secs(60))?;
    sim.advance(Duration::from_secs(5));
    assert_eq!(sim.status(1).unwrap()["nodes"][0]["owned"], 1);
    assert_eq!(add_to_all(&mut sim)?, 48);
    Ok(())
}

#[test]
fn g10_a_node_that_verifies_goes_on_confirming_when_it_can_apply_no_more() -> anyhow::Result<()> {
    let mut sim = start(3)?;
    restart_slowly(&mut sim, 0, Duration::from_secs(45))?;
    sim.advance(Duration::from_secs(4));
    sim.kill(2);
    // Each of these adds a key, and has a commit of its own.
    for round in 0..30 {
        let add = move |cluster: Cluster| async move {
            for key in 0..150 {
                let counter = cluster.get::<Counter>(format!("{round}-{key}"));
                counter.increment(Some(1)).await?;
            }
            anyhow::Ok(())
        };
        sim.run(add)??;
    }
    assert!(sim.node(0).is_none(), "its start has ended too early");

    // It gets a shard only when it has applied these writes.
    while sim.status(1).unwrap()["nodes"][0]["owned"] == 0 {
        sim.advance(Duration::from_millis(100));
        let began = sim.now();
        add_to_all(&mut sim)?;
        assert!(sim.now() - began < Duration::from_millis(500), "at {began:?}");
        assert!(began < Duration::from_secs(200), "it gets no shard");
    }
    Ok(())
}

#[test]
fn g10_a_node_that_verifies_takes_only_the_writes_that_it_may_keep_in_memory() -> anyhow::Result<()> {
    let mut sim = start(4)?;
    probe::lower_limits(Some(Box::new(|name| match name {
        "storage.large_bytes" => 1,
        "verification.log_bytes" => 4 << 10,
        _ => usize::MAX,
    })));
    let verified_at = sim.now() + Duration::from_secs(40);
    restart_slowly(&mut sim, 0, Duration::from_secs(40))?;
    sim.advance(Duration::from_secs(4));
    for _ in 0..20 {
        add_to_all(&mut sim)?;
    }
    sim.kill(2);
    assert!(sim.now() < verified_at - Duration::from_secs(20));
    assert_eq!(add_to_all(&mut sim)?, 22 * 12);
    assert!(sim.now() >= verified_at, "it has confirmed a further write");
    Ok(())
}

#[test]
fn g10_nodes_that_all_verify_serve_when_they_have_passed() -> anyhow::Result<()> {
    let mut sim = start(2)?;
    (0..3).try_for_each(|node| restart_slowly(&mut sim, node, Duration::from_secs(20)))?;
    sim.advance(Duration::from_secs(15));
    assert!((0..3).all(|node| sim.node(node).is_none()));
    sim.settle(Duration::from_secs(15))?;
    assert_eq!(add_to_all(&mut sim)?, 24);
    Ok(())
}
