//! What the owner of a shard does for one part of a cursor.
//!
//! Invariant: a position never passes the entry that gives the slots of its part away, and no actor is read where it was given away.
//! Each step advances. No answer has the id of an actor in another namespace, not even as the end of a range.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::time::Duration;

use super::part::{Answer, Edit, Mark, Position, Request, Share, Task};
use super::place::{Span, Spot};
use crate::{ShardId, planted};

/// The time of work after which the log, and then the walk, leave the thread to other feeds.
const TIME_MAX: Duration = Duration::from_millis(20);

/// The index of an entry, and what it writes.
pub type Entry = (u64, Vec<Event>);

/// A write that matters to a feed.
#[derive(Debug, Clone, Copy)]
pub enum Event {
    /// An actor was created, or has a new state.
    Wrote(Spot),
    /// The record of an actor was deleted. Its namespace is unknown.
    Deleted(Spot),
    /// The slots from this one on have left. Their new shard begins with this epoch.
    Gave(u16, u64),
    /// The first record of a new shard, with its epoch.
    Began(u64),
}

/// What a query makes of an actor.
#[derive(Debug)]
pub enum Look<A> {
    /// Its namespace, type or key is not wanted, so no consumer has it.
    Foreign,
    /// It does not match, or is gone.
    Unmatched,
    /// It matches, or is unreadable: its version, what the consumer gets, and the bytes of that.
    Shown(u64, A, u32),
}

/// The first actors of a span in their order, and the spot up to which there are no others.
pub type Records<R> = (Vec<(Spot, R)>, Spot);

/// A shard, at an owner that was confirmed after the request arrived. Entries are applied between the calls.
pub trait Source {
    /// The facts about an actor that never change.
    type Record;
    /// An actor as the consumer gets it.
    type Actor;

    /// The shard.
    fn shard(&self) -> ShardId;
    /// The index of the last applied entry.
    fn applied(&self) -> u64;
    /// Whether one of these slots has left.
    fn has_given(&self, slots: &Range<u16>) -> io::Result<bool>;
    /// An applied entry, if the log has it or ends its purged part with it.
    fn mark(&self, index: u64) -> io::Result<Option<Mark>>;
    /// The first entries after `after` that the log still has, up to `upto`. `first` is the first slot of the shard.
    fn entries(&self, first: u16, after: u64, upto: u64) -> io::Result<Vec<Entry>>;
    /// Keeps the entries after this one for some seconds, if there is room.
    fn keep(&self, after: u64);
    /// The first actors of a span, of all namespaces.
    fn records(&mut self, span: Span) -> io::Result<Records<Self::Record>>;
    /// Reads an actor.
    fn look(&mut self, spot: Spot, record: Self::Record) -> io::Result<Look<Self::Actor>>;
    /// For how long this step has worked.
    fn worked(&mut self) -> Duration;
}

/// Does the task of a request. `None` if it needs slots that the shard does not have.
pub fn step<S: Source>(source: &mut S, request: &Request) -> io::Result<Option<Answer<S::Actor>>> {
    let needs_slots = matches!(request.task, Task::Step | Task::Read(_));
    let lacks_slots = |source: &S| -> io::Result<bool> {
        let is_split = || source.has_given(&request.part.slots);
        Ok(needs_slots
            && !planted!("split-deletes-clear")
            && (source.shard() != request.shard || is_split()?))
    };
    if lacks_slots(&*source)? {
        return Ok(None);
    }
    let mut step = Step {
        upto: source.applied(),
        source,
        answer: Answer {
            part: request.part.clone(),
            listed: Vec::new(),
            edits: Vec::new(),
            bytes: 0,
            is_current: false,
        },
        share: request.share,
        until: TIME_MAX,
    };
    step.answer.part.is_away = false;
    match &request.task {
        Task::Probe => {}
        Task::Step => step.log_and_walk()?,
        Task::List => step.list()?,
        Task::Read(listed) => step.read(listed)?,
    }
    // After a split, the shard deletes what it has given away.
    Ok((!lacks_slots(&*step.source)?).then_some(step.answer))
}

/// Where the reading of a log has ended.
enum End {
    At(Position),
    /// Before the entry that gives the slots away. The second position is in the log of the new shard.
    Split(Position, Position),
    /// The log cannot tell what the consumer lacks.
    Gap,
}

struct Step<'a, S: Source> {
    source: &'a mut S,
    answer: Answer<S::Actor>,
    /// The last entry that was applied when the step began.
    upto: u64,
    share: Share,
    /// The time of work at which the answer is full.
    until: Duration,
}

impl<S: Source> Step<'_, S> {
    fn log_and_walk(&mut self) -> io::Result<()> {
        let (shard, share, is_walking) = (self.source.shard(), self.share, self.answer.part.is_walking());
        if is_walking {
            self.share.changes /= 2;
            self.share.bytes /= 2;
        }
        let is_own = self.answer.part.seen.iter().all(|mark| mark.shard == shard);
        let end = match self.position()?.filter(|_| is_own) {
            Some(position) => self.read_log(position, false)?,
            None => End::Gap,
        };
        let position = if let End::At(position) = end {
            position
        } else {
            self.lose_position();
            Position {
                log: self.answer.part.slots.start,
                after: self.upto,
                skip: 0,
                awaits: None,
            }
        };
        self.source.keep(position.after);
        self.answer.part.position = Some(position);
        if is_walking {
            (self.share, self.until) = (share, self.source.worked() + TIME_MAX);
            self.walk()?;
        }
        self.note_seen()?;
        self.answer.is_current = position.after == self.upto && !self.answer.part.is_walking();
        Ok(())
    }

    fn list(&mut self) -> io::Result<()> {
        let end = match self.position()? {
            Some(position) => self.read_log(position, true)?,
            None => End::Gap,
        };
        if planted!("split-drops-ids") {
            self.answer.listed.clear();
        }
        match end {
            End::Split(_, next) if self.answer.listed.is_empty() => {
                let shard = self.source.shard();
                self.answer.part.seen.retain(|mark| mark.shard != shard);
                self.answer.part.position = Some(next);
                Ok(())
            }
            End::At(position) | End::Split(position, _) if position.after < self.upto => {
                self.source.keep(position.after);
                self.answer.part.position = Some(position);
                self.note_seen()
            }
            // A log that ends without the split is not the one of these slots.
            End::At(_) | End::Split(..) | End::Gap => {
                self.answer.listed.clear();
                self.lose_position();
                Ok(())
            }
        }
    }

    fn read(&mut self, listed: &[(Span, Position)]) -> io::Result<()> {
        if self.has_seen()? == Some(false) {
            self.lose_position();
            return Ok(());
        }
        for (number, (span, before)) in listed.iter().enumerate() {
            if number > 0 && self.is_full() {
                self.answer.part.position = Some(*before);
                break;
            }
            self.refresh(*span)?;
        }
        self.note_seen()
    }

    /// Whether this shard still has the last entry that it may have shown. `None` if it has shown nothing.
    fn has_seen(&self) -> io::Result<Option<bool>> {
        let shard = self.source.shard();
        let Some(seen) = self.answer.part.seen.iter().find(|mark| mark.shard == shard) else {
            return Ok(None);
        };
        let is_same = |own: Mark| {
            own.term == seen.term && own.digest.zip(seen.digest).is_none_or(|(own, seen)| own == seen)
        };
        let has = seen.index <= self.upto && self.source.mark(seen.index)?.is_some_and(is_same);
        Ok(Some(has))
    }

    /// The position, if it is one in this log.
    fn position(&self) -> io::Result<Option<Position>> {
        let (has_seen, position) = (self.has_seen()?, self.answer.part.position);
        Ok(position.filter(|at| at.after <= self.upto && has_seen.unwrap_or(at.awaits.is_some())))
    }

    fn note_seen(&mut self) -> io::Result<()> {
        let index = match self.answer.part.position {
            Some(position) if planted!("seen-is-after") => position.after,
            _ => self.source.applied(),
        };
        let Some(new) = self.source.mark(index)? else {
            self.lose_position();
            return Ok(());
        };
        self.answer.part.seen.retain(|mark| mark.shard != new.shard);
        self.answer.part.seen.push(new);
        Ok(())
    }

    fn lose_position(&mut self) {
        let part = &mut self.answer.part;
        part.position = None;
        part.seen.clear();
        if !planted!("gap-without-walk") {
            part.walk_again();
        }
    }

    /// Whether a `clear` and a `put` would be too much.
    fn is_full(&mut self) -> bool {
        self.answer.edits.len() + self.answer.listed.len() + 2 > self.share.changes as usize
            || self.answer.bytes >= self.share.bytes
            || self.is_late()
    }

    fn is_late(&mut self) -> bool {
        self.source.worked() >= self.until
    }

    /// Reads or only lists the actors that the log names, each once.
    fn read_log(&mut self, mut at: Position, only_lists: bool) -> io::Result<End> {
        let (slots, mut taken) = (self.answer.part.slots.clone(), BTreeSet::new());
        while at.after < self.upto {
            let entries = self.source.entries(at.log, at.after, self.upto)?;
            let follows = |index: u64| index == at.after + 1 || at.awaits.is_some();
            if !entries.first().is_some_and(|(index, _)| follows(*index)) {
                return Ok(End::Gap);
            }
            for (index, events) in entries {
                at.after = index - 1;
                for (number, event) in (0..).zip(events).skip(at.skip as usize) {
                    at.skip = number;
                    let span = match event {
                        Event::Began(epoch) => {
                            at.awaits = at.awaits.filter(|awaited| *awaited != epoch);
                            continue;
                        }
                        _ if at.awaits.is_some() => continue,
                        Event::Gave(first, epoch) if first <= slots.start => {
                            let next = Position {
                                log: first,
                                after: 0,
                                skip: 0,
                                awaits: Some(epoch),
                            };
                            return Ok(End::Split(at, next));
                        }
                        Event::Gave(..) => continue,
                        Event::Wrote(spot) => Span::only(spot),
                        Event::Deleted(spot) => Span::around(spot),
                    };
                    if !slots.contains(&span.first.id().slot().0) || !taken.insert(span) {
                        continue;
                    }
                    if taken.len() > 1 && self.is_full() {
                        return Ok(End::At(at));
                    }
                    if only_lists {
                        self.answer.listed.push((span, at));
                    } else {
                        self.refresh(span)?;
                    }
                }
                (at.after, at.skip) = (index, 0);
            }
            if self.is_late() {
                break;
            }
        }
        let has_missed_start = at.awaits.is_some() && at.after == self.upto;
        Ok(if has_missed_start { End::Gap } else { End::At(at) })
    }

    /// Tells the consumer what is in the span of an event.
    fn refresh(&mut self, span: Span) -> io::Result<()> {
        if span.first == span.last
            && let Some((spot, record)) = self.source.records(span)?.0.pop()
        {
            match self.source.look(spot, record)? {
                Look::Unmatched => self.answer.edits.push(Edit::Clear(span)),
                look => self.put(spot, look),
            }
            return Ok(());
        }
        let span = Span::around(span.first);
        self.answer.edits.push(Edit::Clear(span));
        self.fill(span, false).map(drop)
    }

    fn put(&mut self, spot: Spot, look: Look<S::Actor>) {
        if let Look::Shown(version, actor, bytes) = look {
            self.answer.edits.push(Edit::Put(spot, version, actor));
            self.answer.bytes += bytes;
        }
    }

    /// Clears and fills the next range of the walk.
    fn walk(&mut self) -> io::Result<()> {
        let (span, at) = (self.answer.part.walk[0], self.answer.edits.len());
        self.answer.edits.push(Edit::Clear(span));
        if let Some(rest) = self.fill(span, true)? {
            let last = Spot(rest.0 - 1);
            self.answer.edits[at] = Edit::Clear(Span { last, ..span });
            self.answer.part.walk[0].first = rest;
        } else {
            self.answer.part.walk.remove(0);
        }
        if planted!("walk-without-clear") {
            self.answer.edits.remove(at);
        }
        Ok(())
    }

    /// Puts the matches of a span. If it `may_stop`, it returns where the rest begins when the answer is full.
    fn fill(&mut self, span: Span, may_stop: bool) -> io::Result<Option<Spot>> {
        let (mut first, mut rest, edits) = (span.first, span.first, self.answer.edits.len());
        loop {
            let (found, upto) = self.source.records(Span { first, ..span })?;
            for (spot, record) in found {
                rest = rest.max(Span::around(spot).first);
                // However small its share is, a walk does not stop at each actor that it leaves out.
                let has_put = self.answer.edits.len() > edits;
                if may_stop && rest > span.first && ((has_put && self.is_full()) || self.is_late()) {
                    return Ok(Some(rest));
                }
                let look = self.source.look(spot, record)?;
                if !matches!(look, Look::Foreign) {
                    rest = spot.next();
                }
                self.put(spot, look);
            }
            if upto >= span.last {
                return Ok(None);
            }
            first = upto.next();
        }
    }
}
