//! How fast the actors leave a runner that stops: Rivet's settings `actor_eviction_*` of a pool.
//!
//! On disk: the KV entry `e` of the actor with the pools has them by the name of the pool.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::{Error, Kv};
use clinch_types::CallError;

use crate::pools;
use crate::runners::Runners;
use crate::storage::{answer, ask};

/// The action of the actor with the pools.
pub(crate) const ACTION: &str = "@eviction";
/// The call of it that changes nothing.
pub(crate) const READ: (&str, &Option<Change>) = (ACTION, &None);
const KEY: [u8; 1] = *b"e";

/// The settings of one pool. Those that were never set are `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Encode, Decode)]
pub struct Eviction {
    /// Seconds before the first actor leaves; by default 0.
    pub delay_s: Option<u32>,
    /// Most seconds between the first actor and the last; by default 0.
    pub period_s: Option<u32>,
    /// Actors a second, unless the period needs more; by default 1.
    pub rate: Option<f64>,
}

/// A pool with the settings to change, or with `None` to forget them all.
type Change = (String, Option<Eviction>);
/// The settings by the name of the pool.
pub(crate) type Evictions = BTreeMap<String, Eviction>;

impl Eviction {
    /// How long one of `count` actors stays.
    pub(crate) fn wait_of(self, index: u32, count: u32) -> Duration {
        let seconds = |given: Option<u32>| Duration::from_secs(given.unwrap_or(0).into());
        let by_rate = Duration::try_from_secs_f64(self.rate.unwrap_or(1.0).recip()).unwrap_or(Duration::MAX);
        seconds(self.delay_s) + by_rate.min(seconds(self.period_s) / count) * index
    }
}

/// The turn of [`ACTION`]. It answers with the settings of all pools.
pub(crate) fn run(kv: &Kv<'_>, change: Option<Change>) -> Result<Vec<u8>, Error> {
    let mut all = pools::entry(kv, KEY)?;
    if let Some(change) = change {
        all = changed(all, change);
        store(kv, &all)?;
    }
    answer(&all)
}

pub(crate) fn store(kv: &Kv<'_>, all: &Evictions) -> Result<(), Error> {
    kv.put_bytes(KEY, answer(all)?)
}

fn changed(mut all: Evictions, (pool, new): Change) -> Evictions {
    let old = all.remove(&pool).unwrap_or_default();
    if let Some(new) = new {
        all.insert(
            pool,
            Eviction {
                delay_s: new.delay_s.or(old.delay_s),
                period_s: new.period_s.or(old.period_s),
                rate: new.rate.or(old.rate),
            },
        );
    }
    all
}

impl Runners {
    /// The settings of the pools of a namespace that have any.
    ///
    /// # Errors
    /// When they cannot be read.
    pub async fn evictions(&self, namespace: &str) -> Result<BTreeMap<String, Eviction>, CallError> {
        self.ask_evictions(namespace, None).await
    }

    /// Changes the given settings of a pool that exists. `None` forgets all.
    ///
    /// # Errors
    /// When the change cannot be committed.
    pub async fn change_eviction(
        &self,
        namespace: &str,
        pool: &str,
        new: Option<Eviction>,
    ) -> Result<(), CallError> {
        self.ask_evictions(namespace, Some((pool.to_owned(), new)))
            .await
            .map(drop)
    }

    async fn ask_evictions(
        &self,
        namespace: &str,
        change: Option<Change>,
    ) -> Result<BTreeMap<String, Eviction>, CallError> {
        if !self.is_enabled() {
            return Ok(BTreeMap::new());
        }
        let original = Box::pin(async {
            let asked = ask(
                &self.router,
                pools::target(namespace, None),
                (ACTION, &change),
                false,
            );
            Ok(pools::if_exists(asked.await)?.unwrap_or_default().1)
        });
        let mirrors = &self.pools.mirrors;
        let Some(change) = change.clone() else {
            return Ok(Box::pin(mirrors.read(namespace, original, READ))
                .await?
                .unwrap_or_default());
        };
        match original.await {
            // A runner may repeat its settings at each start.
            Err(error) if mirrors.stand_in(namespace, &error) => {
                let all: Option<Evictions> = mirrors.read_own(namespace, READ).await?;
                all.filter(|all| *all == changed(all.clone(), change))
                    .ok_or(error)
            }
            answered => answered.inspect(|_| mirrors.refresh(namespace)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACED: Eviction = Eviction {
        delay_s: Some(5),
        period_s: Some(10),
        rate: Some(2.0),
    };

    #[test]
    fn eviction_keeps_its_rate_unless_the_period_is_too_short() {
        assert_eq!(
            [4, 100].map(|count| PACED.wait_of(3, count).as_millis()),
            [6500, 5300]
        );
        assert_eq!(Eviction::default().wait_of(3, 4), Duration::ZERO);
    }

    #[test]
    fn eviction_keeps_its_stored_form() {
        assert_eq!(
            answer(&BTreeMap::from([("a", PACED)])).unwrap(),
            b"\x01\x01\x01a\x01\x05\x01\x0a\x01\0\0\0\0\0\0\0\x40"
        );
    }
}
