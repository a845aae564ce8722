//! The input, the KV entries and the pages of one actor at Rivet, in pieces of bounded size.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use clinch::SystemClock;
use clinch_actor::database::PAGE;
use clinch_runner::import::Piece;
use clinch_types::limits::{KV_BATCH_BYTES_MAX, KV_VALUE_MAX};
use clinch_types::{Clock as _, WallMs};

use super::socket::Socket;
use super::wire::{self, Answer};
use super::{Actor, database};
use crate::tools::import::problem::{Problem, Result};

/// Pages and entries in one request. An entry may have 128 KiB.
const PAGES: u32 = 128;
const ENTRIES: u64 = 64;
/// The key of the state in RivetKit up to 2.2.1.
const STATE: [u8; 1] = [1];
/// How far the engine's clock may be ahead, in milliseconds.
const SKEW_MS: u64 = 5000;

/// An actor that can be read. It is released when this is dropped.
pub(crate) struct Data<'a> {
    socket: &'a Socket,
    id: String,
    generation: u32,
    input: Option<Vec<u8>>,
    /// The number of its pages.
    size: u32,
    pub(crate) alarm: Option<WallMs>,
    /// Whether it is known to have no work at Rivet.
    may_sleep: bool,
}

impl<'a> Data<'a> {
    fn new(socket: &'a Socket, actor: &Actor, generation: u32, input: Option<Vec<u8>>) -> Self {
        Self {
            socket,
            id: actor.actor_id.clone(),
            generation,
            input,
            size: 0,
            alarm: None,
            may_sleep: false,
        }
    }

    /// An actor of RivetKit up to 2.2.1. Its first start has put its input into the entries, and each start sets its alarm.
    pub(super) async fn of_sleeping(socket: &'a Socket, actor: &Actor) -> Result<Self> {
        let data = Self::new(socket, actor, 0, None);
        if !data
            .entries_after(None)
            .await?
            .iter()
            .any(|(key, _)| *key == STATE)
        {
            return Err(Problem::Refused(
                "it has never run, and its pool has had no RivetKit 2.3, so its input cannot be read: call it once at Rivet, or destroy it there".into(),
            ));
        }
        Ok(data)
    }

    pub(super) async fn of_started(
        socket: &'a Socket,
        actor: &Actor,
        generation: u32,
        input: Option<Vec<u8>>,
    ) -> Result<Self> {
        let mut data = Self::new(socket, actor, generation, input);
        let Some(first) = data.page(1).await? else {
            return Ok(data);
        };
        data.size = database::size(&first)?;
        let row = database::runtime(async |number| match number {
            1 => Ok(Some(first.clone())),
            _ => data.page(number).await,
        });
        let Some(row) = row.await? else { return Ok(data) };
        data.alarm = row.alarm;
        match row
            .alarm
            .filter(|alarm| alarm.0 <= SystemClock.wall().0 + SKEW_MS)
        {
            Some(due) => socket.session(|session| session.restore_alarm(&data.id, due)),
            None => data.may_sleep = actor.reschedule_ts.is_none(),
        }
        Ok(data)
    }

    pub(crate) fn input_bytes(&self) -> Option<u32> {
        self.input.as_ref().map(|input| input.len() as u32)
    }

    pub(crate) async fn each_piece(&self, mut take: impl AsyncFnMut(Piece) -> Result) -> Result {
        for (number, part) in (0..).zip(self.input.iter().flat_map(|input| input.chunks(KV_VALUE_MAX))) {
            take(Piece::Input(number, part.to_vec())).await?;
        }
        let mut entries = self.entries_after(None).await?;
        while let Some((last, _)) = entries.last() {
            let largest = entries
                .iter()
                .fold(1, |most, (key, value)| most.max(key.len() + value.len()));
            for part in entries.chunks((KV_BATCH_BYTES_MAX / largest).max(1)) {
                take(Piece::Entries(part.to_vec())).await?;
            }
            entries = self.entries_after(Some(last)).await?;
        }
        for first in (1..=self.size).step_by(PAGES as usize) {
            let numbers = first..=self.size.min(first.saturating_add(PAGES - 1));
            // SQLite does not write each free page.
            let pages = self
                .pages(numbers.clone())
                .await?
                .into_iter()
                .map(|page| page.unwrap_or_else(|| vec![0; PAGE]));
            take(Piece::Pages(numbers.zip(pages).collect())).await?;
        }
        Ok(())
    }

    async fn entries_after(&self, last: Option<&[u8]>) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let Answer::Entries(mut entries) = self
            .socket
            .ask(|request| wire::list_entries(request, &self.id, last, ENTRIES))
            .await?
        else {
            return Err(Problem::Refused("Rivet has not sent its KV entries".into()));
        };
        entries.retain(|(key, _)| Some(&key[..]) > last);
        Ok(entries)
    }

    async fn page(&self, number: u32) -> Result<Option<Vec<u8>>> {
        Ok(self.pages(number..=number).await?.pop().flatten())
    }

    async fn pages(&self, numbers: RangeInclusive<u32>) -> Result<Vec<Option<Vec<u8>>>> {
        let mut found = match self
            .socket
            .ask(|request| wire::get_pages(request, &self.id, self.generation, numbers.clone()))
            .await?
        {
            Answer::Pages(pages) => BTreeMap::from_iter(pages),
            Answer::NoDatabase if self.size == 0 => return Ok(Vec::new()),
            _ => BTreeMap::new(),
        };
        let missing = |number| Problem::Refused(format!("Rivet has not sent page {number} of its database"));
        numbers
            .map(|number| found.remove(&number).ok_or_else(|| missing(number)))
            .collect()
    }
}

impl Drop for Data<'_> {
    fn drop(&mut self) {
        self.socket
            .session(|session| session.release(&self.id, self.may_sleep));
    }
}
