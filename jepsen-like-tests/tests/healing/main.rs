//! A cluster heals itself after new addresses, slow or stale name lookups and clones, also beside a member that died long ago.
//!
//! `HEALING_SEEDS` is the number of random runs, and `CLINCH_SEED` the seed of the first.

mod clocks;
mod faults;
mod laws;
mod site;
mod verifying;

use std::time::Duration;

use clinch_test_support::HttpRequest;
use jepsen_like_tests::sim::for_each_seed;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use laws::{MAY_STOP, READY, RECOVERY, STATUS};
use site::{Addressing, Site};

fn healthy(seed: u64, nodes: usize, addressing: Addressing) -> anyhow::Result<Site> {
    let mut site = Site::start(seed, nodes, addressing)?;
    site.say(format!("{nodes} nodes, {addressing:?}"));
    laws::heals(&mut site)?;
    Ok(site)
}

fn random_run(seed: u64) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(seed);
    let addressing = [Addressing::Ips, Addressing::Names, Addressing::NamesAndIps][rng.random_range(0..3)];
    let nodes = [3, 3, 4, 5, 5, 5][rng.random_range(0..6)];
    let mut site = healthy(seed, nodes, addressing)?;
    if nodes > 3 && rng.random_ratio(1, 3) {
        faults::die(&mut site, rng.random_range(0..nodes))?;
    }
    faults::any(&mut site, &mut rng, false)?;
    faults::any(&mut site, &mut rng, true)
}

#[test]
fn g11_cluster_heals_after_random_faults() -> anyhow::Result<()> {
    // A run repeats only on a thread that has not used random numbers yet.
    let run = |seed| std::thread::scope(|scope| scope.spawn(|| random_run(seed)).join().expect("no panic"));
    for_each_seed("HEALING_SEEDS", run)
}

#[test]
fn three_of_five_nodes_meet_again_at_new_addresses() -> anyhow::Result<()> {
    faults::reboot(&mut healthy(2, 5, Addressing::Ips)?, &[2, 3, 4], &[], false)
}

#[test]
fn status_is_true_while_moved_nodes_may_not_vote() -> anyhow::Result<()> {
    faults::reboot(&mut healthy(3, 5, Addressing::Ips)?, &[3, 4], &[1], false)
}

#[test]
fn rolling_restart_does_not_wait_for_a_dead_node_whose_replicas_are_rebuilt() -> anyhow::Result<()> {
    let mut site = healthy(1, 5, Addressing::Ips)?;
    faults::die(&mut site, 1)?;
    faults::roll(&mut site, &[0, 2, 3, 4])
}

#[test]
fn nodes_reconnect_with_slow_lookups() -> anyhow::Result<()> {
    let mut site = healthy(1, 3, Addressing::Names)?;
    faults::set_lookups(&mut site, &[0, 1, 2], faults::SLOW);
    faults::partition(&mut site, &[0])?;
    faults::reboot(&mut site, &[0, 1, 2], &[], false)
}

#[test]
fn rolling_restart_does_not_wait_for_a_stale_lookup() -> anyhow::Result<()> {
    let mut site = healthy(1, 3, Addressing::Names)?;
    faults::set_lookups(&mut site, &[1], faults::STALE);
    let begun = site.sim.now();
    faults::roll(&mut site, &[2, 1, 0])?;
    assert!(site.sim.now() - begun < faults::STALE.age);
    Ok(())
}

#[test]
fn probe_does_not_allow_to_stop_one_of_two_nodes() -> anyhow::Result<()> {
    let mut site = Site::start(1, 2, Addressing::Ips)?;
    site.sim.advance(Duration::from_secs(3));
    let view = site.views(&[0], &[READY, MAY_STOP]).remove(0);
    view.get(READY)?;
    let refusal = view.get(MAY_STOP).unwrap_err().to_string();
    assert!(refusal.contains("no node can be stopped"), "{refusal}");
    let node = site.sim.node(0).expect("a running node");
    site.sim.wait(site.sim.machine(0), async move {
        let one_replica =
            HttpRequest::new("PUT", "/cluster/settings").json(serde_json::json!({ "replicas": 1 }));
        one_replica.send(node.dial()).await.map(drop)
    })??;
    site.sim.advance(Duration::from_secs(20));
    site.views(&[0], &[MAY_STOP]).remove(0).get(MAY_STOP)?;
    healthy(1, 1, Addressing::Ips).map(drop)
}

#[test]
fn node_that_runs_with_a_wrong_address_is_not_taken_for_lost() -> anyhow::Result<()> {
    let mut site = healthy(1, 3, Addressing::Ips)?;
    site.sim.kill(2);
    site.sim.config_mut(2).advertise = Some("10.9.9.9:7420".to_owned());
    site.sim.restart(2)?;
    site.sim.advance(Duration::from_secs(5));
    // Without the open connections, only the advertised address counts.
    site.sim.partition(&[2], &[0, 1]);
    site.sim.advance(Duration::from_secs(7));
    site.sim.kill(1);
    site.sim.heal();
    site.sim.advance(Duration::from_secs(8));
    let view = site.views(&[0], &[STATUS, RECOVERY]).remove(0);
    let nodes = &view.get(STATUS)?["nodes"];
    assert!(nodes[1]["runs"].is_null() && nodes[2]["runs"] == true, "{nodes}");
    let refusal = view.get(RECOVERY).unwrap_err().to_string();
    assert!(refusal.contains("node 3 is not lost"), "{refusal}");
    Ok(())
}

#[test]
fn five_nodes_in_three_zones_are_ready_with_three_voters() -> anyhow::Result<()> {
    let mut site = healthy(1, 5, Addressing::Ips)?;
    for (machine, zone) in "aaabc".chars().enumerate() {
        site.sim.config_mut(machine).zone = zone.to_string();
    }
    faults::reboot(&mut site, &[0, 1, 2, 3, 4], &[], false)?;
    site.sim.advance(Duration::from_secs(3));
    let status = site.sim.status(0).expect("node 1 runs");
    assert_eq!(laws::items(&status["control"]["voters"]).len(), 3);
    laws::heals(&mut site)
}

/// It has the id and the certificate of a member that is down, and one seed of the wrong cluster.
#[test]
fn g1_node_of_another_cluster_is_not_dialled_in_place_of_a_member() -> anyhow::Result<()> {
    let mut site = healthy(1, 3, Addressing::Ips)?;
    site.sim.clone_node(2, 3);
    site.sim.wipe(3);
    site.sim.config_mut(3).cluster.expect_nodes = 1;
    site.sim.kill(2);
    site.run(3, None)?;
    site.sim.advance(Duration::from_secs(3));
    site.sim.kill(3);
    // With a seed that does not answer, the refusal of the other one does not end it at once.
    let join = [0, 2].map(|machine| site.sim.addresses()[machine].to_string());
    let cluster = &mut site.sim.config_mut(3).cluster;
    (cluster.bootstrap, cluster.join) = (false, join.into());
    site.sim.restart(3)?;
    site.sim.advance(Duration::from_secs(8));
    assert_eq!(site.sim.failure(3), None);
    for view in site.views(&[0, 1], &[MAY_STOP]) {
        let refusal = view.get(MAY_STOP).unwrap_err().to_string();
        assert!(refusal.contains("node 3 does not answer"), "{refusal}");
    }
    Ok(())
}
