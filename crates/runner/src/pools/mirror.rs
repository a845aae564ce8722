//! The mirrors of the pools: one actor in each region of a namespace that spans regions. A node reads that of its region while it cannot
//! reach the original, and updates all of them when it sees a new version.
//!
//! Invariant: settings change only at the original. A mirror accepts new names and pools, and keeps them until the original has them.
//! On disk: the state and the KV entries `e` and `p` are as in the original, and the entry `m` is a [`Progress`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::{BoxFuture, Error, Kv};
use clinch_client::{Recent, Router};
use clinch_seams::Tasks;
use clinch_types::{
    ActorId, CallError, CallMeta, CreateSpec, Reaction, RegionId, Target, Version, codec, hosted, planted,
};
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::{CACHED, PoolChange, Pools, entry, if_exists, plain, target};
use crate::eviction::{self, Evictions};
use crate::storage::{READ, WRITE, answer, ask, ask_with_meta};

/// The action of a mirror.
pub(super) const ACTION: &str = "@mirror";
const KEY: [u8; 1] = *b"m";
/// How long a read waits for the original if there is a mirror: two long round trips.
const ORIGINAL_MAX: Duration = Duration::from_millis(700);
/// Pause after an update that has not reached every region.
const RETRY: Duration = Duration::from_secs(3);

/// The id and a version of the original.
type Source = (ActorId, Version);

#[derive(Default, Clone, PartialEq, Encode, Decode)]
struct Progress {
    source: Source,
    /// The pools with an announcement that the original may lack.
    announced: BTreeSet<String>,
}

/// Add cases only at the end.
#[derive(Encode, Decode)]
pub(super) enum Turn {
    /// Takes the content of the original, if that exists. → the pools and the names to announce there.
    Update(Option<(Source, Pools, Evictions)>),
    /// Takes a pool and its names. → [`Pools`].
    Announce(String, Vec<String>),
}

/// The turn of [`ACTION`].
pub(super) fn run(pools: &mut Pools, kv: &Kv<'_>, turn: Turn) -> Result<Vec<u8>, Error> {
    let before: Progress = entry(kv, KEY)?;
    let mut progress = before.clone();
    let output = match turn {
        Turn::Announce(pool, names) => {
            pools.change(pool.clone(), PoolChange::Announce(names))?;
            progress.announced.insert(pool);
            answer(pools)
        }
        Turn::Update(content) => {
            if let Some((source, original, evictions)) = content {
                progress.update(pools, source, original);
                if progress.source != before.source {
                    eviction::store(kv, &evictions)?;
                }
            }
            answer(&(&progress.announced, &pools.names))
        }
    };
    if progress != before {
        kv.put_bytes(KEY, answer(&progress)?)?;
    }
    output
}

impl Progress {
    /// Takes the pools of the original, unless the mirror has newer ones.
    fn update(&mut self, pools: &mut Pools, source: Source, mut original: Pools) {
        if source.0 == self.source.0 && source.1 < self.source.1 {
            return;
        }
        if original.names.is_superset(&pools.names) {
            self.announced.retain(|pool| !original.pools.contains_key(pool));
        }
        original.names.append(&mut pools.names);
        for pool in &self.announced {
            original.pools.entry(pool.clone()).or_default();
        }
        (*pools, self.source) = (original, source);
    }
}

/// The updates of the mirrors of one namespace, on this node.
#[derive(Default)]
struct Updates {
    /// The last version that was read, and the regions at that time.
    seen: (Source, Vec<RegionId>),
    is_due: bool,
    has_task: bool,
}

/// The mirrors, as one node uses them.
pub(crate) struct Mirrors {
    router: Router,
    tasks: Tasks,
    region: RegionId,
    updates: Recent<String, Arc<Mutex<Updates>>>,
}

impl Mirrors {
    pub(super) fn new(router: Router, tasks: Tasks, region: RegionId) -> Arc<Self> {
        let updates = Recent::new(CACHED);
        Arc::new(Self {
            router,
            tasks,
            region,
            updates,
        })
    }

    /// The regions that keep a mirror.
    fn regions(&self, namespace: &str) -> Vec<RegionId> {
        let all = self.router.maps().1.regions_of(namespace);
        if all.len() > 1 && !planted!("region-no-mirror") {
            all
        } else {
            Vec::new()
        }
    }

    /// Whether the mirror of this region is used after this error of the original.
    pub(crate) fn stand_in(&self, namespace: &str, error: &CallError) -> bool {
        error.reaction() != Reaction::Final && self.regions(namespace).contains(&self.region)
    }

    /// The answer of the original, or that of the mirror to the same `call`. `None` if the original is unreachable, and was never mirrored.
    pub(crate) async fn read<A: codec::Decode<()>>(
        self: &Arc<Self>,
        namespace: &str,
        mut original: BoxFuture<'_, Result<A, CallError>>,
        call: (&str, &(impl codec::Encode + Sync)),
    ) -> Result<Option<A>, CallError> {
        if !self.regions(namespace).contains(&self.region) {
            return original.await.map(Some);
        }
        let answered = match tokio::time::timeout(ORIGINAL_MAX, &mut original).await {
            Ok(answered) => answered,
            Err(_) => tokio::select! {
                biased;
                answered = original => answered,
                Ok(Some(mirrored)) = self.read_own(namespace, call) => return Ok(Some(mirrored)),
            },
        };
        match answered {
            Err(error) if self.stand_in(namespace, &error) => self.read_own(namespace, call).await,
            answered => answered.map(Some),
        }
    }

    /// Reads the mirror of this region, if it exists.
    pub(crate) async fn read_own<A: codec::Decode<()>>(
        self: &Arc<Self>,
        namespace: &str,
        call: (&str, &(impl codec::Encode + Sync)),
    ) -> Result<Option<A>, CallError> {
        let read = ask(&self.router, mirror(namespace, self.region, false), call, false).await;
        // It may have announcements whose node has stopped.
        Ok(if_exists(read)?
            .map(|(_, answer)| answer)
            .inspect(|_| self.refresh(namespace)))
    }

    /// Makes a change without the original. That works for an announcement, and for a setting that a starting runner only repeats.
    pub(super) async fn change(
        self: &Arc<Self>,
        namespace: &str,
        pool: &str,
        change: PoolChange,
    ) -> Option<Pools> {
        if let PoolChange::Announce(names) = change {
            let (own, turn) = (
                mirror(namespace, self.region, true),
                Turn::Announce(pool.to_owned(), names),
            );
            return Some(ask(&self.router, own, (ACTION, &turn), false).await.ok()?.1);
        }
        let before: Pools = self.read_own(namespace, (READ, &())).await.ok()??;
        let mut pools = before.clone();
        pools.change(pool.to_owned(), change).ok()?;
        (pools == before).then_some(pools)
    }

    fn updates_of(&self, namespace: &str) -> Arc<Mutex<Updates>> {
        let namespace = namespace.to_owned();
        self.updates.get(&namespace).unwrap_or_else(|| {
            let updates = Arc::<Mutex<Updates>>::default();
            self.updates.insert(namespace, updates.clone());
            updates
        })
    }

    /// The original has answered a read.
    pub(super) fn saw(self: &Arc<Self>, namespace: &str, meta: CallMeta) {
        let seen = ((meta.actor, meta.version), self.regions(namespace));
        if std::mem::replace(&mut self.updates_of(namespace).lock().seen, seen.clone()) != seen {
            self.refresh(namespace);
        }
    }

    /// Updates all mirrors in the background, until that has succeeded.
    pub(crate) fn refresh(self: &Arc<Self>, namespace: &str) {
        if self.regions(namespace).is_empty() {
            return;
        }
        let (mirrors, updates, namespace) = (self.clone(), self.updates_of(namespace), namespace.to_owned());
        updates.lock().is_due = true;
        if std::mem::replace(&mut updates.lock().has_task, true) {
            return;
        }
        let is_due = move || {
            let mut updates = updates.lock();
            updates.has_task = std::mem::take(&mut updates.is_due);
            updates.has_task
        };
        self.tasks.spawn_until_stop(Box::pin(async move {
            while is_due() {
                while let Err(error) = mirrors.update_all(&namespace).await {
                    tracing::debug!(namespace, %error, "a mirror of the pools was not updated");
                    tokio::time::sleep(RETRY).await;
                    if error.reaction() == Reaction::Final {
                        // The next read tries again.
                        mirrors.updates_of(&namespace).lock().seen = Default::default();
                        break;
                    }
                }
            }
        }));
    }

    async fn update_all(self: &Arc<Self>, namespace: &str) -> Result<(), CallError> {
        let read = ask_with_meta(&self.router, target(namespace, None), (READ, &()), false).await;
        let mut content = None;
        if let Some((meta, pools)) = if_exists(read)? {
            let (_, evictions) = ask(&self.router, target(namespace, None), eviction::READ, false).await?;
            content = Some(((meta.actor, meta.version), pools, evictions));
        }
        let decisions = plain::send(&self.router, target(namespace, None), &plain::Turn::Read).await?;
        let decisions = decisions.filter(|decisions| *decisions != plain::Decisions::default());
        let (creates, turn, copy) = (
            content.is_some(),
            &Turn::Update(content),
            &decisions.map(plain::Turn::Copy),
        );
        let all = self.regions(namespace).into_iter().map(|region| async move {
            self.update(namespace, mirror(namespace, region, creates), turn)
                .await?;
            match copy {
                Some(copy) => plain::send(&self.router, mirror(namespace, region, false), copy)
                    .await
                    .map(drop),
                None => Ok(()),
            }
        });
        join_all(all).await.into_iter().collect()
    }

    /// Updates one mirror, and passes its announcements on.
    async fn update(self: &Arc<Self>, namespace: &str, mirror: Target, turn: &Turn) -> Result<(), CallError> {
        let updated = if_exists(ask(&self.router, mirror, (ACTION, turn), false).await)?;
        let (_, (announced, names)): (_, (BTreeSet<String>, BTreeSet<String>)) = updated.unwrap_or_default();
        for pool in announced {
            let change = (pool, PoolChange::Announce(names.iter().cloned().collect()));
            let original = target(namespace, Some(CreateSpec::default()));
            ask::<Pools>(&self.router, original, (WRITE, &change), false).await?;
            self.refresh(namespace);
            // A mirror that refuses each update must not cause a busy loop.
            tokio::time::sleep(ORIGINAL_MAX).await;
        }
        Ok(())
    }
}

fn mirror(namespace: &str, region: RegionId, creates: bool) -> Target {
    Target::Key {
        namespace: namespace.to_owned(),
        name: hosted::POOLS.to_owned(),
        key: hosted::key_of_mirror(region),
        create: creates.then(|| CreateSpec {
            region: Some(region),
            ..CreateSpec::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pools(pool: &str, name: &str) -> Pools {
        let mut pools = Pools::default();
        pools
            .change(pool.into(), PoolChange::Announce(vec![name.into()]))
            .unwrap();
        pools
    }

    fn announced() -> Progress {
        Progress {
            source: (ActorId::default(), Version(2)),
            announced: ["b".into()].into(),
        }
    }

    #[test]
    fn mirror_ignores_late_updates_and_keeps_what_the_original_lacks() {
        let (mut progress, mut mirror) = (announced(), pools("b", "new"));
        let at = |version| (ActorId::default(), Version(version));
        progress.update(&mut mirror, at(1), pools("a", "old"));
        assert_eq!(mirror, pools("b", "new"));
        progress.update(&mut mirror, at(3), pools("a", "old"));
        assert_eq!(
            (mirror.pools.len(), mirror.names.len(), progress.announced.len()),
            (2, 2, 1)
        );
        let original = mirror.clone();
        progress.update(&mut mirror, at(4), original);
        assert!(progress.announced.is_empty());
    }

    #[test]
    fn mirror_keeps_its_stored_form() {
        assert_eq!(
            answer(&announced()).unwrap(),
            [&[1][..], &[0; 16], b"\x02\x01\x01b"].concat()
        );
    }
}
