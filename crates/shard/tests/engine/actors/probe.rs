//! A general actor for tests, and the gates on which turns wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{CallOp, CallRequest, Dedup, Key, RequestId, Target};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::prelude::*;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "count")]
pub struct Count(pub i64);

/// How many times user code of an actor ran, by the actor's key, over all nodes: they share one process.
static RUNS: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// Semaphores on which turns wait until the test adds permits.
static GATES: Mutex<BTreeMap<String, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

pub fn ran(key: &str) {
    *RUNS.lock().entry(key.to_owned()).or_default() += 1;
}

pub fn runs(key: &str) -> u64 {
    RUNS.lock().get(key).copied().unwrap_or(0)
}

/// The gate of this name; closed until permits are added. Names must be unique in a test binary.
pub fn gate(name: &str) -> Arc<Semaphore> {
    GATES
        .lock()
        .entry(name.to_owned())
        .or_insert_with(|| Arc::new(Semaphore::new(0)))
        .clone()
}

/// A general actor for tests.
#[derive(Default, Serialize, Deserialize)]
pub struct Probe {
    count: i64,
    notes: Vec<String>,
}

#[clinch::actor(name = "probe", events(Count), action_timeout = "20s")]
impl Probe {
    #[action]
    fn add(&mut self, c: &Ctx<Self>, by: i64) -> i64 {
        ran(&c.key().to_string());
        self.count += by;
        c.broadcast(Count(self.count));
        self.count
    }

    #[action]
    fn get(&self) -> i64 {
        self.count
    }

    /// A turn that changes nothing.
    #[action]
    fn look(&mut self, c: &Ctx<Self>) -> i64 {
        ran(&c.key().to_string());
        self.count
    }

    /// Adds, then waits for the gate before the turn ends.
    #[action]
    async fn add_held(&mut self, c: &Ctx<Self>, by: i64, name: String) -> i64 {
        ran(&c.key().to_string());
        self.count += by;
        gate(&name)
            .acquire()
            .await
            .expect("gates are never closed")
            .forget();
        self.count
    }

    /// Produces every kind of effect, and then ends in the given way.
    #[action]
    async fn everything(&mut self, c: &Ctx<Self>, end: String) -> Result<i64> {
        ran(&c.key().to_string());
        self.count += 100;
        self.notes.push(end.clone());
        c.kv().put("note", &end)?;
        c.kv().delete("old")?;
        c.me().add(1000).after(Duration::from_secs(3600))?;
        c.broadcast(Count(self.count));
        match end.as_str() {
            "err" => Err(Error::user("no_deal", "changed my mind")),
            "panic" => panic!("a bug in the application"),
            "hang" => std::future::pending().await,
            _ => Ok(self.count),
        }
    }

    #[action]
    fn seed(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.kv().put("old", &1)
    }

    /// Returns state, notes, KV keys and number of schedules.
    #[action]
    fn contents(&self, c: &Ctx<Self>) -> Result<(i64, Vec<String>, Vec<String>, usize)> {
        let keys = c
            .kv()
            .list("")?
            .iter()
            .filter_map(|e| e.key_str().map(str::to_owned))
            .collect();
        Ok((self.count, self.notes.clone(), keys, c.schedules().list()?.len()))
    }

    #[action]
    fn end(&mut self, c: &Ctx<Self>) {
        c.destroy();
    }

    /// Calls the next actor of the list, with the rest of the list.
    #[action]
    async fn around(&mut self, c: &Ctx<Self>, mut keys: Vec<String>) -> Result<()> {
        ran(&c.key().to_string());
        if keys.is_empty() {
            return Ok(());
        }
        let next = keys.remove(0);
        c.get::<Probe>(next).around(keys).await
    }
}

/// The request for a call of a [`Probe`].
pub fn request_for(key: &str, action: &str, args: impl Serialize, request: RequestId) -> CallRequest {
    let args = clinch::encode(&args).expect("arguments");
    CallRequest {
        id: request,
        dedup: Dedup::Session { acked_below: 1 },
        consistency: Default::default(),
        ..CallRequest::new(
            probe_target(key),
            CallOp::Action {
                name: action.into(),
                args,
            },
        )
    }
}

pub fn probe_target(key: &str) -> Target {
    Target::Key {
        namespace: "default".into(),
        name: "probe".into(),
        key: Key::new([key]).expect("a short key"),
        create: Some(Default::default()),
    }
}
