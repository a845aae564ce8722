//! The pages of the SQL databases of actors. Nothing here knows SQLite.
//!
//! A small turn writes its pages in its own entry. A large one stages them in earlier entries: pages beyond the end of the database go
//! to their places, and the others to records of a stage. The turn's entry only writes the head, which makes both valid. Later steps
//! move the pages of the stage to their places, or delete those of a turn that failed, and delete pages beyond the end.
//! Invariant: readers see no page beyond [`Head::count`], and a stage only while the head says that it is valid. No step changes what
//! they see, so a step may run at any time, and the next owner continues when it wakes the actor.
//! Not here: making pages (`clinch-sql`), their patches (`store::page_records`), the requests of turns (`shard::sql`).

use std::collections::VecDeque;
use std::io;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_actor::database::{PageHead, PagesOut};
use clinch_types::{ActorId, codec, limit, planted};
use rustc_hash::FxHashMap;

use crate::Provisional;
use crate::store::commit::Commit;
use crate::store::keys::with_id;
use crate::store::kinds::RecordKind;
use crate::store::page_records::PageRecords;
use crate::store::records::Prefix;

/// Pages that one step moves or deletes.
const STEP: usize = 64;

/// The record that says which pages are valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub(crate) struct Head {
    count: u32,
    /// The highest number that a page record may have.
    stored: u32,
    schema: u64,
    /// The number of the last stage. None is used twice, so a reader with an old head sees no page of a later one.
    stage: u64,
    staged: Staged,
}

/// What the records of the last stage are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
enum Staged {
    /// All are gone.
    #[default]
    None,
    /// Their turn is running, or has failed.
    Open,
    /// Their turn has committed.
    Valid,
}

impl Head {
    pub(crate) fn read(store: &Provisional, id: ActorId) -> io::Result<Self> {
        let stored = store.get(&with_id(RecordKind::PageHead, id, &[]))?;
        stored.map_or(Ok(Self::default()), |bytes| {
            codec::decode(&bytes).map_err(io::Error::other)
        })
    }

    /// What readers need of it.
    pub(crate) fn shown(&self) -> PageHead {
        let is_valid =
            self.staged == Staged::Valid || self.staged == Staged::Open && planted!("staged-pages-visible");
        PageHead {
            count: self.count,
            schema: self.schema,
            stage: is_valid.then_some(self.stage),
        }
    }

    /// The head after all pages are replaced by so many others.
    pub(crate) fn replaced(self, count: u32) -> Self {
        Self {
            count,
            stored: count,
            staged: Staged::None,
            ..self
        }
    }

    fn is_tidy(&self) -> bool {
        self.staged == Staged::None && self.stored <= self.count
    }
}

fn staged_key(id: ActorId, stage: u64, number: u32) -> Vec<u8> {
    let mut key = with_id(RecordKind::StagedPage, id, &stage.to_be_bytes());
    key.extend_from_slice(&number.to_be_bytes());
    key
}

/// A packed page. A step puts a page into its place before it deletes it from the stage, so this order of reads misses none.
pub(crate) fn read(
    store: &Provisional,
    id: ActorId,
    head: &PageHead,
    number: u32,
) -> io::Result<Option<Bytes>> {
    if let Some(stage) = head.stage
        && let Some(page) = store.get(&staged_key(id, stage, number))?
    {
        return Ok(Some(page));
    }
    PageRecords(id, number).read(store)
}

/// The writer of pages in one ownership of a shard.
#[derive(Default)]
pub(crate) struct Pages {
    /// Awake actors that may need steps.
    untidy: VecDeque<ActorId>,
    /// The number of the turn that has opened the stage of each such actor.
    stagers: FxHashMap<ActorId, u64>,
}

impl Pages {
    /// Returns the hash of the migrations of an actor that wakes, and continues its steps.
    pub(crate) fn wake(&mut self, commit: &Commit, id: ActorId) -> io::Result<u64> {
        let head = Head::read(commit.store(), id)?;
        self.note(id, &head);
        Ok(head.schema)
    }

    /// Writes the pages of a turn into the batch being filled.
    pub(crate) fn write(&mut self, commit: &mut Commit, id: ActorId, out: PagesOut) -> io::Result<()> {
        let before = Head::read(commit.store(), id)?;
        let mut head = Head {
            count: if planted!("truncated-pages-return") {
                out.count.max(before.count)
            } else {
                out.count
            },
            stored: before.stored.max(out.count),
            schema: out.schema,
            staged: if out.is_staged {
                Staged::Valid
            } else {
                before.staged
            },
            ..before
        };
        for (number, page) in out.pages {
            match number <= before.count {
                true => PageRecords(id, number).change(commit, page)?,
                false => PageRecords(id, number).put_whole(commit, page)?,
            }
            if head.staged == Staged::Valid {
                commit.delete(staged_key(id, head.stage, number));
            }
        }
        Self::trim(commit, id, &mut head)?;
        if head != before {
            self.put_head(commit, id, &head);
        }
        Ok(())
    }

    /// Stages pages of the running turn with this number. Returns them if an earlier stage is in the way, and takes a step of that.
    pub(crate) fn stage(
        &mut self,
        commit: &mut Commit,
        (id, turn): (ActorId, u64),
        pages: Vec<(u32, Bytes)>,
    ) -> io::Result<Vec<(u32, Bytes)>> {
        let mut head = Head::read(commit.store(), id)?;
        if self.stagers.get(&id) != Some(&turn) {
            if head.staged != Staged::None {
                self.step_of(commit, id, head)?;
                return Ok(pages);
            }
            (head.stage, head.staged) = (head.stage + 1, Staged::Open);
            self.stagers.insert(id, turn);
        }
        for (number, page) in pages {
            if number > head.count {
                head.stored = head.stored.max(number);
                PageRecords(id, number).put_whole(commit, page)?;
            } else {
                commit.put(staged_key(id, head.stage, number), page);
            }
        }
        self.put_head(commit, id, &head);
        Ok(Vec::new())
    }

    /// Takes a step for one actor. `running` returns `None` for an actor that is not awake, and else the number of its exclusive turn.
    pub(crate) fn step(
        &mut self,
        commit: &mut Commit,
        running: impl Fn(ActorId) -> Option<Option<u64>>,
    ) -> io::Result<()> {
        for _ in 0..self.untidy.len() {
            let Some(id) = self.untidy.pop_front_if(|_| !commit.full()) else {
                break;
            };
            let turn = running(id);
            if turn
                .flatten()
                .is_some_and(|turn| self.stagers.get(&id) == Some(&turn))
            {
                self.untidy.push_back(id);
                continue;
            }
            self.stagers.remove(&id);
            let head = Head::read(commit.store(), id)?;
            if turn.is_some() && !head.is_tidy() {
                self.step_of(commit, id, head)?;
                commit.end(id);
                break;
            }
        }
        Ok(())
    }

    fn step_of(&mut self, commit: &mut Commit, id: ActorId, mut head: Head) -> io::Result<()> {
        let range = Prefix::of_actor(RecordKind::StagedPage, id);
        let staged = commit.scan(range.start(), range.end(), limit!("pages.step", STEP))?;
        let is_last = staged.len() < limit!("pages.step", STEP);
        for (key, page) in staged {
            let number = key.last_chunk().map_or(0, |number| u32::from_be_bytes(*number));
            if head.shown().stage.is_some() && number <= head.count {
                PageRecords(id, number).put_whole(commit, page)?;
            }
            commit.delete(key.to_vec());
        }
        if is_last {
            head.staged = Staged::None;
        }
        Self::trim(commit, id, &mut head)?;
        self.put_head(commit, id, &head);
        Ok(())
    }

    /// Deletes some pages beyond the end.
    fn trim(commit: &mut Commit, id: ActorId, head: &mut Head) -> io::Result<()> {
        for _ in 0..head
            .stored
            .saturating_sub(head.count)
            .min(limit!("pages.step", STEP) as u32)
        {
            PageRecords(id, head.stored).delete(commit)?;
            head.stored -= 1;
        }
        Ok(())
    }

    fn put_head(&mut self, commit: &mut Commit, id: ActorId, head: &Head) {
        let key = with_id(RecordKind::PageHead, id, &[]);
        commit.put_encoded(key, codec::encode(head), "the head of a database");
        self.note(id, head);
    }

    fn note(&mut self, id: ActorId, head: &Head) {
        if !head.is_tidy() && !self.untidy.contains(&id) {
            self.untidy.push_back(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_head_keeps_its_bytes() {
        let head = Head {
            count: 1,
            stored: 2,
            schema: 3,
            stage: 4,
            staged: Staged::Valid,
        };
        assert_eq!(codec::encode(&head).unwrap(), [codec::FORMAT, 1, 2, 3, 4, 2]);
    }
}
