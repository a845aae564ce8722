//! Checks an image, and imports its actors: small ones side by side, and large ones alone.
//!
//! Invariant: an [`Image`] was read to its end, and each of its rows was decoded.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek};

use anyhow::{Context as _, Result, bail, ensure};
use clinch_shard::images::{Fold, Identity, Name, Plan, Present, Row, Step, Summary};
use clinch_types::{ActorId, Key, planted};
use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

use super::export::{Export, Wanted, fold_live};
use super::file::{CHANGED, Entries};
use super::session::{ATTEMPTS, Session};
use super::{ACTORS_AT_ONCE, Owners, ROW_BYTES, SMALL_BYTES};

/// How the actors of an image are imported.
#[derive(Debug)]
pub struct Options {
    /// The key of a fork, which also gets a new id.
    pub fork_as: Option<Key>,
    pub replaces: bool,
    pub pauses: bool,
}

impl Options {
    pub fn plan(&self, actor: &Summary) -> (Name, Plan) {
        let Identity {
            id,
            mut name,
            created,
        } = actor.identity.clone();
        name.key = self.fork_as.clone().unwrap_or(name.key);
        let keeps = self.fork_as.is_none().then_some((id, created));
        (
            name,
            Plan {
                keeps,
                code: actor.code.unwrap_or_default(),
                present: if self.replaces {
                    Present::Replace
                } else {
                    Present::Refuse
                },
            },
        )
    }
}

/// Gets the actors that an import replaces, several at once.
pub trait Undo: Sync {
    /// The actor has stopped, and may be replaced when this returns it. It must not block. If the actor was prepared before, that one was
    /// not replaced.
    fn prepare<'a>(&'a self, present: Fold, _actor: &'a Wanted) -> BoxFuture<'a, Result<Fold>> {
        Box::pin(async { Ok(present) })
    }

    /// The prepared actor is replaced, or may be.
    fn keep(&self, present: &Fold, actor: &Wanted, is_certain: bool) -> Result<()>;
}

impl Undo for Mutex<Export<'_>> {
    fn keep(&self, present: &Fold, actor: &Wanted, _: bool) -> Result<()> {
        self.lock().add(present, actor)
    }
}

/// An image that is whole.
pub struct Image<F> {
    pub file: F,
    pub actors: Vec<Summary>,
}

impl<F: Read + Seek> Image<F> {
    /// Reads all of a file. The error says what is wrong with it.
    pub fn open(mut file: F) -> Result<Self> {
        let (mut entries, mut actors, mut names) = (Entries::new(&mut file)?, Vec::new(), BTreeSet::new());
        // Its first actors would run, and call those that have not arrived.
        ensure!(
            entries.header.is_none(),
            "it has a namespace: `clinch namespaces import` imports it"
        );
        while let Some(actor) = entries.summary()? {
            ensure!(
                names.insert(actor.identity.place()),
                "it has {} twice",
                actor.identity.name
            );
            actors.push(actor);
        }
        Ok(Self { file, actors })
    }

    /// Asks whether the cluster would accept all actors.
    pub async fn check(&self, owners: &dyn Owners, options: &Options) -> Result<()> {
        for actors in self.actors.chunks(ACTORS_AT_ONCE) {
            let mut checks = Vec::new();
            for actor in actors {
                let (name, plan) = options.plan(actor);
                checks.push(async move { Session::new(owners, &name).ask(Step::Check(plan)).await });
            }
            for checked in join_all(checks).await {
                checked?;
            }
        }
        Ok(())
    }

    /// After a failure, no further actor begins. `done` gets the imported actors in the order of the image, and the error is that of the first
    /// other one. `undo` gets each actor that may be replaced, with its last write.
    pub async fn import(
        &mut self,
        owners: &dyn Owners,
        options: &Options,
        undo: Option<&dyn Undo>,
        done: &mut Vec<(Name, ActorId)>,
    ) -> Result<()> {
        let (file, actors, import) = (
            &mut self.file,
            &self.actors,
            Import {
                owners,
                options,
                undo,
            },
        );
        let (mut running, mut ended) = (FuturesUnordered::new(), Ended::default());
        let begin_all = async {
            let mut entries = Entries::new(file)?;
            for (at, checked) in actors.iter().enumerate() {
                let mut actor = entries
                    .actor()?
                    .filter(|actor| actor.identity == checked.identity)
                    .context(CHANGED)?;
                let mut rest = std::iter::from_fn(|| entries.row(&mut actor).transpose());
                let (first, is_small) = first_rows(&mut rest)?;
                let others_max = if is_small { ACTORS_AT_ONCE - 1 } else { 0 };
                while running.len() > others_max {
                    ended.add(running.next().await);
                }
                if !ended.failed.is_empty() {
                    break;
                }
                if is_small {
                    running.push(Box::pin(import.actor(at, checked, first, std::iter::empty())));
                } else {
                    ended.add(Some(Box::pin(import.actor(at, checked, first, rest)).await));
                }
            }
            anyhow::Ok(())
        };
        let read = begin_all.await;
        while !running.is_empty() {
            ended.add(running.next().await);
        }
        for (at, id) in ended.done {
            done.push((options.plan(&actors[at]).0, id));
        }
        ended.failed.pop_first().map_or(read, |(_, error)| Err(error))
    }
}

/// The rows of an actor until it proves large, and whether it is small.
fn first_rows(rows: &mut impl Iterator<Item = Result<Row>>) -> Result<(Vec<Row>, bool)> {
    let (mut first, mut bytes) = (Vec::new(), 0);
    while bytes <= SMALL_BYTES {
        let Some(row) = rows.next().transpose()? else {
            return Ok((first, true));
        };
        bytes += ROW_BYTES + row.0.len() + row.1.len();
        first.push(row);
    }
    Ok((first, false))
}

/// The outcomes of actors, by their places in the image.
#[derive(Default)]
struct Ended {
    done: BTreeMap<usize, ActorId>,
    failed: BTreeMap<usize, anyhow::Error>,
}

impl Ended {
    fn add(&mut self, outcome: Option<(usize, Result<ActorId>)>) {
        match outcome {
            Some((at, Ok(id))) => self.done.extend([(at, id)]),
            Some((at, Err(error))) => self.failed.extend([(at, error)]),
            None => {}
        }
    }
}

/// What the actors of one import share.
struct Import<'a> {
    owners: &'a dyn Owners,
    options: &'a Options,
    undo: Option<&'a dyn Undo>,
}

impl Import<'_> {
    /// Imports the actor at this place of the image.
    async fn actor(
        &self,
        at: usize,
        checked: &Summary,
        first: Vec<Row>,
        rest: impl Iterator<Item = Result<Row>>,
    ) -> (usize, Result<ActorId>) {
        let (name, plan) = self.options.plan(checked);
        let session = Session::new(self.owners, &name);
        let imported = async {
            session.ask(Step::Begin(plan)).await?;
            if self.options.pauses {
                session.ask(Step::ArrivePaused).await?;
            }
            let rows = session.stage(first.into_iter().map(Ok).chain(rest)).await?;
            ensure!(rows == checked.rows, CHANGED);
            match self.undo {
                Some(undo) => replace(self.owners, &session, (&name, rows), undo).await,
                None => session
                    .finish(rows, None)
                    .await?
                    .context("the owner does not know the import"),
            }
        };
        let id = imported.await;
        if id.is_err() {
            session.cancel().await;
        }
        (at, id)
    }
}

/// Exports the present actor after it has stopped, and replaces it by so many staged rows.
async fn replace(
    owners: &dyn Owners,
    session: &Session<'_>,
    (name, rows): (&Name, u64),
    undo: &dyn Undo,
) -> Result<ActorId> {
    let wanted = Wanted::exactly(name.clone());
    for _ in 0..ATTEMPTS {
        let read = async {
            undo.prepare(fold_live(owners, &wanted, usize::MAX).await?, &wanted)
                .await
        };
        let (hold, present) = match planted!("undo-before-stop") {
            true => session.hold(std::future::ready(read.await)).await?,
            false => session.hold(read).await?,
        };
        if let Some(outcome) = session.finish(rows, Some(hold)).await.transpose() {
            undo.keep(&present, &wanted, outcome.is_ok())?;
            return outcome;
        }
    }
    bail!("{name} is unchanged: its owner has changed {ATTEMPTS} times. Try again")
}
