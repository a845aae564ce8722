//! Finishes the destruction that a turn has asked for, although `on_destroy` outlasts the commit of that turn.
//!
//! Invariant (G4, G5): the batch with the effects of such a turn deletes the actor, or has its answer and a note. An actor with the note
//! runs no other work. The note is a schedule, so it goes wherever the actor goes, and wakes it.
//! Not here: running the hook, and deleting the records (`life`).

use std::collections::BTreeMap;
use std::io;

use clinch_actor::stored::{from_cbor, to_cbor};
use clinch_actor::{Hook, ScheduleEntry, ScheduleId, ScheduleOp};
use clinch_types::{ActorId, RequestId, SessionId, WallMs};

use super::Shard;
use crate::store::keys;
use crate::{PendingCall, Work};

/// A shard, as the destruction of an actor sees it.
pub(super) struct Destruction<'a>(pub(super) &'a mut Shard);

/// The note has the request of the turn's caller, after which the calls of the hook are named.
fn note(due: WallMs, caller: Option<RequestId>) -> ScheduleEntry {
    let parts = |id: RequestId| vec![(id.session.0 >> 64) as u64, id.session.0 as u64, id.seq];
    let args = to_cbor(&caller.map(parts).unwrap_or_default());
    let action = ScheduleEntry::DESTROY.to_owned();
    ScheduleEntry::once(ScheduleId::DESTROY, due, action, args.into())
}

fn caller_in(note: &ScheduleEntry) -> Option<RequestId> {
    let parts: Vec<u64> = from_cbor(&note.args).ok()?;
    let [high, low, seq] = <[u64; 3]>::try_from(parts).ok()?;
    let session = SessionId((u128::from(high) << 64) | u128::from(low));
    Some(RequestId { session, seq })
}

impl Destruction<'_> {
    /// Destroys the actor of a turn whose effects are in the batch being filled. The answer leaves after the destruction.
    pub(super) fn after_turn(&mut self, id: ActorId, call: Option<PendingCall>, output: Vec<u8>) {
        let shard = &mut *self.0;
        let answer = call.as_ref().map(|call| {
            let meta = shard.call_meta(id, shard.version_of(id), call.created);
            ((call.request, call.long_dedup), meta.with_output(output.clone()))
        });
        shard.start_destroy(id, call, output, None);
        if !shard.actors.contains(&id) || !(shard.context.has_newest_layout)() {
            return;
        }
        let caller = answer.as_ref().map(|((request, _), _)| *request);
        let put = ScheduleOp::Put(note(shard.context.clock.wall(), caller));
        shard
            .schedules
            .write(&mut shard.commit, id, put, &BTreeMap::new());
        if let Some((request, reply)) = answer {
            let now = shard.clock.steady();
            shard.calls.record_early(&mut shard.commit, request, &reply, now);
        }
    }

    /// Makes the note the first work of an actor that has just been loaded, if it has one.
    pub(super) fn queue_note(&mut self, id: ActorId) -> io::Result<()> {
        let shard = &mut *self.0;
        let actor = shard.actors.get_mut(&id);
        let Some(actor) = actor.filter(|actor| actor.actor_type.has_hook(Hook::OnDestroy)) else {
            return Ok(());
        };
        let listed = keys::schedule_of_actor(id, ScheduleId::DESTROY);
        if let Some(due) = shard.commit.get(&listed)? {
            let due = <[u8; 8]>::try_from(&due[..]).map_err(io::Error::other)?;
            actor.busy().queue.push_front(Work::Fire {
                id: ScheduleId::DESTROY,
                due: WallMs(u64::from_be_bytes(due)),
            });
        }
        Ok(())
    }

    /// Goes on with what an earlier owner has begun.
    pub(super) fn resume(&mut self, id: ActorId, note: &ScheduleEntry) {
        self.0.start_destroy(id, None, Vec::new(), caller_in(note));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_keeps_its_bytes() {
        let (session, seq) = (SessionId((1 << 64) | 2), 3);
        for (caller, args) in [
            (Some(RequestId { session, seq }), &b"\x83\x01\x02\x03"[..]),
            (None, &b"\x80"[..]),
        ] {
            let note = note(WallMs(7), caller);
            assert_eq!(&note.id.0.to_be_bytes(), b"clinch:destroyed");
            assert_eq!((note.action.as_str(), &note.args[..]), ("$destroy", args));
            assert_eq!(caller_in(&note), caller);
        }
    }
}
