//! The data of an actor between versions of RivetKit.
//!
//! Up to 2.2.1 all data are KV entries, also the file of SQLite. From 2.3 on all are in pages. RivetKit itself copies the other entries
//! into its tables, and expects that its engine has made pages of that file. The entries stay.
//!
//! Invariant: no generation starts with a part of its actor's data, or with a copy that is known to be out of date.

use clinch_actor::database::PAGE;

use super::client::{Store, StoreError};
use super::keys::{FORKED, UPGRADED};
use super::messages::FencedChange;
use super::sqlite::{JOURNAL_MODE, Sqlite};
use crate::protocol::{self, Page, Protocol};

/// The key of the entry that has the state.
pub(crate) const STATE: [u8; 1] = [1];
/// Pages that are read and staged at once.
const COPY_PAGES: usize = 200;

/// A file of SQLite in KV entries.
#[derive(Clone, Copy)]
pub(super) enum File {
    Main = 0,
    Journal = 1,
    WriteAheadLog = 2,
}

impl File {
    pub(super) fn size_key(self) -> [u8; 4] {
        [8, 1, 0, self as u8]
    }

    /// The key of the bytes from `index * PAGE` on.
    pub(super) fn chunk_key(self, index: u32) -> Vec<u8> {
        [[8, 1, 1, self as u8], index.to_be_bytes()].concat()
    }
}

/// The entries that RivetKit has written up to 2.2.1.
pub(crate) struct OldData<'a>(pub(crate) &'a Store);

impl OldData<'_> {
    /// Makes the data fit a runner before the start of a generation, or refuses that start. Returns whether they have the mark of a fork.
    pub(crate) async fn prepare(&self, protocol: Protocol) -> Result<bool, StoreError> {
        let store = self.0;
        if store.fence.generation == 1 {
            return Ok(false);
        }
        let keys = [
            STATE.to_vec(),
            File::Main.size_key().to_vec(),
            UPGRADED.to_vec(),
            FORKED.to_vec(),
        ];
        let found = store.get(&keys).await?;
        let [has_state, has_file, is_upgraded, is_fork] =
            keys.map(|key| found.iter().any(|(found, _)| *found == key));
        self.convert(protocol, [has_state, has_file, is_upgraded]).await?;
        Ok(is_fork)
    }

    async fn convert(
        &self,
        protocol: Protocol,
        [has_state, has_file, is_upgraded]: [bool; 3],
    ) -> Result<(), StoreError> {
        let store = self.0;
        let (has_entries, reads_pages) = (has_state || has_file, protocol.is_envoy());
        if reads_pages && !has_entries {
            return Ok(());
        }
        match (store.confirm().await? > 0, reads_pages) {
            (false, true) => {
                let mark = FencedChange::KvPut(vec![(UPGRADED.to_vec(), vec![1])]);
                store.change::<()>(mark).await?;
                self.copy_database().await
            }
            (true, false) if is_upgraded || !has_entries => Err(StoreError::Refused(
                "its data were written by RivetKit 2.3 or later, and the older RivetKit of this runner cannot read them: use 2.3.19 \
                 or 3.0.0"
                    .to_owned(),
            )),
            // Nothing tells which of the two the program has gone on with.
            (true, _) if !is_upgraded && (has_file || !reads_pages) => {
                tracing::warn!(
                    actor = %store.id,
                    "a TypeScript actor has two sets of data, because an earlier release of Clinch did not convert them: RivetKit up to \
                     2.2.1 sees one, and later versions see the other. Export the rows with one version, and insert them with the other"
                );
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// The state as CBOR, unless it is in the pages.
    pub(crate) async fn state(&self) -> Result<Option<Vec<u8>>, StoreError> {
        if self.0.confirm().await? > 0 {
            return Ok(None);
        }
        let Some(entry) = self.entry(STATE).await? else {
            return Ok(None);
        };
        let unknown = |error| StoreError::Refused(format!("the stored state has an unknown format: {error}"));
        protocol::read_state(&mut protocol::bare::Reader::new(&entry))
            .map(Some)
            .map_err(unknown)
    }

    /// One commit, so an interrupted copy begins again.
    async fn copy_database(&self) -> Result<(), StoreError> {
        let size = self.pages_of(File::Main).await?;
        if size == 0 {
            return Ok(());
        }
        for (file, what, remedy) in [
            (File::Journal, "an interrupted transaction", "a query"),
            (
                File::WriteAheadLog,
                "a write-ahead log",
                "`PRAGMA journal_mode = DELETE`",
            ),
        ] {
            // SQLite ends a transaction by emptying the journal, or by zeroing its header.
            let header = self.entry(file.chunk_key(0)).await?.unwrap_or_default();
            if header.first().is_some_and(|byte| *byte != 0) && self.pages_of(file).await? > 0 {
                return Err(StoreError::Refused(format!(
                    "its SQL database of RivetKit 2.2.1 has {what}: run {remedy} in it with that version, and then upgrade"
                )));
            }
        }
        let mut sqlite = Sqlite::new(self.0.clone(), true);
        sqlite.tidy().await?;
        for first in (0..size).step_by(COPY_PAGES) {
            let keys = Vec::from_iter(
                (first..size)
                    .take(COPY_PAGES)
                    .map(|index| File::Main.chunk_key(index)),
            );
            let pages = self.0.get(&keys).await?.into_iter().map(page_of);
            sqlite.stage_first(pages.collect()).await?;
        }
        sqlite.finish_first(size).await?;
        tracing::info!(actor = %self.0.id, pages = size, "the SQL database of RivetKit 2.2.1 is converted");
        Ok(())
    }

    async fn pages_of(&self, file: File) -> Result<u32, StoreError> {
        let Some(entry) = self.entry(file.size_key()).await? else {
            return Ok(0);
        };
        pages_in(&entry).ok_or_else(|| {
            StoreError::Refused(
                "its SQL database is not in the format of RivetKit 2.2.1: use the version that wrote it"
                    .into(),
            )
        })
    }

    async fn entry(&self, key: impl Into<Vec<u8>>) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.get(&[key.into()]).await?.pop().map(|(_, value)| value))
    }
}

/// The pages of a file. The entry has the version of the format, and the bytes of the file.
pub(super) fn pages_in(entry: &[u8]) -> Option<u32> {
    let bytes = u64::from_le_bytes(entry.strip_prefix(&[1, 0])?.try_into().ok()?);
    u32::try_from(bytes.div_ceil(PAGE as u64)).ok()
}

pub(super) fn page_of((key, mut bytes): protocol::KvPair) -> Page {
    let number = super::keys::number_of(&key) + 1;
    bytes.resize(PAGE, 0);
    if number == 1 {
        // A write-ahead log was empty, and later versions cannot open one.
        bytes[JOURNAL_MODE].fill(1);
    }
    (number, bytes)
}
