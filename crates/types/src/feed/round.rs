//! The cursor of a feed, and one round: each part takes a step, and their answers become a page.
//!
//! Invariant: the parts of a region cover each of its slots once. A part advances only if the page has all edits of its answer.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use bincode::{Decode, Encode};

use super::part::{Answer, Edit, Part, Share};
use super::place::{Span, Spot, place};
use super::{Change, FeedPage, UnavailableShard};
use crate::find::invalid;
use crate::{ActorError, RegionId, ShardId, Slot, codec, hash_128, planted};

/// The bytes after which a page takes no further answer.
const BYTES_MAX: u32 = 512 << 10;

/// What a feed follows, as hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Subject {
    /// Of the cluster and the namespace.
    pub source: u64,
    /// Of the query.
    pub query: u64,
}

/// What the last round has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Pace {
    /// More to read.
    Behind,
    /// Nothing.
    Current,
    /// Only shards that are away.
    Waiting,
}

/// How far a consumer is. Its text has a checksum, and consumers store it, so its bytes never change.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Cursor {
    subject: Subject,
    /// The first ones get into a full page.
    parts: Vec<Part>,
    /// The regions that the namespace has left. Until all walks have ended, each change also clears its places there.
    former: BTreeSet<RegionId>,
    /// Whether everything was cleared, because the namespace was removed.
    is_emptied: bool,
    /// What its round has left.
    pub pace: Pace,
}

/// The error for a cursor that must not be continued here.
pub fn other_cluster() -> ActorError {
    let text = "the cursor is of another cluster or namespace, or the cluster was restored since: check the address. \
                To replace all rows, follow without the cursor, or add --restart to --into";
    ActorError::new("feed", "other_cluster", text)
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    (hash_128(&[bytes]) as u32).to_be_bytes()
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = codec::encode(self).map_err(|_| fmt::Error)?;
        let mut all = bytes.iter().copied().chain(checksum(&bytes));
        all.try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for Cursor {
    type Err = ActorError;

    fn from_str(text: &str) -> Result<Self, ActorError> {
        let byte = |at: usize| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..text.len()).step_by(2).map(byte).collect();
        let cursor = bytes.and_then(|bytes| {
            let (body, sum) = bytes.split_last_chunk::<4>()?;
            (checksum(body) == *sum).then(|| codec::decode::<Self>(body).ok())?
        });
        let text = "the cursor is damaged, or is not that of a feed: give the one of the last page, or none";
        cursor.filter(Self::is_sound).ok_or_else(|| invalid(text.into()))
    }
}

impl Cursor {
    fn regions(&self) -> BTreeSet<RegionId> {
        self.parts.iter().map(|part| part.region).collect()
    }

    fn is_sound(&self) -> bool {
        let mut parts = Vec::from_iter(&self.parts);
        parts.sort_by_key(|part| (part.region, part.slots.start));
        let mut regions = parts.chunk_by(|one, other| one.region == other.region);
        self.former.len() <= usize::from(u8::MAX)
            && regions.all(|parts| {
                let next = |end: u16, part: &&Part| (part.slots.start == end).then_some(part.slots.end);
                parts.iter().try_fold(0, next) == Some(Slot::COUNT)
                    && parts.iter().all(|part| part.is_sound())
            })
    }

    /// Follows a change of the query or of the regions.
    fn adapt(&mut self, query: u64, regions: &BTreeSet<RegionId>) {
        let known = self.regions();
        self.parts.retain(|part| regions.contains(&part.region));
        if self.subject.query != query || !known.is_subset(regions) {
            self.parts.iter_mut().for_each(Part::walk_again);
        }
        self.parts
            .extend(regions.difference(&known).copied().map(Part::new));
        self.former = &(&self.former | &known) - regions;
        self.subject.query = query;
    }
}

/// What has become of the step of a part.
#[derive(Debug)]
pub enum Outcome<A> {
    /// Its owner has answered.
    Answered(Answer<A>),
    /// It must wait, for this reason.
    Away(ShardId, String),
    /// Its owner says that the namespace was removed.
    Removed(ShardId),
}

/// A round that has begun.
#[derive(Debug)]
pub struct Round {
    cursor: Cursor,
    /// Whether it began without a cursor. The consumer may then have any rows.
    is_first: bool,
    limit: u32,
}

impl Round {
    /// Begins a round whose page has at most `limit` changes, unless a single step needs more. `shards` has the slots of each shard
    /// in the regions of the namespace. Fails with `feed.other_cluster`.
    pub fn begin(
        cursor: Option<Cursor>,
        subject: Subject,
        shards: &[(RegionId, Range<u16>)],
        limit: u32,
    ) -> Result<Self, ActorError> {
        let is_first = cursor.is_none();
        let mut cursor = cursor.unwrap_or(Cursor {
            subject,
            parts: Vec::new(),
            former: BTreeSet::new(),
            is_emptied: false,
            pace: Pace::Behind,
        });
        if cursor.subject.source != subject.source {
            return Err(other_cluster());
        }
        cursor.adapt(subject.query, &shards.iter().map(|(region, _)| *region).collect());
        if is_first || !planted!("split-deletes-clear") {
            let mut parts = Vec::new();
            for part in &cursor.parts {
                let near = shards.iter().filter(|(region, _)| *region == part.region);
                parts.extend(near.filter_map(|(_, slots)| part.within(slots)));
            }
            cursor.parts = parts;
        }
        Ok(Self {
            cursor,
            is_first,
            limit,
        })
    }

    /// The parts. Each is within one shard, and needs an outcome.
    pub fn parts(&self) -> &[Part] {
        &self.cursor.parts
    }

    /// What each part may add to the page.
    pub fn share(&self) -> Share {
        let parts = self.cursor.parts.len().max(1) as u32;
        Share {
            changes: self.limit / parts / (1 + self.cursor.former.len() as u32),
            bytes: BYTES_MAX / parts,
        }
    }

    /// Makes the page from the outcomes, which are in the order of the parts. Also returns its cursor.
    pub fn end<A>(mut self, outcomes: Vec<Outcome<A>>) -> (FeedPage<A>, Cursor) {
        let has = |wanted: fn(&Outcome<A>) -> bool| outcomes.iter().any(wanted);
        // A single owner may not have heard yet that the namespace was created again.
        let is_removed = has(|outcome| matches!(outcome, Outcome::Removed(_)))
            && !has(|outcome| matches!(outcome, Outcome::Answered(_)));
        let mut changes = match (is_removed && !self.cursor.is_emptied, self.is_first) {
            (true, _) => clear_all_but(&BTreeSet::new()),
            (false, true) => clear_all_but(&self.cursor.regions()),
            (false, false) => Vec::new(),
        };
        let (mut waiting, mut done, mut unavailable) = (Vec::new(), Vec::new(), Vec::new());
        let (mut is_behind, mut has_edits, mut bytes) = (false, false, 0);
        for (mut part, outcome) in std::mem::take(&mut self.cursor.parts).into_iter().zip(outcomes) {
            let (shard, reason) = match outcome {
                Outcome::Answered(answer) => {
                    let count = changes.len() + answer.edits.len() * (1 + self.cursor.former.len());
                    let is_full = count > self.limit as usize || bytes >= BYTES_MAX;
                    if has_edits && !answer.edits.is_empty() && is_full {
                        is_behind = true;
                        waiting.push(part);
                        continue;
                    }
                    has_edits |= !answer.edits.is_empty();
                    is_behind |= !answer.is_current;
                    bytes += answer.bytes;
                    self.cursor.is_emptied = false;
                    self.add(part.region, answer.edits, &mut changes);
                    done.push(answer.part);
                    continue;
                }
                Outcome::Removed(_) if is_removed => continue,
                Outcome::Removed(shard) => (shard, "it knows the namespace as removed".to_owned()),
                Outcome::Away(shard, reason) => (shard, reason),
            };
            unavailable.push(UnavailableShard { shard, reason });
            part.is_away = true;
            done.push(part);
        }
        let mut cursor = self.cursor;
        if is_removed {
            cursor.is_emptied = true;
        } else {
            cursor.parts = waiting.into_iter().chain(done).collect();
        }
        if !cursor.parts.iter().any(Part::is_walking) {
            cursor.former.clear();
        }
        cursor.pace = match (is_behind, unavailable.is_empty()) {
            (true, _) => Pace::Behind,
            (false, true) => Pace::Current,
            (false, false) => Pace::Waiting,
        };
        let page = FeedPage {
            changes,
            cursor: cursor.to_string(),
            current: cursor.pace == Pace::Current,
            unavailable,
        };
        (page, cursor)
    }

    fn add<A>(&self, region: RegionId, edits: Vec<Edit<A>>, changes: &mut Vec<Change<A>>) {
        for edit in edits {
            let (span, change) = match edit {
                Edit::Clear(span) => (span, clear(region, region, span)),
                Edit::Put(spot, version, actor) => {
                    (Span::only(spot), Change::put(place(region, spot), version, actor))
                }
            };
            if !planted!("old-region-stays") {
                changes.extend(self.cursor.former.iter().map(|old| clear(*old, *old, span)));
            }
            changes.push(change);
        }
    }
}

/// Clears from the first spot of a span in one region to its last spot in another.
fn clear<A>(from: RegionId, to: RegionId, span: Span) -> Change<A> {
    let (first, last) = (place(from, span.first), place(to, span.last));
    Change::Clear { first, last }
}

fn clear_all_but<A>(regions: &BTreeSet<RegionId>) -> Vec<Change<A>> {
    let (first, last) = (Spot(0), Spot(u128::MAX));
    let (mut changes, mut from) = (Vec::new(), 0);
    for kept in regions.iter().map(|region| u32::from(region.0)).chain([1 << 16]) {
        if from < kept {
            let (from, to) = (RegionId(from as u16), RegionId((kept - 1) as u16));
            changes.push(clear(from, to, Span { first, last }));
        }
        from = kept + 1;
    }
    changes
}
