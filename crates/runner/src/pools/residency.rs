//! Keeps the actors of a pinned namespace on runners of its region.
//!
//! Invariant: once a pool has had a runner there, its actors start in no other region, except for older types that have never had
//! one there. A serverless pool runs wherever its URL leads.
//! On disk: the KV entry `r` of the actor with the pools is a [`Homes`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::{Error, Kv};
use clinch_types::{CallError, RegionId, planted};

use super::{Pools, entry, if_exists, target};
use crate::directory::RunnerInfo;
use crate::runners::Runners;
use crate::storage::{answer, ask};

/// The action of the actor with the pools.
pub(super) const ACTION: &str = "@residency";
const KEY: [u8; 1] = *b"r";
/// Time between two checks whether a promotion has pinned the namespace to the region of a runner.
const LOOK: Duration = Duration::from_secs(1);
/// Time until a runner is recorded again. An operator may have removed its pool.
const RENEW: Duration = Duration::from_secs(60);

/// Each pool with the regions in which it has had a runner while the namespace was pinned there.
/// With each, the types that were known before the first of those runners, and that none of them has had.
type Homes = BTreeMap<(String, RegionId), BTreeSet<String>>;

/// → whether the actors of these types must run in the region.
#[derive(Encode, Decode)]
pub(super) struct Turn {
    pool: String,
    region: RegionId,
    names: Vec<String>,
    /// Whether to record that they have a runner there.
    has_runner: bool,
}

impl Turn {
    fn apply(&self, homes: &mut Homes, known: &BTreeSet<String>) -> bool {
        let home = (self.pool.clone(), self.region);
        if self.has_runner {
            let elsewhere = homes.entry(home.clone()).or_insert_with(|| known.clone());
            elsewhere.retain(|name| !self.names.contains(name));
        }
        homes
            .get(&home)
            .is_some_and(|elsewhere| !self.names.iter().any(|name| elsewhere.contains(name)))
    }
}

/// The turn of [`ACTION`].
pub(super) fn run(pools: &Pools, kv: &Kv<'_>, turn: Turn) -> Result<Vec<u8>, Error> {
    let before: Homes = entry(kv, KEY)?;
    let mut homes = before.clone();
    let stays = turn.apply(&mut homes, &pools.names);
    if homes != before {
        kv.put_bytes(KEY, answer(&homes)?)?;
    }
    answer(&(stays && pools.serverless(&turn.pool).is_none()))
}

/// Forgets where a pool has had runners.
pub(super) fn forget(kv: &Kv<'_>, pool: &str) -> Result<(), Error> {
    let mut homes: Homes = entry(kv, KEY)?;
    match homes.extract_if(.., |(name, _), _| name == pool).count() {
        0 => Ok(()),
        _ => kv.put_bytes(KEY, answer(&homes)?),
    }
}

/// The rule for one pool, on one node.
pub(crate) struct Residency<'a> {
    runners: &'a Runners,
    namespace: &'a str,
    pool: &'a str,
}

impl<'a> Residency<'a> {
    pub(crate) fn of(runners: &'a Runners, namespace: &'a str, pool: &'a str) -> Self {
        Self {
            runners,
            namespace,
            pool,
        }
    }

    /// The region that the namespace is pinned to.
    pub(crate) fn home(&self) -> Option<RegionId> {
        let home = self.runners.router.maps().1.pinned.get(self.namespace).copied();
        home.filter(|_| !planted!("region-any-runner"))
    }

    /// The only region whose runners may get an actor with this name now. It asks nobody unless all those runners are elsewhere.
    pub(crate) async fn only_region(&self, name: &str) -> Result<Option<RegionId>, CallError> {
        let Some(home) = self.home() else { return Ok(None) };
        let has_runner = |is_at_home: bool| {
            self.runners.directory.any(|runner| {
                runner.takes(self.namespace, self.pool, name) && (runner.region == home) == is_at_home
            })
        };
        let stays = has_runner(true)
            || !has_runner(false)
            || Box::pin(self.ask(home, vec![name.to_owned()], false)).await?;
        Ok(stays.then_some(home))
    }

    async fn ask(&self, region: RegionId, names: Vec<String>, has_runner: bool) -> Result<bool, CallError> {
        let turn = Turn {
            pool: self.pool.to_owned(),
            region,
            names,
            has_runner,
        };
        let pools = target(self.namespace, None);
        let answer = ask(&self.runners.router, pools, (ACTION, &turn), false).await;
        Ok(if_exists(answer)?.is_some_and(|(_, stays)| stays))
    }
}

/// Records a runner whenever its namespace is pinned to its region.
pub(crate) async fn record(runners: &Runners, runner: &RunnerInfo) -> ! {
    if runner.is_serverless {
        std::future::pending::<!>().await;
    }
    let residency = Residency::of(runners, &runner.namespace, &runner.pool);
    loop {
        let is_recorded = residency.home() == Some(runner.region)
            && residency.ask(runner.region, runner.names.clone(), true).await == Ok(true);
        tokio::time::sleep(if is_recorded { RENEW } else { LOOK }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_type_without_a_runner_at_home_may_run_elsewhere() {
        let (mut homes, known) = (Homes::new(), ["here".into(), "there".into()].into());
        let mut stays = |name: &str, has_runner| {
            let turn = Turn {
                pool: "a".into(),
                region: RegionId(0),
                names: vec![name.into()],
                has_runner,
            };
            turn.apply(&mut homes, &known)
        };
        assert!(!stays("here", false) && stays("here", true));
        assert_eq!(
            ["here", "new", "there"].map(|name| stays(name, false)),
            [true, true, false]
        );
        assert!(stays("there", true) && stays("there", false));
    }

    #[test]
    fn residency_keeps_its_stored_form() {
        assert_eq!(
            answer(&Homes::from([(("a".into(), RegionId(2)), ["b".into()].into())])).unwrap(),
            b"\x01\x01\x01a\x02\x01\x01b"
        );
    }
}
