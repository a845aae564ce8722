//! The SQLite requests of one generation, as calls to the storage actor. One that is too large for a call takes several.

use std::collections::{BTreeMap, BTreeSet};

use clinch_actor::database::{PAGE, pack};
use clinch_types::{limit, planted};

use super::PIECE_BYTES;
use super::client::{Store, StoreError};
use super::eraser::{Eraser, Leftovers};
use super::messages::{Committed, FencedChange, FencedQuery, Pages};
use super::patches::{Losses, Patches};
use super::read_ahead::ReadAhead;
use crate::protocol::{Page, SqliteAnswer, SqliteOp};

/// Pages that one call reads.
const READ_PAGES: usize = 200;
/// Pages that one request may ask for.
const REQUEST_PAGES_MAX: usize = 4096;
/// Bytes of the pages of one transaction.
const TRANSACTION_MAX: u64 = 256 << 20;
/// A commit that leaves more pages to be erased is answered first.
const ERASED_AT_ONCE: usize = 4096;
/// The bytes of page 1 that are 1 for a rollback journal, and 2 for a write-ahead log.
pub(super) const JOURNAL_MODE: std::ops::Range<usize> = 18..20;

/// See the module.
pub(crate) struct Sqlite {
    store: Store,
    /// Whether the storage actor has pages to move or to delete.
    is_untidy: bool,
    stage: Option<Stage>,
    read_ahead: ReadAhead,
    patches: Patches,
    /// The token of RivetKit's inspector, which the next commit stores.
    pub(crate) token: Option<Vec<u8>>,
    /// The number of pages, once it is known.
    size: u32,
    erases: bool,
    eraser: Eraser,
    /// What the last commit has left to be erased, from the pages and from the dictionary.
    unerased: Option<Box<(Leftovers, Losses)>>,
}

/// A large commit that is not finished.
struct Stage {
    /// The number of commits before it.
    head: u64,
    /// The first page of each segment.
    firsts: BTreeSet<u32>,
    bytes: u64,
}

impl Sqlite {
    pub(crate) fn new(store: Store, is_untidy: bool) -> Self {
        Self {
            patches: Patches::new(store.clone()),
            token: None,
            size: 0,
            erases: true,
            eraser: Eraser::default(),
            unerased: None,
            store,
            is_untidy,
            stage: None,
            read_ahead: ReadAhead::default(),
        }
    }

    /// For an import. Its commits are no transactions, and it compares their pages, so nothing is erased from them.
    pub(super) fn for_import(store: Store) -> Self {
        Self {
            erases: false,
            ..Self::new(store, false)
        }
    }

    /// Finishes the last commit, or deletes a stage that was given up.
    pub(crate) async fn tidy(&mut self) -> Result<(), StoreError> {
        while self.is_untidy && self.stage.is_none() {
            self.is_untidy = self.store.change(FencedChange::Tidy).await?;
        }
        if let Some(unerased) = self.unerased.take() {
            match Box::pin(self.patches.erase(&unerased.0, unerased.1)).await {
                // There is no room for the whole pages, so they stay patches.
                Err(StoreError::Refused(_)) => {}
                erased => erased?,
            }
        }
        Ok(())
    }

    /// Deletes the dictionary, unless a commit is being staged, whose pages may need it. Returns whether it has.
    pub(crate) async fn delete_dictionary(&mut self) -> Result<bool, StoreError> {
        if self.stage.is_some() {
            return Ok(false);
        }
        // A commit that was given up may have left the dictionary open.
        self.patches.end_commit();
        self.tidy().await?;
        self.patches.delete_dictionary().await.map(|()| true)
    }

    pub(crate) async fn run(&mut self, op: SqliteOp) -> Result<SqliteAnswer, StoreError> {
        if matches!(op, SqliteOp::Commit { .. } | SqliteOp::StageBegin { .. }) {
            self.stage = None;
            self.patches.end_commit();
            self.eraser.begin_commit();
        }
        if !(planted!("runner-read-while-folding") && matches!(op, SqliteOp::GetPages { .. })) {
            self.tidy().await?;
        }
        match op {
            SqliteOp::GetPages { pages, head } => self.read(pages, head).await,
            SqliteOp::Commit { pages, size, head } => {
                let mut pieces = self.pieces(pages, Some(size)).await?;
                if pieces.len() <= 1 {
                    let pages = pieces.pop().unwrap_or_default();
                    let commit = FencedChange::Commit { head, pages, size };
                    if planted!("runner-early-commit-reply") {
                        self.store.change_unawaited(commit);
                        let head = head.unwrap_or_default() + 1;
                        return Ok(SqliteAnswer::Committed { head });
                    }
                    return self.commit(commit).await;
                }
                self.write_stage(head, pieces).await?;
                self.commit(FencedChange::Finish { head, size }).await
            }
            SqliteOp::StageBegin { head } => {
                let query = FencedQuery::Pages {
                    head,
                    numbers: Vec::new(),
                };
                let Pages { head, .. } = self.store.query(query).await?;
                let firsts = BTreeSet::new();
                self.stage = Some(Stage {
                    head,
                    firsts,
                    bytes: 0,
                });
                Ok(SqliteAnswer::Number(head + 1))
            }
            SqliteOp::StageSegment { txid, first, pages } => {
                // After an error the stage lacks pages, so it is given up.
                let mut stage = self.take_stage(txid)?;
                stage.bytes += (pages.len() * PAGE) as u64;
                if stage.bytes > TRANSACTION_MAX {
                    return Err(StoreError::Refused(format!(
                        "a transaction has changed {} bytes of pages, at most {TRANSACTION_MAX} are allowed: commit in smaller parts",
                        stage.bytes
                    )));
                }
                let pieces = self.pieces(pages, None).await?;
                self.write_stage(Some(stage.head), pieces).await?;
                stage.firsts.insert(first);
                Ok(SqliteAnswer::Number(self.stage.insert(stage).bytes))
            }
            SqliteOp::Finalize { txid, size, firsts } => {
                let stage = self.take_stage(txid)?;
                if stage.firsts != firsts.into_iter().collect() {
                    let message = format!("transaction {txid} names other segments than it has sent");
                    return Err(StoreError::Refused(message));
                }
                let head = Some(stage.head);
                self.commit(FencedChange::Finish { head, size }).await
            }
        }
    }

    /// The number of commits, and of pages.
    #[cfg(feature = "sql")]
    pub(crate) async fn extent(&mut self) -> Result<(u64, u32), StoreError> {
        self.tidy().await?;
        let Pages { head, size, .. } = self
            .store
            .query(FencedQuery::Pages {
                head: None,
                numbers: Vec::new(),
            })
            .await?;
        Ok((head, size))
    }

    /// Adds pages to the first commit, which has no limit of size.
    pub(super) async fn stage_first(&mut self, pages: Vec<Page>) -> Result<(), StoreError> {
        let pieces = self.pieces(pages, None).await?;
        self.write_stage(Some(0), pieces).await
    }

    pub(super) async fn finish_first(&mut self, size: u32) -> Result<(), StoreError> {
        self.commit(FencedChange::Finish { head: Some(0), size }).await?;
        self.tidy().await
    }

    /// The pages in their stored form, in parts that fit a call. A whole commit has the new number of pages.
    async fn pieces(
        &mut self,
        mut pages: Vec<Page>,
        size: Option<u32>,
    ) -> Result<Vec<Vec<Page>>, StoreError> {
        pages.iter().try_for_each(check_page)?;
        let emptied = match self.erases {
            true => self.eraser.erase(&mut pages, size.is_some()),
            false => Vec::new(),
        };
        let patched = self.patches.pack(&pages, size.is_some(), &self.eraser).await;
        let mut packed = match patched {
            // If there is no room for the dictionary, the commit itself may need none.
            Err(StoreError::Refused(_)) => {
                Vec::from_iter(pages.into_iter().map(|(number, page)| (number, pack(&page))))
            }
            packed => packed?,
        };
        packed.extend(emptied.into_iter().map(|number| (number, pack(&[]))));
        Ok(pieces(packed))
    }

    fn take_stage(&mut self, txid: u64) -> Result<Stage, StoreError> {
        let stage = self.stage.take().filter(|stage| stage.head + 1 == txid);
        stage.ok_or_else(|| StoreError::Refused(format!("transaction {txid} has not begun")))
    }

    async fn write_stage(&mut self, head: Option<u64>, pieces: Vec<Vec<Page>>) -> Result<(), StoreError> {
        self.is_untidy = true;
        for pages in pieces {
            self.store
                .change::<()>(FencedChange::Stage { head, pages })
                .await?;
        }
        Ok(())
    }

    async fn commit(&mut self, change: FencedChange) -> Result<SqliteAnswer, StoreError> {
        let mut losses = self.patches.end_commit();
        let size = match change {
            FencedChange::Commit { size, .. } | FencedChange::Finish { size, .. } => size,
            _ => self.size,
        };
        let Committed { head, is_untidy } = self.store.change_with(change, self.token.clone()).await?;
        (self.is_untidy, self.token) = (is_untidy, None);
        losses.cut_off = std::mem::replace(&mut self.size, size).saturating_sub(size);
        let leftovers = self.eraser.end_commit(size);
        let is_quick = !is_untidy && leftovers.ends.len() <= ERASED_AT_ONCE;
        self.unerased = Some(Box::new((leftovers, losses)));
        if is_quick {
            self.tidy().await?;
        }
        Ok(SqliteAnswer::Committed { head })
    }

    async fn read(
        &mut self,
        mut numbers: Vec<u32>,
        expected: Option<u64>,
    ) -> Result<SqliteAnswer, StoreError> {
        let asked = numbers.len();
        if asked > REQUEST_PAGES_MAX {
            let message = format!("a request names {asked} pages, at most {REQUEST_PAGES_MAX} are allowed");
            return Err(StoreError::Refused(message));
        }
        if let [page] = numbers[..] {
            numbers = self.read_ahead.pages(page);
        }
        let (mut stored, mut rest) = (BTreeMap::new(), &numbers[..]);
        let (head, size) = loop {
            let part;
            (part, rest) = rest.split_at(rest.len().min(limit!("runner.read_pages", READ_PAGES)));
            let query = FencedQuery::Pages {
                head: expected,
                numbers: part.to_vec(),
            };
            let found: Pages = self.store.query(query).await?;
            stored.extend(found.pages);
            if rest.is_empty() {
                break (found.head, found.size);
            }
        };
        self.size = size;
        let stored = self.patches.unpack(stored).await?;
        let mut pages = Vec::new();
        for (at, number) in numbers.into_iter().enumerate() {
            match stored.get(&number) {
                Some(page) => pages.push((number, Some(page.clone()))),
                // SQLite does not write each free page.
                None if at < asked => pages.push((number, (number <= size).then(|| vec![0; PAGE]))),
                None => {}
            }
        }
        Ok(SqliteAnswer::Pages { pages, head })
    }
}

/// RivetKit commits some settings with which it can never open the database again.
fn check_header(page: &[u8]) -> Result<(), StoreError> {
    let Some([high, low, ..]) = page.strip_prefix(b"SQLite format 3\0") else {
        return Ok(());
    };
    let size = match u16::from_be_bytes([*high, *low]) {
        1 => 1 << 16,
        size => usize::from(size),
    };
    let problem = if size != PAGE {
        format!(
            "pages of {size} bytes, and RivetKit opens only those of {PAGE}: keep `PRAGMA page_size` at that"
        )
    } else if page[JOURNAL_MODE].contains(&2) {
        "a write-ahead log, which RivetKit cannot open: remove `PRAGMA journal_mode = WAL`".to_owned()
    } else {
        return Ok(());
    };
    Err(StoreError::Refused(format!(
        "the SQL database would have {problem}"
    )))
}

fn check_page((number, page): &Page) -> Result<(), StoreError> {
    if *number == 0 || page.len() != PAGE {
        let message = format!(
            "page {number} has {} bytes: pages count from 1 and have {PAGE}",
            page.len()
        );
        return Err(StoreError::Refused(message));
    }
    if *number == 1 { check_header(page) } else { Ok(()) }
}

/// Splits pages in their stored form.
fn pieces(pages: Vec<Page>) -> Vec<Vec<Page>> {
    let (mut pieces, mut bytes) = (Vec::<Vec<Page>>::new(), 0);
    for (number, packed) in pages {
        // Also an empty page has a key, and a turn has a limit for those.
        let cost = packed.len() + 64;
        bytes += cost;
        match pieces.last_mut() {
            Some(piece) if bytes <= limit!("runner.piece_bytes", PIECE_BYTES) => piece.push((number, packed)),
            _ => {
                pieces.push(vec![(number, packed)]);
                bytes = cost;
            }
        }
    }
    pieces
}
