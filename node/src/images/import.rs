//! Checks an image, and imports its actors one after the other.
//!
//! Invariant: an [`Image`] was read to its end, and each of its rows was decoded.

use std::collections::BTreeSet;
use std::io::{Read, Seek};

use anyhow::{Context as _, Result, bail, ensure};
use clinch_backup::image::Reader;
use clinch_shard::images::{Identity, Name, Plan, Reply, Step, Summary};
use clinch_types::{ActorError, ActorId, Key, code, codec, group};

use super::{Owners, Session, may_pass};

/// Bytes of rows in one request, unless it has only one. Proxies often refuse more than a MiB.
const PART_BYTES: usize = 512 << 10;
/// What each row counts beyond its length.
const ROW_BYTES: usize = 128;
const CHANGED: &str = "the image has changed while it was read";

/// How the actors of an image are imported.
#[derive(Debug)]
pub(crate) struct Options {
    /// The key of a fork, which also gets a new id.
    pub(crate) fork_as: Option<Key>,
    pub(crate) replaces: bool,
}

impl Options {
    fn plan(&self, actor: &Summary) -> (Name, Plan) {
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
                replaces: self.replaces,
            },
        )
    }
}

/// An image that is whole.
pub(crate) struct Image<F> {
    file: F,
    pub(crate) actors: Vec<Summary>,
}

impl<F: Read + Seek> Image<F> {
    /// Reads all of a file. The error says what is wrong with it.
    pub(crate) fn open(mut file: F) -> Result<Self> {
        file.rewind()?;
        let (mut reader, mut actors) = (Reader::new(&mut file)?, Vec::<Summary>::new());
        while let Some((key, value)) = reader.row()? {
            if key.is_empty() {
                actors.push(Summary::new(
                    codec::decode(value).context("the name of an actor cannot be read")?,
                ));
            } else {
                let actor = actors
                    .last_mut()
                    .context("it has more than actors: use the release that has written it")?;
                actor.add(key, value).map_err(anyhow::Error::msg)?;
            }
        }
        let mut names = BTreeSet::new();
        for Summary { identity, code, .. } in &actors {
            ensure!(code.is_some(), "{} has no state", identity.name);
            ensure!(names.insert(&identity.name), "it has {} twice", identity.name);
        }
        Ok(Self { file, actors })
    }

    /// Asks whether the cluster would accept all actors.
    pub(crate) async fn check(&self, owners: &dyn Owners, options: &Options) -> Result<()> {
        for actor in &self.actors {
            let (name, plan) = options.plan(actor);
            Session::new(owners, &name).ask(Step::Check(plan)).await?;
        }
        Ok(())
    }

    /// Stops at the first actor that fails. Those before it are in `done`.
    pub(crate) async fn import(
        &mut self,
        owners: &dyn Owners,
        options: &Options,
        done: &mut Vec<(Name, ActorId)>,
    ) -> Result<()> {
        self.file.rewind()?;
        let mut reader = Reader::new(&mut self.file)?;
        for actor in &self.actors {
            let (name, plan) = options.plan(actor);
            let session = Session::new(owners, &name);
            let id = send(&session, plan, actor, &mut reader).await;
            if id.is_err() {
                session.cancel().await;
            }
            done.push((name, id?));
        }
        Ok(())
    }
}

async fn send(
    session: &Session<'_>,
    plan: Plan,
    actor: &Summary,
    reader: &mut Reader<impl Read>,
) -> Result<ActorId> {
    ensure!(
        reader.row()?.context(CHANGED)?.1 == codec::encode(&actor.identity)?,
        CHANGED
    );
    session.ask(Step::Begin(plan)).await?;
    let (mut part, mut bytes, mut sent) = (Vec::new(), 0, 0);
    for number in 0..actor.rows {
        let (key, value) = reader.row()?.context(CHANGED)?;
        let size = ROW_BYTES + key.len() + value.len();
        if bytes + size > PART_BYTES && !part.is_empty() {
            session.ask(Step::Stage(sent, std::mem::take(&mut part))).await?;
            (bytes, sent) = (0, number);
        }
        bytes += size;
        part.push((key.to_vec(), value.to_vec()));
    }
    session.ask(Step::Stage(sent, part)).await?;
    match session.ask(Step::Finish(actor.rows)).await {
        Ok(Reply::Done(id)) => Ok(id),
        Ok(other) => bail!("the owner has answered the end of an import with {other:?}"),
        Err(error) if may_pass(&error) => {
            let message = format!(
                "the cluster may or may not finish the import of {}: {}",
                session.name, error.message
            );
            Err(ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, message).into())
        }
        Err(error) => Err(error.into()),
    }
}
