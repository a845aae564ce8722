//! An operator who exports actors, finds them, sets them back and undoes that, during all faults. Each command runs on a node, and dies
//! with it.
//!
//! A34: no read, also no stale one, sees a mixture. A restored actor is that of the image, and the undo image has the last write before
//! the restore. An abandoned restore leaves an actor that answers. Each send of an acknowledged turn arrives once. A search finds each
//! actor once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use clinch::simulate::Simulation;
use clinch::{Cluster, Consistency, Node};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::actors::{Book, BookHandle, Witness};
use crate::sim::Broken;
use crate::sim::run::RECOVERY_MAX;

const LAW: &str = "A34 a restored actor is its image (G1, G5, G9)";
const CALL_MAX: Duration = Duration::from_secs(20);
/// Rounds at one time.
const ROUNDS_MAX: usize = 4;
/// The stamps that an image may have. Higher ones are written after it.
const IN_IMAGE: [u8; 2] = [1, 2];

/// What the rounds of a run have seen.
#[derive(Default)]
struct Ledger {
    /// The acknowledged stamps, by namespace and key.
    written: BTreeMap<(&'static str, String), Vec<u8>>,
    restored: u64,
    problem: Option<String>,
}

/// The restores of one run.
#[derive(Default)]
pub(in crate::sim) struct Restores {
    ledger: Arc<Mutex<Ledger>>,
    made: usize,
    rounds: Vec<JoinHandle<()>>,
}

impl Restores {
    /// Begins a round on a new actor, through one of the nodes. Some are in the namespace with a copy, if the run has one.
    pub(in crate::sim) fn tend(&mut self, sim: &mut Simulation, copied: Option<&'static str>) {
        self.rounds.retain(|round| !round.is_finished());
        if self.rounds.len() >= ROUNDS_MAX {
            return;
        }
        self.made += 1;
        let (number, through) = (self.made, self.made % sim.len());
        let Some(node) = sim.node(through) else { return };
        let namespace = copied.filter(|_| number % 7 < 2).unwrap_or("default");
        let (ledger, machine) = (self.ledger.clone(), sim.machine(through));
        self.rounds.extend(sim.world().spawn(machine, async move {
            let book = node
                .cluster()
                .in_namespace(namespace)
                .get::<Book>(number.to_string());
            let round = Round {
                node: &node,
                ledger: &ledger,
                namespace,
                number,
                book,
            };
            // A fault may fail any step.
            let _failed = Box::pin(round.run()).await;
        }));
    }

    /// Kills the commands that still run, and checks all actors. Returns the number of restores.
    pub(in crate::sim) fn end(self, sim: &mut Simulation, broken: &mut Vec<Broken>) -> Result<u64> {
        self.rounds.iter().for_each(JoinHandle::abort);
        let Ledger {
            written,
            restored,
            problem,
        } = std::mem::take(&mut *self.ledger.lock());
        let checked = sim.run(|cluster| async move {
            try_join_all(
                written
                    .into_iter()
                    .map(|((namespace, key), stamps)| check(cluster.in_namespace(namespace), key, stamps)),
            )
            .await
        })?;
        broken.extend(problem.or(checked.err()).map(|text| Broken {
            law: LAW.into(),
            text,
        }));
        Ok(restored)
    }
}

async fn check(cluster: Cluster, key: String, stamps: Vec<u8>) -> Result<(), String> {
    let (until, is_destroyed) = (Instant::now() + RECOVERY_MAX, stamps.contains(&DESTROYING));
    let stamp = cluster
        .get::<Book>(key.as_str())
        .stamp()
        .timeout(RECOVERY_MAX)
        .await;
    if !stamp.as_ref().is_ok_and(|stamp| stamp.is_some() || is_destroyed) {
        return Err(format!("book {key} is left with the stamp {stamp:?}"));
    }
    loop {
        let noted = cluster
            .get::<Witness>(key.as_str())
            .stamps()
            .timeout(CALL_MAX)
            .await;
        if noted
            .iter()
            .flatten()
            .filter(|stamp| stamps.contains(stamp))
            .eq(&stamps)
        {
            return Ok(());
        }
        if Instant::now() > until {
            return Err(format!(
                "book {key} has sent {stamps:?}, and {noted:?} have arrived"
            ));
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// The last stamp before a book is destroyed, and the one that ends a round.
const DESTROYING: u8 = 254;
const LAST: u8 = 255;

/// The life of one actor.
struct Round<'a> {
    node: &'a Node,
    ledger: &'a Mutex<Ledger>,
    namespace: &'static str,
    number: usize,
    book: BookHandle,
}

impl Round<'_> {
    fn expect(&self, holds: bool, problem: String) {
        if !holds {
            self.ledger
                .lock()
                .problem
                .get_or_insert(format!("book {} in {}: {problem}", self.number, self.namespace));
        }
    }

    async fn write(&self, stamp: u8) -> Result<u8> {
        let before = self.book.write(stamp).timeout(CALL_MAX).await?;
        self.ledger
            .lock()
            .written
            .entry((self.namespace, self.number.to_string()))
            .or_default()
            .push(stamp);
        Ok(before)
    }

    async fn run(&self) -> Result<()> {
        let key = self.number.to_string();
        self.write(IN_IMAGE[0]).await?;
        let meanwhile = async {
            sleep(Duration::from_millis(self.number as u64 * 7 % 20)).await;
            self.write(IN_IMAGE[1]).await
        };
        let (image, _) = tokio::try_join!(self.node.export_actor(self.namespace, "book", &key), meanwhile)?;
        self.write(3).await?;
        let expected = if self.number % 11 < 2 {
            self.search().await?;
            // Its version then depends on the clock of this owner.
            self.restore(&image).await?;
            self.write(DESTROYING).await?;
            self.book.destroy().await?;
            self.restore(&image).await?;
            IN_IMAGE
        } else {
            let (undo, last) = tokio::select! {
                biased;
                done = async { tokio::try_join!(self.restore(&image), self.write_until_restored()) } => done?,
                () = self.read(Consistency::Linearizable) => return Ok(()),
                () = self.read(Consistency::Stale { max_age_ms: 5000 }) => return Ok(()),
            };
            self.restore(&undo).await?;
            [last; 2]
        };
        let stamp = self.book.stamp().timeout(CALL_MAX).await?;
        self.expect(
            expected.map(Some).contains(&stamp),
            format!("its stamp is {stamp:?}, and its image should have one of {expected:?}"),
        );
        self.write(LAST).await.map(drop)
    }

    async fn restore(&self, image: &[u8]) -> Result<Vec<u8>> {
        let undo = self.node.restore_actors(image).await?;
        self.ledger.lock().restored += 1;
        Ok(undo)
    }

    /// Returns the last stamp of the replaced actor.
    async fn write_until_restored(&self) -> Result<u8> {
        for last in 3..DESTROYING - 1 {
            let before = self.write(last + 1).await?;
            if before != last {
                self.expect(
                    IN_IMAGE.contains(&before),
                    format!("stamp {before} follows stamp {last}"),
                );
                return Ok(last);
            }
            sleep(Duration::from_millis(u64::from(last).pow(2))).await;
        }
        anyhow::bail!("the stamps are used up")
    }

    /// Ends only with a mixture.
    async fn read(&self, consistency: Consistency) {
        let mut pause = Duration::from_millis(2);
        while !matches!(self.book.stamp().consistency(consistency).await, Ok(None)) {
            sleep(pause).await;
            pause += Duration::from_millis(1) + pause / 4;
        }
        self.expect(false, "a read has seen a mixture".to_owned());
    }

    /// Looks for all books that are never destroyed.
    async fn search(&self) -> Result<()> {
        let known = self.ledger.lock().written.clone();
        let found = self
            .node
            .cluster()
            .in_namespace(self.namespace)
            .find::<Book>()
            .all()
            .await?;
        for (place, _) in known
            .iter()
            .filter(|((namespace, _), _)| *namespace == self.namespace)
        {
            let times = found
                .iter()
                .filter(|book| book.key.to_string() == place.1)
                .count();
            let holds = times == 1
                || self
                    .ledger
                    .lock()
                    .written
                    .get(place)
                    .is_none_or(|stamps| stamps.contains(&DESTROYING));
            self.expect(
                holds,
                format!("a search has found book {} {times} times", place.1),
            );
        }
        Ok(())
    }
}
