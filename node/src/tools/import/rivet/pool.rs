//! The import as the runner of a pool: it joins, has each actor started, and leaves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clinch_client::percent_encode;
use http::Method;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::engine::{normal_pool, path};
use super::socket::Socket;
use super::wire::IMPORTING;
use super::{Actor, Data, Engine};
use crate::tools::import::problem::{PAUSE, Problem, Result, retry};

/// The pool that the import makes for [`PoolKind::Entries`].
const OWN_POOL: &str = "clinch-import";
/// An actor of a killed runner is free again after 45 s.
const WAKE_MAX: Duration = Duration::from_secs(120);
const WAKE_REQUEST_MAX: Duration = Duration::from_secs(10);

/// How the actors of a pool are read.
pub(crate) enum PoolKind {
    /// By having them started.
    Pages,
    /// The pool has only had RivetKit up to 2.2.1, which keeps all in KV entries. A newer runner in it would make Rivet convert its actors
    /// for good. So they stay asleep, and are read from another pool.
    Entries { datacenter: String },
    /// Not at all, until the user has done this.
    Missing(String),
}

pub(crate) struct Pool<'a> {
    engine: &'a Engine,
    /// Or why its actors cannot be read.
    socket: Result<Arc<Socket>>,
    /// The path of [`OWN_POOL`], if the socket is in that.
    own_pool: Option<String>,
}

impl<'a> Pool<'a> {
    pub(crate) async fn join(
        engine: &'a Engine,
        (namespace, name): (&str, &str),
        kind: &PoolKind,
        actor_names: &BTreeSet<String>,
    ) -> Result<Self> {
        // Rivet 3 gives a runner only actors of its names. Rivet 2 would overwrite what it has stored about them.
        let names = Vec::from_iter(actor_names.iter().filter(|_| engine.forgets_names()));
        let cannot = |why: &str| format!("the import cannot be a runner of its pool {name:?}: {why}");
        // A busy engine refuses runners for a moment.
        let connect = async |pool: &str| {
            let failed = |error| Problem::Interrupted(format!("{error:#}"));
            let attempt = async || {
                let socket = Socket::connect(engine, namespace, pool, &names).await;
                socket.map_err(failed)
            };
            let socket = retry(attempt).await;
            socket.map_err(|problem| Problem::Refused(cannot(&problem.to_string())))
        };
        let (socket, own_pool) = match kind {
            PoolKind::Pages => (connect(name).await, None),
            PoolKind::Entries { datacenter } => {
                let (route, body) = normal_pool(namespace, OWN_POOL, datacenter);
                engine.request(Method::PUT, &route, Some(&body)).await?;
                (connect(OWN_POOL).await, Some(route))
            }
            PoolKind::Missing(remedy) => {
                let why = format!("there is no such pool: {remedy}");
                (Err(Problem::Refused(cannot(&why))), None)
            }
        };
        Ok(Self {
            engine,
            socket,
            own_pool,
        })
    }

    pub(crate) async fn open(&self, actor: &Actor) -> Result<Data<'_>> {
        let socket = self.socket.as_ref().map_err(Problem::clone)?;
        if self.own_pool.is_some() {
            return Data::of_sleeping(socket, actor).await;
        }
        socket.session(|session| session.want(&actor.actor_id));
        let (generation, input) = socket.while_open(self.wake(socket, actor)).await??;
        Data::of_started(socket, actor, generation, input).await
    }

    /// Sends requests to an actor until one has reached this runner. Returns its generation and input.
    async fn wake(&self, socket: &Socket, actor: &Actor) -> Result<(u32, Option<Vec<u8>>)> {
        let (began, id) = (Instant::now(), percent_encode(&actor.actor_id));
        let started = || socket.session(|session| session.started(&actor.actor_id));
        let route = format!("/gateway/{id}/metadata");
        loop {
            let may_be_waiting = actor.reschedule_ts.is_some()
                || (actor.datacenter.is_some() && began.elapsed() > WAKE_REQUEST_MAX);
            if may_be_waiting && started().is_none() {
                // Rivet 2 pauses for minutes between its searches for a runner, and a request wakes only an actor that sleeps.
                let sleep = path(&format!("/actors/{id}/sleep"), &actor.namespace);
                self.engine
                    .request(Method::POST, &sleep, Some(&json!({})))
                    .await?;
            }
            let answer = timeout(
                WAKE_REQUEST_MAX,
                self.engine.client.request(Method::GET, &route, None),
            )
            .await;
            let why = match (answer, started()) {
                (Ok(Ok(_)), _) => {
                    return Err(Problem::Fatal(format!(
                        "a runner at Rivet has answered for {actor}: stop all runners there"
                    )));
                }
                (Ok(Err(error)), Some(started)) if error.is(IMPORTING.0, IMPORTING.1) => return Ok(started),
                (Ok(Err(error)), _) if error.is("actor", "not_found") => {
                    return Err(Problem::Refused(
                        "it was destroyed at Rivet during the import".into(),
                    ));
                }
                (Ok(Err(error)), _) => error.to_string(),
                (Err(_), _) => "no answer".to_owned(),
            };
            if began.elapsed() > WAKE_MAX {
                return Err(Problem::Refused(format!(
                    "Rivet has not started it within {WAKE_MAX:?}: {why}"
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(crate) async fn leave(self) -> Result {
        if let Ok(socket) = &self.socket {
            socket.leave().await;
        }
        if let Some(route) = &self.own_pool {
            self.engine.request(Method::DELETE, route, None).await?;
        }
        Ok(())
    }
}
