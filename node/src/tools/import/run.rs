//! The passes of an import over all namespaces: list, reserve, copy, and list again.
//!
//! Invariant: all keys are reserved before the first actor can run, because it may call any other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use clinch::cli::extension::{Failure, Outcome, asked_to_end, grouped};
use clinch_runner::import::{Reservation, Step, Unlisted};
use clinch_types::{ActorId, hash_128};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::Options;
use super::cluster::Cluster;
use super::copy::{Transfer, taken};
use super::problem::{PAUSE, retry};
use super::report::{Report, Status};
use super::rivet::{Actor, Engine, Pool, PoolKind};
use super::spool::Spool;

/// What is known of a namespace at Rivet.
#[derive(Default)]
struct Namespace {
    name: String,
    actor_names: BTreeSet<String>,
    pools: BTreeMap<String, PoolKind>,
    /// The hashes of all ids, combined without order.
    ids: u128,
    /// Its part of the spool that was written last.
    part: Range<u64>,
}

/// An actor whose key is reserved.
#[derive(serde::Serialize, serde::Deserialize)]
struct Reserved {
    actor: Actor,
    id: ActorId,
    was_imported: bool,
}

struct Run<'a> {
    options: &'a Options,
    engine: &'a Engine,
    cluster: &'a Cluster,
    report: &'a Report,
    /// Those of the namespace that is being copied.
    pools: BTreeMap<String, Pool<'a>>,
}

pub(super) async fn run(options: &Options) -> Outcome {
    let engine = Engine::connect(options).await?;
    let cluster = Cluster::connect(&options.remote).await?;
    let report = Report::new(&options.ids)?;
    let mut run = Run {
        options,
        engine: &engine,
        cluster: &cluster,
        report: &report,
        pools: BTreeMap::new(),
    };
    let outcome = tokio::select! {
        outcome = Box::pin(run.all()) => outcome,
        Ok(()) = asked_to_end() => Err(Failure::failed("the import was interrupted")),
        never = report.show_progress() => match never {},
    };
    if outcome.is_err() && !run.pools.is_empty() {
        report.say("what has arrived is kept: run the same command again to resume");
    }
    run.leave().await;
    drop(run);
    report.compact_ids();
    outcome.and_then(|()| report.finish(options.json))
}

impl Run<'_> {
    async fn all(&mut self) -> Outcome {
        let mut namespaces = self.namespaces().await?;
        let (mut listed, mut reserved) = (Spool::new()?, Spool::new()?);
        self.report.begin("listing", None);
        let total = self.list(&mut namespaces, &mut listed).await?;

        self.report.begin("reserving keys", Some(total));
        let mut total = 0;
        for namespace in &mut namespaces {
            total += self.reserve(namespace, &mut listed, &mut reserved).await?;
        }

        self.report.begin("copying", Some(total));
        for namespace in &namespaces {
            self.copy(namespace, &mut reserved).await?;
            self.leave().await;
        }

        self.report.begin("listing again", None);
        for namespace in &namespaces {
            self.compare_lists(namespace).await?;
        }
        Ok(())
    }

    /// The namespaces with their actor names, once they have no runners.
    async fn namespaces(&self) -> Outcome<Vec<Namespace>> {
        let mut all = Vec::new();
        for name in self.engine.namespaces(&self.options.namespace).await? {
            let mut actor_names = self.engine.actor_names(&name).await?;
            actor_names.extend(self.options.names.iter().map(|name| name.trim().to_owned()));
            actor_names.extend(self.cluster.names(&name).await?.into_iter().flatten());
            all.push(Namespace {
                name,
                actor_names,
                ..Namespace::default()
            });
        }
        let (began, wait) = (Instant::now(), self.options.wait);
        for Namespace { name, .. } in &all {
            let mut has_said = false;
            while let Some(runners) = self.engine.runners(name).await? {
                let text = format!(
                    "Rivet has runners in namespace {name:?} ({runners}): stop them and all callers, so that no write is left behind. \
                     A killed runner or import is listed for up to a minute"
                );
                if began.elapsed() >= Duration::from_secs(wait) {
                    return Err(Failure::failed(text));
                }
                if !std::mem::replace(&mut has_said, true) {
                    self.report.say(&format!("{text}. Waiting up to {wait} s"));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        if self.engine.forgets_names() {
            let text = "Rivet 3 lists only the actor names of connected runners";
            if all.iter().all(|namespace| namespace.actor_names.is_empty()) {
                return Err(Failure::usage(format!(
                    "{text}: give all names of your `setup({{ use }})`, as in `--names cart,order`"
                )));
            }
            self.report.say(&format!(
                "{text}: if a name is missing below, add it with --names"
            ));
        }
        Ok(all)
    }

    /// Returns the number of actors. Fails if a pool cannot be read.
    async fn list(&self, namespaces: &mut [Namespace], listed: &mut Spool<Actor>) -> Outcome<u64> {
        let mut total = 0;
        for namespace in namespaces {
            let mut counts = BTreeMap::from_iter(namespace.actor_names.iter().map(|name| (name.clone(), 0)));
            let (start, mut pools) = (listed.end()?, BTreeSet::new());
            namespace.ids = self
                .each_actor(namespace, |actor| {
                    listed.push(&actor)?;
                    *counts.entry(actor.name).or_default() += 1;
                    pools.insert((actor.pool, actor.datacenter));
                    Ok(())
                })
                .await?;
            namespace.part = start..listed.end()?;
            namespace.pools = self.engine.pool_kinds(&namespace.name, pools).await?;
            total += counts.values().sum::<u64>();
            let counts = Vec::from_iter(
                counts
                    .iter()
                    .map(|(name, count)| format!("{} {name}", grouped(*count))),
            );
            let counts = if counts.is_empty() {
                "no actor names".to_owned()
            } else {
                counts.join(", ")
            };
            self.report
                .say(&format!("namespace {:?}: {counts}", namespace.name));
        }
        Ok(total)
    }

    /// Returns [`Namespace::ids`].
    async fn each_actor(
        &self,
        namespace: &Namespace,
        mut take: impl FnMut(Actor) -> Outcome,
    ) -> Outcome<u128> {
        let mut ids = 0;
        for name in &namespace.actor_names {
            let count = |actor: Actor| {
                ids ^= hash_128(&[actor.actor_id.as_bytes()]);
                self.report.count_actor();
                take(actor)
            };
            self.engine.each_actor(&namespace.name, name, count).await?;
        }
        Ok(ids)
    }

    /// Returns the number of reserved actors.
    async fn reserve(
        &self,
        namespace: &mut Namespace,
        listed: &mut Spool<Actor>,
        reserved: &mut Spool<Reserved>,
    ) -> Outcome<u64> {
        self.cluster.create_if_missing(&namespace.name).await?;
        let (part, start, mut count) = (namespace.part.clone(), reserved.end()?, 0);
        let reserve = async |actor: Actor| {
            let again = self.options.again.contains(&actor.actor_id);
            Ok((
                retry(async || self.cluster.reserve(&actor, again).await).await,
                actor,
            ))
        };
        let mut answers = stream::iter(listed.read(&part)?)
            .map_ok(reserve)
            .try_buffer_unordered(self.options.jobs.into());
        while let Some((answer, actor)) = answers.try_next().await? {
            self.report.count_actor();
            match answer {
                Ok(Reservation::Ours { id, checksum }) => {
                    count += 1;
                    reserved.push(&Reserved {
                        actor,
                        id,
                        was_imported: checksum.is_some(),
                    })?;
                }
                Ok(Reservation::Destroyed(id)) => {
                    self.report.record(&actor, Some(id), Ok(Status::Destroyed))?
                }
                Ok(Reservation::Taken(id)) => self.report.record(&actor, None, Err(taken(id)))?,
                Err(problem) => self.report.record(&actor, None, Err(problem))?,
            }
        }
        namespace.part = start..reserved.end()?;
        Ok(count)
    }

    async fn copy(&mut self, namespace: &Namespace, reserved: &mut Spool<Reserved>) -> Outcome {
        for (name, kind) in &namespace.pools {
            let pool = Pool::join(self.engine, (&namespace.name, name), kind, &namespace.actor_names);
            self.pools.insert(name.clone(), pool.await?);
        }
        let (cluster, report, pools) = (self.cluster, self.report, &self.pools);
        // The missing actors first: callers may be waiting for them.
        for was_imported in [false, true] {
            let copy = async |one: Reserved| {
                if one.was_imported != was_imported {
                    return Ok(());
                }
                let (actor, pool) = (&one.actor, &pools[&one.actor.pool]);
                let result = Transfer {
                    actor,
                    pool,
                    cluster,
                    report,
                }
                .run()
                .await;
                report.count_actor();
                report.record(actor, Some(one.id), result)
            };
            let actors = stream::iter(reserved.read(&namespace.part)?).map(|one| one.map_err(Failure::from));
            actors
                .try_for_each_concurrent(usize::from(self.options.jobs), copy)
                .await?;
        }
        Ok(())
    }

    async fn leave(&mut self) {
        for left in join_all(std::mem::take(&mut self.pools).into_values().map(Pool::leave)).await {
            if let Err(problem) = left {
                self.report.say(&format!("warning: {problem}"));
            }
        }
    }

    /// Reports the actors that only one side has.
    async fn compare_lists(&self, namespace: &Namespace) -> Outcome {
        let name = &namespace.name;
        if self.each_actor(namespace, |_| Ok(())).await? != namespace.ids {
            self.report.fail(&format!("actors of namespace {name:?} were created or destroyed at Rivet during the import: stop its callers"));
        }
        let mut next = Some(String::new());
        while let Some(after) = next {
            let step = Step::Unlisted {
                run: self.cluster.run,
                after,
            };
            let page: Unlisted = retry(async || self.cluster.step(name, &step).await).await?;
            for (origin, id) in page.actors {
                self.report.fail(&format!(
                    "an earlier run has imported {origin} in namespace {name:?}, which Rivet no longer has. \
                     It is kept, until `clinch actors destroy {id}` removes it"
                ));
            }
            next = page.next;
        }
        Ok(())
    }
}
