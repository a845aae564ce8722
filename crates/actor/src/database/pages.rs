//! The pages of a database between a turn and its node.
//!
//! Invariant: the pages change only with the effects of a turn, and each change raises the generation of the [`Database`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use clinch_types::{ActorId, WallMs};
use parking_lot::Mutex;

use super::export::Watch;
use super::unpack;
use crate::{BoxFuture, Error, Turn};

/// What a reader needs to know of a stored database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PageHead {
    /// The number of pages.
    pub count: u32,
    /// The [`Schema::hash`](super::Schema::hash) of the migrations that have run.
    pub schema: u64,
    /// The stage whose pages are valid, and not all in their places yet.
    pub stage: Option<u64>,
}

/// The effect of a turn on the pages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PagesOut {
    /// The changed pages, [packed](super::pack). Empty if they are staged.
    pub pages: Vec<(u32, Bytes)>,
    /// Whether the changed pages went to [`PageStore::stage`].
    pub is_staged: bool,
    /// The new [`PageHead::count`].
    pub count: u32,
    /// The new [`PageHead::schema`].
    pub schema: u64,
}

/// The pages of all actors, as of the last executed turn.
pub trait PageStore: Send + Sync {
    /// The head of an actor's database. The default if it has none.
    ///
    /// # Errors
    /// When the store cannot be read, or the cluster may not store pages yet.
    fn head(&self, actor: ActorId) -> Result<PageHead, Error>;
    /// One packed page.
    ///
    /// # Errors
    /// When the store cannot be read.
    fn packed(&self, actor: ActorId, head: &PageHead, number: u32) -> Result<Option<Bytes>, Error>;
    /// Stores packed pages of a running turn, unseen until that turn commits. Resolves when they are durable.
    fn stage(&self, turn: &Arc<Turn>, pages: Vec<(u32, Bytes)>) -> BoxFuture<'static, Result<(), Error>>;
    /// Lets others use the processor during a long statement. Returns whether time passes meanwhile, which it does not in a simulation.
    fn pace(&self) -> bool;

    /// One page.
    ///
    /// # Errors
    /// When the store cannot be read, or lacks the page.
    fn page(&self, actor: ActorId, head: &PageHead, number: u32) -> Result<Vec<u8>, Error> {
        let page = self
            .packed(actor, head, number)?
            .and_then(|packed| unpack(&packed));
        page.ok_or_else(|| {
            Error::new(
                "sql",
                "storage",
                format!("page {number} of the database is missing or damaged"),
            )
        })
    }
}

/// The store of a turn's node.
pub(super) fn store_of(turn: &Turn) -> Result<&dyn PageStore, Error> {
    turn.host
        .pages()
        .ok_or_else(|| Error::internal("this node stores no pages"))
}

/// What an activation knows of its database.
#[derive(Default)]
pub struct Database {
    generation: AtomicU64,
    pub(super) watch: Mutex<Option<Watch>>,
    #[cfg(feature = "sql")]
    pub(super) idle: clinch_sql::Slot,
}

impl Database {
    /// The number of turns of this activation that have changed pages.
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Notes that the running turn changes these pages, if it commits.
    pub fn will_change(&self, pages: &[(u32, Bytes)], now: WallMs) {
        let mut watch = self.watch.lock();
        watch.take_if(|watch| watch.has_expired(now));
        if let Some(watch) = &mut *watch {
            watch.note(pages.iter().map(|(number, _)| *number));
        }
    }

    /// Notes that the node keeps the pages of a turn. Call it before they are written.
    pub fn advance(&self) {
        let generation = self.generation.fetch_add(1, Ordering::SeqCst) + 1;
        if let Some(watch) = &mut *self.watch.lock() {
            watch.advance(generation);
        }
    }
}
