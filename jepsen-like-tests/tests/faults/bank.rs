//! G5: the bank loses no coin, in the simulator and on real processes. `BANK_SEEDS` gives the simulator more seeds.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use clinch::simulate::{Simulate as _, Simulation};
use clinch_test_support::HttpRequest;
use jepsen_like_tests::bank::{self, Release, audit, trade};
use jepsen_like_tests::bed::{Bed, READY_MAX};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tokio::time::Instant;

use crate::ONE_AT_A_TIME;

const PROGRAM: &str = env!("CARGO_BIN_EXE_jepsen-like-tests");
const PAUSE: Duration = Duration::from_millis(300);

/// Sends a request for each page of its answer. It may get lost.
fn post(sim: &mut Simulation, path: &'static str) {
    let (machine, node) = (sim.machine(0), sim.node(0));
    sim.world().spawn(machine, async move {
        let mut cursor = Some(String::new());
        while let Some(at) = cursor {
            let request = HttpRequest::post(&format!("{path}&cursor={at}"), "").http_1_0();
            let answer = request.send(node.as_ref()?.dial()).await.ok()?;
            let page: Value = serde_json::from_slice(&answer.body).ok()?;
            cursor = page["cursor"].as_str().map(str::to_owned);
        }
        Some(())
    });
}

fn simulate(seed: u64) -> anyhow::Result<()> {
    let mut sim = Release::Old
        .registry()
        .simulate(seed)
        .nodes(3)
        .shards(2)
        .start()?;
    let (mut rng, mut rounds) = (StdRng::seed_from_u64(seed), 0);
    let mut restart = |sim: &mut Simulation, node: usize| {
        sim.advance(Duration::from_millis(rng.random_range(0..20)));
        if rng.random() {
            sim.partition(&[node], &[(node + 1) % 3, (node + 2) % 3]);
            sim.advance(Duration::from_millis(rng.random_range(0..1000)));
        }
        sim.power_loss(node);
        sim.heal();
        sim.restart(node)
    };
    for release in Release::CHANGES {
        sim.deploy(release.registry());
        for node in 0..3 {
            sim.run(|cluster| trade(cluster, rounds))??;
            rounds += 1;
            restart(&mut sim, node)?;
        }
    }
    for check in 0..100 {
        post(&mut sim, "/cluster/sends/retry?all=true");
        match check {
            3 => post(&mut sim, "/cluster/shards/0/split?"),
            5..8 => restart(&mut sim, check % 3)?,
            _ => {}
        }
        sim.advance(PAUSE);
        if sim.run(|cluster| audit(cluster, rounds))?.is_ok() {
            break;
        }
    }
    // A doubled coin may arrive late.
    sim.advance(Duration::from_secs(6));
    sim.run(|cluster| audit(cluster, rounds))?
}

#[test]
fn g5_simulated_bank_keeps_its_sum() -> anyhow::Result<()> {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    jepsen_like_tests::sim::for_each_seed("BANK_SEEDS", simulate)
}

#[cfg(feature = "planted")]
#[test]
fn bank_loses_coins_if_a_limit_ends_work() {
    let _alone = ONE_AT_A_TIME.blocking_lock();
    clinch_types::probe::plant(Some("limit-ends-work"));
    let result = simulate(0);
    clinch_types::probe::plant(None);
    assert!(result.unwrap_err().to_string().contains("the balances are"));
}

/// The output of a command, or its error.
fn clinch(bed: &Bed, command: &str) -> anyhow::Result<String> {
    let gateway = bed.cluster.gateways().into_values().next().unwrap_or_default();
    let output = Command::new(PROGRAM)
        .env(bank::DEPLOYED, "")
        .args(command.split(' '))
        .args(["--gateway", &gateway])
        .output()?;
    ensure!(
        output.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

async fn eventually(mut check: impl AsyncFnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let until = Instant::now() + Duration::from_secs(120);
    while Instant::now() < until {
        if check().await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
    check().await
}

/// The command and the metric name action and cause of all that has not arrived under the old release.
async fn shows_causes(bed: &Bed) -> anyhow::Result<()> {
    let mut metrics = String::new();
    for gateway in bed.cluster.gateways().values() {
        let address = gateway.trim_start_matches("http://");
        metrics += &HttpRequest::get("/metrics").send_to(address).await?.text();
    }
    let listed = clinch(bed, "sends ls --limit 2000")?;
    for words in [
        ["waiting", "purse", "push:coins", "queue.full"],
        ["waiting", "purse", "deposit", "actor.outbox_full"],
        ["waiting", "purse", "deposit", "actor.not_ready"],
        ["waiting", "charity", "donate", "actor.action_not_found"],
        ["failed", "purse", "deposit", "user.closed"],
    ] {
        let has_all = |line: &str| words.iter().all(|word| line.contains(word));
        ensure!(listed.lines().any(has_all), "the list lacks {words:?}");
        ensure!(
            metrics
                .lines()
                .any(|line| line.starts_with("clinch_sends_undelivered") && has_all(line)),
            "the metric lacks {words:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn g5_real_bank_keeps_its_sum() -> anyhow::Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let dir = tempfile::tempdir()?;
    let deployed = dir.path().join("deployed");
    let bed = Bed::start_with("bank", |options| {
        options.program = PROGRAM.into();
        options
            .environment
            .insert(bank::DEPLOYED.into(), deployed.display().to_string());
    })
    .await?;
    let client = bed.cluster.client().await?;
    trade(client.cluster().clone(), 0).await?;
    eventually(async || shows_causes(&bed).await).await?;
    let vault = client.cluster().raw("purse", "vault").resolve().await?;
    clinch(&bed, &format!("actors pause {vault}"))?;
    let mut rounds = 1;
    for release in Release::CHANGES {
        match release {
            Release::New => std::fs::write(&deployed, "")?,
            Release::Old => std::fs::remove_file(&deployed)?,
        }
        for node in bed.cluster.nodes() {
            trade(client.cluster().clone(), rounds).await?;
            rounds += 1;
            bed.cluster.kill(node).await?;
            bed.cluster.restart(node)?;
            bed.cluster.wait_ready(READY_MAX).await?;
        }
    }
    let refused = clinch(&bed, "actors call purse vault balance").unwrap_err();
    ensure!(refused.to_string().contains("is paused"), "{refused}");
    clinch(&bed, &format!("actors resume {vault}"))?;
    eventually(async || {
        clinch(&bed, "sends retry --all")?;
        audit(client.cluster().clone(), rounds).await?;
        ensure!(clinch(&bed, "sends ls --json")?.contains(r#""sends":[]"#));
        Ok(())
    })
    .await?;
    ensure!(clinch(&bed, "sends drop --all")?.trim() == "0 failed sends dropped");
    bed.pass().await;
    Ok(())
}
