//! Checks an image, and imports its actors one after the other.
//!
//! Invariant: an [`Image`] was read to its end, and each of its rows was decoded.

use std::collections::BTreeSet;
use std::io::{Read, Seek};

use anyhow::{Context as _, Result, bail, ensure};
use clinch_shard::images::{Fold, Identity, Name, Plan, Present, Step, Summary};
use clinch_types::{ActorId, Key, planted};
use futures_util::future::BoxFuture;

use super::Owners;
use super::export::{Export, Wanted, fold_live};
use super::file::{CHANGED, Entries};
use super::session::{ATTEMPTS, Session};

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

/// Gets the actors that an import replaces.
pub trait Undo: Send {
    /// The actor has stopped, and may be replaced when this returns it. It must not block.
    fn prepare<'a>(&'a mut self, present: Fold, _actor: &'a Wanted) -> BoxFuture<'a, Result<Fold>> {
        Box::pin(async { Ok(present) })
    }

    /// The actor that was prepared last is replaced, or may be.
    fn keep(&mut self, present: &Fold, actor: &Wanted, is_certain: bool) -> Result<()>;
}

impl Undo for Export<'_> {
    fn keep(&mut self, present: &Fold, actor: &Wanted, _: bool) -> Result<()> {
        self.add(present, actor)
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
        for actor in &self.actors {
            let (name, plan) = options.plan(actor);
            Session::new(owners, &name).ask(Step::Check(plan)).await?;
        }
        Ok(())
    }

    /// Stops at the first actor that fails. Those before it are in `done`. `undo` gets each actor that may be replaced, with its last write.
    pub async fn import(
        &mut self,
        owners: &dyn Owners,
        options: &Options,
        mut undo: Option<&mut dyn Undo>,
        done: &mut Vec<(Name, ActorId)>,
    ) -> Result<()> {
        let mut entries = Entries::new(&mut self.file)?;
        for checked in &self.actors {
            let mut actor = entries
                .actor()?
                .filter(|actor| actor.identity == checked.identity)
                .context(CHANGED)?;
            let (name, plan) = options.plan(checked);
            let session = Session::new(owners, &name);
            let imported = async {
                session.ask(Step::Begin(plan)).await?;
                if options.pauses {
                    session.ask(Step::ArrivePaused).await?;
                }
                let rows = session
                    .stage(std::iter::from_fn(|| entries.row(&mut actor).transpose()))
                    .await?;
                ensure!(rows == checked.rows, CHANGED);
                match &mut undo {
                    Some(undo) => replace(owners, &session, (&name, rows), *undo).await,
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
            done.push((name, id?));
        }
        Ok(())
    }
}

/// Exports the present actor after it has stopped, and replaces it by so many staged rows.
async fn replace(
    owners: &dyn Owners,
    session: &Session<'_>,
    (name, rows): (&Name, u64),
    undo: &mut dyn Undo,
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
