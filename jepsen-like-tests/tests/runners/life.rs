//! Single actors that move or end, in a cluster without faults or load.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clinch::simulate::Simulate as _;
use clinch::{ActorId, RawHandle, Registry};
use clinch_types::Target;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::ledger::Outcome;
use crate::runner::DAEMON;
use crate::{Mode, NODES, Run, call, http};

fn start() -> anyhow::Result<Run> {
    let mut run = Run {
        sim: Registry::new()
            .simulate(1)
            .nodes(NODES as u64)
            .shards(2)
            .start()?,
        mode: Mode::Durable,
        sought: None,
        rng: StdRng::seed_from_u64(1),
        ledger: Arc::default(),
        orders: Arc::default(),
        tasks: Default::default(),
        runners: Default::default(),
    };
    run.orders.lock().stop = true;
    run.advance(Duration::from_secs(2));
    Ok(run)
}

/// The key of the runner and the id of the one actor, if it runs.
fn place(run: &Run) -> Option<(String, String)> {
    let ledger = run.ledger.lock();
    ledger
        .running
        .first()
        .map(|(_, runner, id, _)| (runner.clone(), id.clone()))
}

fn starts(run: &Run) -> u32 {
    let runners = run.runners.iter().flatten();
    runners
        .map(|(runner, _)| runner.starts.load(Ordering::Relaxed))
        .sum()
}

fn status_of(run: &mut Run, request: String) -> anyhow::Result<Option<u16>> {
    let answer = run.at_first(|node, _| async move { http(&node, &request, "").await })?;
    Ok(answer.map(|(status, _)| status))
}

#[test]
fn destruction_starts_an_actor_that_sleeps() -> anyhow::Result<()> {
    let mut run = start()?;
    run.read("calm")?;
    let (_, id) = place(&run).unwrap();
    run.advance(Duration::from_secs(5));
    assert_eq!(place(&run), None);
    let (before, request) = (starts(&run), format!("DELETE /actors/{id}?namespace=default"));
    assert_eq!(status_of(&mut run, request.clone())?, Some(200));
    assert_eq!(starts(&run), before + 1);
    assert_ne!(status_of(&mut run, request)?, Some(200));
    Ok(())
}

#[test]
fn destruction_skips_the_hook_only_if_it_is_asked_to() -> anyhow::Result<()> {
    let mut run = start()?;
    run.read("calm")?;
    let (_, id) = place(&run).unwrap();
    run.advance(Duration::from_secs(5));
    assert_eq!(place(&run), None);
    let before = starts(&run);
    let request = format!("DELETE /actors/{id}?skip-hook=true&namespace=default");
    assert_eq!(status_of(&mut run, request.clone())?, Some(200));
    assert_eq!(starts(&run), before);
    assert_ne!(status_of(&mut run, request)?, Some(200));
    Ok(())
}

#[test]
fn rust_handle_by_id_can_neither_push_nor_destroy() -> anyhow::Result<()> {
    let mut run = start()?;
    run.read("calm")?;
    let id: ActorId = place(&run).unwrap().1.parse().unwrap();
    let refusals = run.at_first(|node, _| async move {
        let handle = RawHandle::new(Arc::new(node.cluster().clone()), Target::Id(id));
        let pushed = handle.queue::<u32>("jobs").push(1).await;
        [pushed.err(), handle.destroy().await.err()]
    })?;
    for refusal in refusals {
        assert!(refusal.is_some_and(|error| error.is("actor", "invalid_request")));
    }

    run.advance(Duration::from_secs(5));
    let pause = format!("POST /actors/{id}/pause?namespace=default");
    assert_eq!(status_of(&mut run, pause)?, Some(200));
    let refusal = run.at_first(|node, _| async move {
        let handle = RawHandle::new(Arc::new(node.cluster().clone()), Target::Id(id));
        handle.destroy().await.err()
    })?;
    assert!(refusal.is_some_and(|error| error.is("actor", "invalid_request")));
    let skip = format!("DELETE /actors/{id}?skip-hook=true&namespace=default");
    assert_eq!(status_of(&mut run, skip)?, Some(200));
    Ok(())
}

#[test]
fn move_waits_for_work_that_only_the_runner_knows() -> anyhow::Result<()> {
    let mut run = start()?;
    let fired = run.at_first(|node, ledger| async move { call(&node, &ledger, DAEMON, "fire").await })?;
    assert!(matches!(fired, Outcome::Count(_)), "{fired:?}");
    run.advance(Duration::from_secs(1));
    let before = place(&run).unwrap();
    assert_eq!(
        status_of(&mut run, format!("POST /runners/{}/drain", before.0))?,
        Some(200)
    );
    run.advance(Duration::from_secs(65));
    run.read(DAEMON)?;
    assert_eq!(place(&run).unwrap(), before);
    for (runner, _) in run.runners.iter().flatten() {
        *runner.firing.lock() = None;
    }
    run.advance(Duration::from_secs(1));
    run.read(DAEMON)?;
    assert_ne!(place(&run).unwrap(), before);
    Ok(())
}
