//! Reads the answers that are still in a promoted copy. It has those of ten minutes, so a new owner does not wait for all of them.
//!
//! Invariant: an answer is in memory before a call looks for it, and before it moves out of the copy.
//! Not here: which copied records count (`crate::regions::copies`).

use std::io;

use clinch_types::{CallNames, CallRequest, RequestId, WallMs, codec};

use super::Calls;
use super::dedup::Known;
use crate::store::commit::Commit;
use crate::store::keys::{self, DedupRecord};
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

impl Calls {
    /// Loads all answers to named calls: another call at the same position could not find one by its key.
    pub(super) fn recall_named(&mut self, commit: &Commit) -> io::Result<()> {
        let Some(inheritance) = commit.store().inheritance() else {
            return Ok(());
        };
        for (content, value) in inheritance.named_answers(commit.store())? {
            let record: DedupRecord = codec::decode(&value).map_err(io::Error::other)?;
            self.named.load(content, &record, 0)?;
        }
        Ok(())
    }

    /// Loads what the admission of a call looks for: its answer, and for a send the last one of its queue, which settles all earlier ones.
    pub(crate) fn recall_for(&mut self, commit: &Commit, call: &CallRequest, now: WallMs) -> io::Result<()> {
        if let Some(send) = call.id_of_send() {
            let queue = Prefix::of([RecordKind::Answer.prefix(), &send.session.0.to_be_bytes()].concat());
            let last = commit.store().scan(queue.start(), queue.end(), 1, true)?;
            if let Some(last) = last.first().and_then(|(key, _)| keys::parse_dedup(key)) {
                self.recall(commit, last, now)?;
            }
        }
        self.recall(commit, call.id, now)
    }

    /// Loads the answer to a request, if there is one.
    pub(crate) fn recall(&mut self, commit: &Commit, request: RequestId, now: WallMs) -> io::Result<()> {
        let is_ordinary = request.seq > 0 && CallNames::content_in(request).is_none();
        if is_ordinary
            && !matches!(self.dedup.look(request), Known::Answered { .. })
            && let Some(value) = commit.get(&keys::dedup(request))?
        {
            let record: DedupRecord = codec::decode(&value).map_err(io::Error::other)?;
            self.dedup.load(request, record, now);
        }
        Ok(())
    }
}
