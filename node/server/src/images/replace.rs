//! Stops and empties a namespace, so that an image can take the place of its actors.
//!
//! Invariant: the namespace stays closed throughout. Each stage is an import with its own version, so owners refuse a late step of
//! an earlier stage.

use anyhow::{Result, bail};
use clinch_shard::images::{Fill, Identity, Part, Reply};
use clinch_shard::{Discard, DiscardStep};
use clinch_types::{RegionId, Slot, Version};
use futures_util::future::try_join_all;

use super::namespace::version_in;
use super::{Closing, Owners, Request};

/// In place of the checksum of an image: the actors are unchanged, or are being deleted.
const STOPPED: u128 = 1;
const CLEARING: u128 = 2;
const SHARDS_AT_ONCE: usize = 16;

/// A namespace in which nothing runs.
pub struct Stopped<'a> {
    owners: &'a dyn Owners,
    closing: Closing,
    pub version: Version,
    /// Whether it has all its actors. Otherwise an earlier import was interrupted.
    pub is_intact: bool,
}

impl<'a> Stopped<'a> {
    /// Closes the namespace. [`Stopped::settle`] must follow.
    pub async fn begin(owners: &'a dyn Owners, closing: Closing) -> Result<Self> {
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
    pub async fn settle(&self) -> Result<()> {
        self.in_all_shards(&[]).await
    }

    /// Deletes its actors, and the sends of these destroyed ones. Returns the version for the import of the image.
    pub async fn clear(mut self, destroyed: Vec<Identity>) -> Result<Version> {
        self.version = self.advance(CLEARING).await?;
        for actor in destroyed {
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
