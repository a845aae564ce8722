//! The pools of a namespace and the names of its hosted actors: one built-in actor keeps them, and each node has a cache.
//!
//! Invariant: a name is stored before its runner gets an actor, and is never removed. So it stays hosted while no runner is there.
//! Not here: what a region uses while it cannot reach that actor (`mirror`), the runners of pinned namespaces (`residency`),
//! which pools admit plain runners (`plain`), and calls that name no existing pool (`unknown`).

mod mirror;
pub(crate) mod plain;
pub(crate) mod residency;
pub(crate) mod unknown;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::{Actor, Error, Kv, RawHandle, Spec};
use clinch_client::{Recent, Router};
use clinch_seams::Tasks;
use clinch_types::{ActorError, CallError, CreateSpec, Key, RegionId, Target, code, codec, group, hosted};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::mirror::Mirrors;
use crate::eviction;
use crate::protocol::Headers;
use crate::storage::{READ, WRITE, answer, ask, ask_with_meta, import, request};

/// Most names and pools of a namespace.
const NAMES_MAX: usize = 4096;
const POOLS_MAX: usize = 64;
/// Most characters of the name of a pool.
const POOL_NAME_MAX: usize = 64;
/// How long a node goes on with what it has read.
const FRESH: Duration = Duration::from_secs(1);
/// Namespaces in the cache.
const CACHED: usize = 4096;

/// The pools of a namespace, and the names of its hosted actors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default)]
pub struct Pools {
    /// The names that runners have announced.
    pub names: BTreeSet<String>,
    /// The pools that were set, or have had a runner.
    pub pools: BTreeMap<String, Pool>,
}

/// The settings of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    /// Whether actors leave a runner when one with a higher version connects.
    pub drains_on_upgrade: bool,
    /// How its runners are asked to connect, if they do not by themselves.
    pub serverless: Option<Serverless>,
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            drains_on_upgrade: true,
            serverless: None,
        }
    }
}

/// A web server that runs an actor for as long as a request lasts.
#[derive(Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Serverless {
    /// The URL below which it has `/start` and `/metadata`.
    pub url: String,
    /// Headers of each request to it. They may be secret.
    pub headers: Headers,
    /// Seconds that one request may last.
    pub lifespan_s: u32,
    /// The gateway to which its runners connect.
    pub endpoint: String,
}

impl fmt::Debug for Serverless {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serverless").finish_non_exhaustive()
    }
}

/// Checks the name of a pool.
///
/// # Errors
/// `validation.invalid_input` with the rule.
pub fn check_pool_name(name: &str) -> Result<(), ActorError> {
    if (1..=POOL_NAME_MAX).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
    {
        return Ok(());
    }
    let shown: String = name.chars().take(POOL_NAME_MAX + 1).collect();
    let message =
        format!("the pool name {shown:?} must have 1 to {POOL_NAME_MAX} letters, digits, `-`, `_` or `.`");
    Err(ActorError::new("validation", "invalid_input", message))
}

/// The command that creates a pool or changes it, for the text of a refusal.
pub(crate) fn set_command(namespace: &str, pool: &str) -> String {
    match namespace {
        "default" => format!("clinch pools set {pool}"),
        _ => format!("clinch pools set {pool} --namespace {namespace}"),
    }
}

/// A change of [`Pools`]. Each one creates its pool.
#[derive(Encode, Decode)]
pub(crate) enum PoolChange {
    Announce(Vec<String>),
    SetDrain(bool),
    SetServerless(Option<Serverless>),
    Remove,
}

impl Pools {
    fn change(&mut self, name: String, change: PoolChange) -> Result<(), Error> {
        let pool = self.pools.entry(name.clone()).or_default();
        match change {
            PoolChange::Announce(names) => self.names.extend(names),
            PoolChange::SetDrain(drains) => pool.drains_on_upgrade = drains,
            PoolChange::SetServerless(serverless) => pool.serverless = serverless,
            PoolChange::Remove => drop(self.pools.remove(&name)),
        }
        for (what, count, max) in [
            ("actor names", self.names.len(), NAMES_MAX),
            ("pools", self.pools.len(), POOLS_MAX),
        ] {
            if count > max {
                let message = format!(
                    "the namespace would have {count} {what}, at most {max} are allowed: use another namespace"
                );
                return Err(Error::new("validation", "invalid_input", message));
            }
        }
        Ok(())
    }

    pub(crate) fn serverless(&self, pool: &str) -> Option<&Serverless> {
        self.pools.get(pool)?.serverless.as_ref()
    }
}

impl Actor for Pools {
    const NAME: &'static str = "pools";
    type Handle = RawHandle;
    type Vars = ();
    type ConnState = ();

    fn spec() -> Spec<Self> {
        Spec::<Self>::from_default()
            .shared(READ, |pools, c, args| {
                Box::pin(async move { request(&c, args).and_then(|()| answer(pools)) })
            })
            .exclusive(import::ACTION, |_, c, args| {
                Box::pin(async move { import::origins::run(&c.kv(), request(&c, args)?) })
            })
            .exclusive(eviction::ACTION, |_, c, args| {
                Box::pin(async move { eviction::run(&c.kv(), request(&c, args)?) })
            })
            .exclusive(mirror::ACTION, |pools, c, args| {
                Box::pin(async move { mirror::run(pools, &c.kv(), request(&c, args)?) })
            })
            .exclusive(plain::ACTION, |_, c, args| {
                Box::pin(async move { plain::run(&c.kv(), request(&c, args)?) })
            })
            .exclusive(residency::ACTION, |pools, c, args| {
                Box::pin(async move { residency::run(pools, &c.kv(), request(&c, args)?) })
            })
            .exclusive(WRITE, |pools, c, args| {
                Box::pin(async move {
                    let (pool, change): (String, _) = request(&c, args)?;
                    if matches!(change, PoolChange::Remove) {
                        residency::forget(&c.kv(), &pool)?;
                        plain::run(&c.kv(), plain::Turn::Set(pool.clone(), None))?;
                    }
                    pools.change(pool, change).and_then(|()| answer(pools))
                })
            })
    }
}

/// What this node has read of the pools.
pub(crate) struct PoolCache {
    router: Router,
    pub(crate) mirrors: Arc<Mirrors>,
    namespaces: Recent<String, Arc<Cached>>,
}

#[derive(Default)]
struct Cached {
    /// Whether the last read has reached neither the original nor a mirror.
    is_guess: AtomicBool,
    /// With the time at which the read began.
    read: Mutex<Option<(Instant, Arc<Pools>)>>,
    reading: tokio::sync::Mutex<()>,
}

impl Cached {
    fn fresh(&self) -> Option<Arc<Pools>> {
        let read = self.read.lock().clone();
        read.and_then(|(at, pools)| (at.elapsed() < FRESH).then_some(pools))
    }

    fn keep(&self, began: Instant, pools: Pools) -> Arc<Pools> {
        let mut read = self.read.lock();
        match &*read {
            Some((at, newer)) if *at > began => newer.clone(),
            _ => read.insert((began, Arc::new(pools))).1.clone(),
        }
    }
}

impl PoolCache {
    pub(crate) fn new(router: Router, tasks: Tasks, region: RegionId) -> Self {
        let namespaces = Recent::new(CACHED);
        let mirrors = Mirrors::new(router.clone(), tasks, region);
        Self {
            router,
            mirrors,
            namespaces,
        }
    }

    fn cached(&self, namespace: &str) -> Arc<Cached> {
        let namespace = namespace.to_owned();
        self.namespaces.get(&namespace).unwrap_or_else(|| {
            let cached = Arc::<Cached>::default();
            self.namespaces.insert(namespace, cached.clone());
            cached
        })
    }

    /// What was read last, however old.
    pub(crate) fn known(&self, namespace: &str) -> Option<Arc<Pools>> {
        self.cached(namespace)
            .read
            .lock()
            .as_ref()
            .map(|(_, pools)| pools.clone())
    }

    /// The pools as they were at most a second ago. While they are being read or cannot be, those that were read last.
    pub(crate) async fn recent(&self, namespace: &str) -> Result<Arc<Pools>, CallError> {
        let cached = self.cached(namespace);
        if let Some(pools) = cached.fresh() {
            return Ok(pools);
        }
        let known = self.known(namespace);
        let _reading = match (cached.reading.try_lock(), &known) {
            (Ok(reading), _) => reading,
            (Err(_), Some(known)) => return Ok(known.clone()),
            (Err(_), None) => {
                drop(cached.reading.lock().await);
                return match cached.fresh() {
                    Some(pools) => Ok(pools),
                    None => self.read(namespace).await,
                };
            }
        };
        match known {
            Some(known) => {
                let read = tokio::time::timeout(FRESH, self.read(namespace)).await;
                let read = read.ok().and_then(Result::ok);
                Ok(read.unwrap_or_else(|| cached.keep(Instant::now(), Pools::clone(&known))))
            }
            None => self.read(namespace).await,
        }
    }

    pub(crate) async fn read(&self, namespace: &str) -> Result<Arc<Pools>, CallError> {
        let began = Instant::now();
        let original = Box::pin(async {
            let read = ask_with_meta(&self.router, target(namespace, None), (READ, &()), false).await;
            Ok(if_exists(read)?.map_or_else(Pools::default, |(meta, pools)| {
                self.mirrors.saw(namespace, meta);
                pools
            }))
        });
        let pools = Box::pin(self.mirrors.read(namespace, original, (READ, &()))).await?;
        self.cached(namespace)
            .is_guess
            .store(pools.is_none(), Ordering::Relaxed);
        let pools = pools
            .or_else(|| self.known(namespace).map(Arc::unwrap_or_clone))
            .unwrap_or_default();
        Ok(self.cached(namespace).keep(began, pools))
    }

    /// Fails if the last read may lack pools and names, so that a missing one proves nothing.
    pub(crate) fn check_complete(&self, namespace: &str) -> Result<(), CallError> {
        if !self.cached(namespace).is_guess.load(Ordering::Relaxed) {
            return Ok(());
        }
        let message = format!(
            "the region that knows the pools and actor types of namespace {namespace:?} cannot be reached"
        );
        Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into())
    }

    pub(crate) async fn change(
        &self,
        namespace: &str,
        pool: &str,
        change: PoolChange,
    ) -> Result<Arc<Pools>, CallError> {
        let target = target(namespace, Some(CreateSpec::default()));
        let pools = match ask(&self.router, target, (WRITE, &(pool, &change)), false).await {
            Ok((_, pools)) => pools,
            Err(error) if self.mirrors.stand_in(namespace, &error) => {
                Box::pin(self.mirrors.change(namespace, pool, change))
                    .await
                    .ok_or(error)?
            }
            Err(error) => return Err(error),
        };
        self.mirrors.refresh(namespace);
        Ok(self.cached(namespace).keep(Instant::now(), pools))
    }
}

/// `None` if the namespace has no such actor.
pub(crate) fn if_exists<T>(answer: Result<T, CallError>) -> Result<Option<T>, CallError> {
    match answer {
        Err(CallError::Failed(error)) if error.is(group::ACTOR, code::NOT_FOUND) => Ok(None),
        answer => answer.map(Some),
    }
}

/// A KV entry of the actor, or its default.
pub(crate) fn entry<T: codec::Decode<()> + Default>(kv: &Kv<'_>, key: [u8; 1]) -> Result<T, Error> {
    let stored = kv.get_bytes(key)?.map(|bytes| codec::decode(&bytes)).transpose();
    Ok(stored.map_err(Error::internal)?.unwrap_or_default())
}

pub(crate) fn target(namespace: &str, create: Option<CreateSpec>) -> Target {
    Target::Key {
        namespace: namespace.to_owned(),
        name: hosted::POOLS.to_owned(),
        key: Key::empty(),
        create,
    }
}
