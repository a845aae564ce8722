//! Which pools admit runners that can lose answered writes.
//!
//! Invariant: an upgrade ends no service. Before layout 10, a pool without a decision admits plain runners, and is then allowed.
//! On disk: the KV entry `p` of the actor with the pools, and of its mirrors, is a [`Decisions`]. The last release ignores it.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::{Error, Kv};
use clinch_client::Router;
use clinch_types::{ActorError, CallError, Target, code, group};

use super::{entry, if_exists, target};
use crate::directory::RunnerInfo;
use crate::runners::Runners;
use crate::storage::{answer, ask};

/// The action of the actor with the pools.
pub(super) const ACTION: &str = "@plain";
const KEY: [u8; 1] = *b"p";
/// Pause after an allowance could not be stored.
const RETRY: Duration = Duration::from_secs(2);

/// Whether a pool admits plain runners.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Plain {
    /// An operator has refused them.
    Refused,
    /// An operator has allowed them.
    Allowed,
    /// It had one during the upgrade from a release that admitted all.
    AllowedAtUpgrade,
}

/// The pools of a namespace that have a decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Decisions {
    /// Orders the copies that a mirror gets.
    changes: u64,
    pools: BTreeMap<String, Plain>,
}

/// → [`Decisions`]. Add cases only at the end.
#[derive(Encode, Decode)]
pub(super) enum Turn {
    Read,
    /// `None` forgets the decision.
    Set(String, Option<Plain>),
    /// Gives a mirror those of the original.
    Copy(Decisions),
}

impl Decisions {
    fn apply(&mut self, turn: Turn) {
        match turn {
            Turn::Copy(original) if original.changes > self.changes => *self = original,
            // An operator's decision stays.
            Turn::Set(pool, Some(Plain::AllowedAtUpgrade)) if self.pools.contains_key(&pool) => {}
            Turn::Set(pool, new) => {
                let old = self.pools.remove(&pool);
                self.changes += u64::from(old != new);
                self.pools.extend(new.map(|new| (pool, new)));
            }
            Turn::Read | Turn::Copy(_) => {}
        }
    }
}

/// The turn of [`ACTION`].
pub(super) fn run(kv: &Kv<'_>, turn: Turn) -> Result<Vec<u8>, Error> {
    let before: Decisions = entry(kv, KEY)?;
    let mut decisions = before.clone();
    decisions.apply(turn);
    if decisions != before {
        kv.put_bytes(KEY, answer(&decisions)?)?;
    }
    answer(&decisions)
}

/// `None` if there is no such actor, or if its owner runs the last release.
pub(super) async fn send(router: &Router, to: Target, turn: &Turn) -> Result<Option<Decisions>, CallError> {
    let answered = ask::<Decisions>(router, to, (ACTION, turn), false).await;
    Ok(if_known(if_exists(answered))?.map(|(_, decisions)| decisions))
}

fn if_known<T>(answered: Result<Option<T>, CallError>) -> Result<Option<T>, CallError> {
    match answered {
        Err(CallError::Failed(error)) if error.is(group::ACTOR, code::ACTION_NOT_FOUND) => Ok(None),
        answered => answered,
    }
}

/// Whether a pool with this decision admits a plain runner.
fn admits(decision: Option<Plain>, has_newest_layout: bool) -> bool {
    decision.map_or(!has_newest_layout, |decision| decision != Plain::Refused)
}

/// The rule for the pools of one namespace, on one node.
pub struct PlainRunners<'a> {
    runners: &'a Runners,
    namespace: &'a str,
}

impl<'a> PlainRunners<'a> {
    /// Those of a namespace.
    pub fn of(runners: &'a Runners, namespace: &'a str) -> Self {
        Self { runners, namespace }
    }

    /// The decisions, by the name of the pool.
    ///
    /// # Errors
    /// When they cannot be read.
    pub async fn decisions(&self) -> Result<BTreeMap<String, Plain>, CallError> {
        let (runners, namespace) = (self.runners, self.namespace);
        if !runners.is_enabled() {
            return Ok(BTreeMap::new());
        }
        let turn = Turn::Read;
        let original = Box::pin(async {
            send(&runners.router, target(namespace, None), &turn)
                .await
                .map(Option::unwrap_or_default)
        });
        let read = Box::pin(runners.pools.mirrors.read(namespace, original, (ACTION, &turn))).await;
        Ok(if_known(read)?.unwrap_or_default().pools)
    }

    /// Stores the decision for a pool that exists.
    ///
    /// # Errors
    /// When it cannot be committed.
    pub async fn set(&self, pool: &str, decision: Plain) -> Result<(), CallError> {
        let turn = Turn::Set(pool.to_owned(), Some(decision));
        if send(&self.runners.router, target(self.namespace, None), &turn)
            .await?
            .is_none()
        {
            let message = "a node of an earlier release has the pools, and admits all plain runners: upgrade it, and try again";
            return Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into());
        }
        self.runners.pools.mirrors.refresh(self.namespace);
        Ok(())
    }

    /// Fails unless the pool admits a plain runner. Returns whether only the upgrade is the reason.
    pub(crate) async fn admit(&self, pool: &str) -> Result<bool, CallError> {
        let decision = self.decisions().await?.get(pool).copied();
        if admits(decision, self.runners.cluster.has_newest_layout()) {
            return Ok(decision.is_none());
        }
        // A runner sees only the first 104 bytes.
        let message = format!(
            "not durable: use `clinch runner --`, or `{} --allow-plain`. Keep NODE_OPTIONS: a script that replaces it \
             can remove the preload. Workers and RivetKit before 2.3 are always plain",
            super::set_command(self.namespace, pool)
        );
        Err(ActorError::new("ws", "invalid_request", message).into())
    }
}

/// Allows the pool of a runner that only the upgrade has admitted. The owner of the pools may not know this rule yet.
pub(crate) async fn keep_admitted(runners: &Runners, runner: Option<&RunnerInfo>) -> ! {
    if let Some(runner) = runner {
        let plain = PlainRunners::of(runners, &runner.namespace);
        while plain.set(&runner.pool, Plain::AllowedAtUpgrade).await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(decisions: &[Option<Plain>]) -> Decisions {
        let mut all = Decisions::default();
        for decision in decisions {
            all.apply(Turn::Set("a".into(), *decision));
        }
        all
    }

    #[test]
    fn a_pool_without_a_decision_admits_plain_runners_only_during_the_upgrade() {
        for has_newest_layout in [false, true] {
            let all = [
                None,
                Some(Plain::Refused),
                Some(Plain::Allowed),
                Some(Plain::AllowedAtUpgrade),
            ];
            assert_eq!(
                all.map(|decision| admits(decision, has_newest_layout)),
                [!has_newest_layout, false, true, true]
            );
        }
    }

    #[test]
    fn the_upgrade_undoes_no_decision_of_an_operator() {
        let (refused, upgraded) = (Some(Plain::Refused), Some(Plain::AllowedAtUpgrade));
        assert_eq!(after(&[refused, upgraded]).pools["a"], Plain::Refused);
        assert_eq!(after(&[upgraded, refused]).pools["a"], Plain::Refused);
        assert!(after(&[upgraded, None]).pools.is_empty());
        assert_eq!(after(&[None]), Decisions::default());
    }

    #[test]
    fn a_mirror_ignores_a_late_copy() {
        let (older, newer) = (
            after(&[Some(Plain::Allowed)]),
            after(&[Some(Plain::Allowed), None]),
        );
        let mut mirror = Decisions::default();
        mirror.apply(Turn::Copy(newer.clone()));
        mirror.apply(Turn::Copy(older));
        assert_eq!(mirror, newer);
    }

    #[test]
    fn decisions_keep_their_stored_form() {
        for (decision, byte) in [
            (Plain::Refused, 0),
            (Plain::Allowed, 1),
            (Plain::AllowedAtUpgrade, 2),
        ] {
            assert_eq!(
                answer(&after(&[Some(decision)])).unwrap(),
                [1, 1, 1, 1, b'a', byte]
            );
        }
    }
}
