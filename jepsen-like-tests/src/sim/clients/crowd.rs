//! Many actors with KV entries that are created during a run. Half of them are destroyed again.
//!
//! A26: at rest, each actor that lives is found by its key and by its id, and no destroyed one is.
//! A28: the records of destroyed actors are deleted as fast as the actors are destroyed.
//! Not here: what the stores contain (`records`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch::simulate::Simulation;
use clinch::{Cluster, Error, RawHandle};
use clinch_types::{ActorId, Target};
use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::sim::Broken;
use crate::sim::laws::records;
use crate::sim::nemesis::Nemesis;

const ACTOR: &str = "kvStore";
const CALL_MAX: Duration = Duration::from_secs(20);
/// Most KV entries of an actor.
const ENTRIES_MAX: u64 = 24;
/// Number of actors that are destroyed at once in the end.
const BURST: u64 = 100;
/// Time in which their records must be deleted on all replicas.
const DELETED_MAX: Duration = Duration::from_secs(3);

/// The actors of one run.
#[derive(Default)]
pub(in crate::sim) struct Crowd {
    made: u64,
    /// The id of each actor whose calls were all acknowledged, and whether it lives.
    known: Arc<Mutex<BTreeMap<u64, (ActorId, bool)>>>,
}

fn actor(cluster: &Cluster, number: u64) -> RawHandle {
    cluster.raw(ACTOR, format!("crowd{number}"))
}

/// Creates an actor, and destroys it unless it `stays`.
async fn live(cluster: Cluster, number: u64, stays: bool) -> Result<ActorId, Error> {
    let entries: Vec<(String, u64)> = (0..=number * 7 % ENTRIES_MAX)
        .map(|entry| (entry.to_string(), number))
        .collect();
    let actor = actor(&cluster, number);
    let put = actor.action::<usize>("putBatch", (entries,));
    let (_, meta) = put.timeout(CALL_MAX).meta().await?;
    if !stays {
        actor.destroy().await?;
    }
    Ok(meta.actor)
}

impl Crowd {
    /// Begins the life of a further actor, through one of the nodes. With `copied`, also that of one in this namespace.
    pub(in crate::sim) fn tend(&mut self, sim: &mut Simulation, copied: Option<&'static str>) {
        self.made += 1;
        let (number, known) = (self.made, self.known.clone());
        let through = usize::try_from(number / 2).unwrap_or_default() % sim.len();
        let Some(node) = sim.node(through) else { return };
        let (machine, stays) = (sim.machine(through), number.is_multiple_of(2));
        if let Some(namespace) = copied {
            // Only the stores show what has become of it.
            let life = live(node.cluster().in_namespace(namespace), number, stays);
            sim.world().spawn(machine, life);
        }
        let life = live(node.cluster().clone(), number, stays);
        sim.world().spawn(machine, async move {
            // After an error, the actor may or may not exist.
            if let Ok(id) = life.await {
                known.lock().insert(number, (id, stays));
            }
        });
    }

    /// A26.
    pub(in crate::sim) fn is_found(
        &self,
        sim: &mut Simulation,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        let known = self.known.lock().clone();
        let wrong = sim.run(|cluster| async move {
            let looks = known
                .into_iter()
                .map(|(number, known)| look(&cluster, number, known));
            join_all(looks).await.into_iter().flatten().next()
        })?;
        broken.extend(wrong.map(|text| Broken {
            law: "A26 an actor is found by key and by id (G1, G9)".into(),
            text,
        }));
        Ok(())
    }

    /// A28.
    pub(in crate::sim) fn is_deleted_soon(
        &self,
        sim: &mut Simulation,
        nemesis: &mut Nemesis,
        broken: &mut Vec<Broken>,
    ) -> anyhow::Result<()> {
        let numbers = self.made + 1..=self.made + BURST;
        let lives =
            |cluster: Cluster| join_all(numbers.map(move |number| live(cluster.clone(), number, false)));
        let ids: Result<Vec<ActorId>, Error> = sim.run(lives)?.into_iter().collect();
        let problem = match ids {
            Ok(ids) => nemesis.wait(sim, DELETED_MAX, |sim| records::any_of(sim, &ids)),
            Err(error) => Some(format!("an actor cannot be created and destroyed: {error}")),
        };
        broken.extend(problem.map(|problem| Broken {
            law: "A28 deleting keeps up (G9, G10)".into(),
            text: format!("{DELETED_MAX:?} after {BURST} actors were destroyed, {problem}"),
        }));
        Ok(())
    }
}

/// Reads an actor by its key and by its id. Returns what is wrong.
async fn look(cluster: &Cluster, number: u64, (id, lives): (ActorId, bool)) -> Option<String> {
    let by_id = RawHandle::new(Arc::new(cluster.clone()), Target::Id(id));
    for (way, handle) in [("key", actor(cluster, number).existing()), ("id", by_id)] {
        let read = handle.action::<Option<u64>>("get", ("0",));
        match read.timeout(CALL_MAX).meta().await {
            Ok((value, meta)) if lives && (value, meta.actor) == (Some(number), id) => {}
            Err(error) if !lives && error.is("actor", "not_found") => {}
            other => {
                let state = if lives { "lives" } else { "is destroyed" };
                return Some(format!(
                    "actor {number} {state}, and a read by {way} gives {other:?}"
                ));
            }
        }
    }
    None
}
