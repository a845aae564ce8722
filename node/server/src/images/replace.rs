//! Stops and empties a namespace, so that an image can take the place of its actors.
//!
//! Invariant: the namespace stays closed throughout. Each stage is an import with its own version, so owners refuse a late step of
//! an earlier stage. The sends of destroyed actors are deleted before their targets, which tell their namespace. So a command that
//! follows an interrupted one finds those that are left.

use std::time::Duration;

use anyhow::{Result, bail};
use clinch_shard::images::{Fill, Part, Reply};
use clinch_shard::{Discard, DiscardStep};
use clinch_types::{RegionId, Slot, Version, planted};
use futures_util::future::try_join_all;

use super::namespace::{NamespaceCut, version_in};
use super::{Closing, Owners, Request};

/// In place of the checksum of an image: the actors are unchanged, or are being deleted.
const STOPPED: u128 = 1;
const CLEARING: u128 = 2;
const SHARDS_AT_ONCE: usize = 16;
/// How long a namespace with TypeScript actors stays stopped at least, so that gateways refuse their last calls. A runner holds a committed
/// call for up to two seconds.
const LAST_CALLS: Duration = Duration::from_secs(5);

/// How far [`empty`] has come before an error.
#[derive(Debug, Clone, Copy)]
pub enum Reached {
    /// It has asked to close the namespace.
    Closing,
    /// It could not save the actors, and has opened the namespace again.
    Unchanged,
    /// The namespace may be closed, and may lack actors.
    Unfinished,
}

/// Stops a namespace, saves its actors, and deletes them. Returns the version for the import of the image.
///
/// `read` takes a cut of the namespace that the import with this version has stopped. `save` makes the undo image durable. It gets `None`
/// if an earlier import was interrupted, because the actors are incomplete then.
pub async fn empty<E, F: Future<Output = Result<NamespaceCut, E>>>(
    owners: &dyn Owners,
    closing: Closing,
    read: impl FnOnce(Version) -> F,
    save: impl FnOnce(Option<&NamespaceCut>) -> Result<(), E>,
    failure: fn(anyhow::Error) -> E,
) -> Result<Version, (Reached, E)> {
    let unfinished = |error| (Reached::Unfinished, failure(error));
    let mut stopped = Stopped::begin(owners, closing)
        .await
        .map_err(|error| (Reached::Closing, failure(error)))?;
    if !stopped.is_intact {
        // No late write of the earlier import may follow the cut.
        stopped.version = stopped.advance(CLEARING).await.map_err(unfinished)?;
    }
    let saved = async {
        stopped.settle().await.map_err(failure)?;
        let last_calls = tokio::time::sleep(LAST_CALLS);
        let present = read(stopped.version).await?;
        if present.fold.has_hosted {
            last_calls.await;
        }
        save(stopped.is_intact.then_some(&present))?;
        Ok(present)
    };
    match saved.await {
        Ok(present) => stopped.clear(present).await.map_err(unfinished),
        Err(error) if stopped.is_intact => {
            let open = Request::Open(stopped.closing.namespace, Some(stopped.version));
            open.ask(owners).await.map_err(|error| unfinished(error.into()))?;
            Err((Reached::Unchanged, error))
        }
        Err(error) => Err((Reached::Unfinished, error)),
    }
}

/// A namespace in which nothing runs.
struct Stopped<'a> {
    owners: &'a dyn Owners,
    closing: Closing,
    version: Version,
    /// Whether it has all its actors. Otherwise an earlier import was interrupted.
    is_intact: bool,
}

impl<'a> Stopped<'a> {
    /// Closes the namespace. [`Stopped::settle`] must follow.
    async fn begin(owners: &'a dyn Owners, closing: Closing) -> Result<Self> {
        let (version, is_intact) = match Request::Stop(Closing {
            image: STOPPED,
            ..closing.clone()
        })
        .ask(owners)
        .await?
        {
            Reply::Interrupted(version) => (version, false),
            other => (version_in(other)?, true),
        };
        Ok(Self {
            owners,
            closing,
            version,
            is_intact,
        })
    }

    /// Returns when its last turn has ended in every shard.
    async fn settle(&self) -> Result<()> {
        self.in_all_shards(&[]).await
    }

    /// Deletes its actors, and the sends of its destroyed ones. Returns the version for the import of the image.
    async fn clear(mut self, present: NamespaceCut) -> Result<Version> {
        if self.is_intact {
            self.version = self.advance(CLEARING).await?;
        }
        let mut last = None;
        while let Some(actor) = present.fold.next_destroyed(last)? {
            if !self.is_intact && planted!("second-restore-keeps-sends") {
                break;
            }
            last = Some(actor.id);
            let (slot, part) = (
                actor.id.slot(),
                Part {
                    actor,
                    rows: Vec::new(),
                    kv_bytes: 0,
                },
            );
            Request::Fill(slot, Fill::Write(self.version, vec![part]))
                .ask(self.owners)
                .await?;
        }
        drop(present);
        self.in_all_shards(&[
            Discard::Arrivals,
            Discard::Answers,
            Discard::Actors,
            Discard::Mark,
        ])
        .await?;
        self.advance(self.closing.image).await
    }

    async fn advance(&self, image: u128) -> Result<Version> {
        version_in(
            Request::Advance(
                Closing {
                    image,
                    ..self.closing.clone()
                },
                self.version,
            )
            .ask(self.owners)
            .await?,
        )
    }

    /// Begins again after a split.
    async fn in_all_shards(&self, parts: &[Discard]) -> Result<()> {
        let mut done = Vec::new();
        loop {
            let Reply::Slots(slots) = Request::Shards(self.closing.namespace.clone())
                .ask(self.owners)
                .await?
            else {
                bail!("the gateway has not listed the shards")
            };
            if slots == done {
                return Ok(());
            }
            for some in slots.chunks(SHARDS_AT_ONCE) {
                try_join_all(some.iter().map(|shard| self.in_shard(*shard, parts))).await?;
            }
            done = slots;
        }
    }

    async fn in_shard(&self, shard: (RegionId, Slot), parts: &[Discard]) -> Result<()> {
        let (namespace, ask) = (&self.closing.namespace, |step| {
            Request::InShard(shard, step).ask(self.owners)
        });
        ask(Fill::Stop(namespace.clone(), self.version)).await?;
        for &part in parts {
            let mut step = DiscardStep {
                namespace: namespace.clone(),
                part,
                after: Vec::new(),
                is_done: false,
            };
            while !step.is_done {
                step = match ask(Fill::Clear(step, self.version)).await? {
                    Reply::Cleared(next) => next,
                    other => bail!("an owner has answered a deletion with {other:?}"),
                };
            }
        }
        Ok(())
    }
}

/// Whether an import with this checksum stops or deletes the actors of its namespace.
pub(crate) fn is_stage(image: u128) -> bool {
    matches!(image, STOPPED | CLEARING)
}
