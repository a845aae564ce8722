//! A bank whose coins travel by sends, through a full outbox into a full queue, while hooks fail and releases change.
//!
//! The law: when the new release runs, and an operator has retried the failed sends, each coin is at its target or back with its payer.
//! Not here: the faults. The simulated and the real test each bring their own.

mod actors;

use std::time::Duration;

use clinch::{Call, Cluster, Registry};
use serde::de::DeserializeOwned;

use self::actors::{Charity, OldCharity, Purse};

/// The variable with the path of a file. While that exists, a node starts with the new release.
pub const DEPLOYED: &str = "BANK_DEPLOYED";
/// The limit of an outbox, and of the queues of an actor.
const FULL: i64 = 1000;
const PAYERS: [&str; 2] = ["a", "b"];
/// Coins of one payment.
const COINS: i64 = 3;

/// A release of the bank's code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// It lacks an action, and two of its hooks fail.
    Old,
    /// It works.
    New,
}

impl Release {
    /// After the old release: a deploy, its roll-back, and a second deploy.
    pub const CHANGES: [Self; 3] = [Self::New, Self::Old, Self::New];

    /// Its actors.
    pub fn registry(self) -> Registry {
        let registry = Registry::new().data(self).actor::<Purse>();
        match self {
            Self::Old => registry.actor::<OldCharity>(),
            Self::New => registry.actor::<Charity>(),
        }
    }
}

/// Repeats a call while its actor cannot be reached.
async fn answer<T: DeserializeOwned + Send + 'static>(call: impl Fn() -> Call<T>) -> anyhow::Result<T> {
    for _ in 0..20 {
        match call().await {
            Err(error) if error.is_perhaps() || error.is_retryable() => {
                tokio::time::sleep(Duration::from_millis(500)).await
            }
            result => return Ok(result?),
        }
    }
    Ok(call().await?)
}

async fn pay(cluster: &Cluster, (from, to): (&str, &str), coins: i64, round: i64) -> anyhow::Result<()> {
    answer(|| {
        cluster
            .get::<Purse>(from)
            .pay(to.into(), coins)
            .idempotency_key(format!("{to} {round}"))
    })
    .await
}

/// Makes the payments of a round. Round 0 first fills the vault's queue and the shop's outbox.
///
/// # Errors
/// When a payment is refused.
pub async fn trade(cluster: Cluster, round: i64) -> anyhow::Result<()> {
    if round == 0 {
        pay(&cluster, ("vault", "own queue"), FULL, round).await?;
        pay(&cluster, ("shop", "vault"), FULL, round).await?;
    }
    for from in PAYERS {
        for to in ["shop", "fund", "charity", "closed"] {
            pay(&cluster, (from, to), COINS, round).await?;
        }
    }
    Ok(())
}

/// Lets the vault take some coins from its queue, and compares the balances with those after so many rounds.
///
/// # Errors
/// While coins are missing or doubled.
pub async fn audit(cluster: Cluster, rounds: i64) -> anyhow::Result<()> {
    cluster.get::<Purse>("vault").collect().await?;
    let mut balances = vec![cluster.get::<Charity>("charity").balance().await?];
    for key in ["fund", "vault", "shop", "closed"].into_iter().chain(PAYERS) {
        balances.push(cluster.get::<Purse>(key).balance().await?);
    }
    let (received, paid) = (2 * COINS * rounds, -3 * COINS * rounds);
    let right = [received, received, FULL + received, -FULL, 0, paid, paid];
    let sum: i64 = balances.iter().sum();
    anyhow::ensure!(
        balances == right,
        "the sum is {sum}: the balances are {balances:?}, not {right:?}"
    );
    Ok(())
}
