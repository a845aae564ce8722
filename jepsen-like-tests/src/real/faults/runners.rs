//! Faults of the runners of TypeScript actors.

use std::time::Duration;

use anyhow::Context as _;
use rustix::process::Signal;

use super::{Fault, Nemesis};

pub(super) async fn strike(nemesis: &Nemesis<'_>, fault: Fault) -> anyhow::Result<()> {
    let runners = &nemesis
        .clients
        .payments
        .as_ref()
        .context("faults of runners need --rivetkit")?
        .runners;
    // Any of them may have no actor, so each has its turn.
    for (number, runner) in nemesis.shuffled(runners.iter().enumerate().collect()) {
        let (signal, what, ms) = match fault {
            Fault::KillRunner => (Signal::KILL, "gets kill -9", 1000),
            Fault::RestartRunner => (Signal::TERM, "stops and starts", 1000),
            // After 10 s, its actors start elsewhere.
            _ => (Signal::STOP, "is paused", nemesis.one_of(vec![500, 3000, 12_000])),
        };
        let disturb = async {
            runner.signal(signal);
            tokio::time::sleep(Duration::from_millis(ms)).await;
            runner.signal(Signal::CONT);
            Ok(())
        };
        nemesis
            .during(fault, format!("runner {number} {what}"), disturb)
            .await?;
        nemesis.clients.served().await?;
    }
    Ok(())
}
