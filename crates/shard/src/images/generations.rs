//! Fences the runners of a TypeScript actor whose last writes are lost, as the import of its own image would.
//!
//! Invariant: no runner goes on with a state or with cached pages that are newer than the stored ones.

use std::io;

use clinch_types::{ActorId, codec};

use super::records::Last;
use super::{Identity, Name, hosted};
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;
use crate::store::states::{self, Head, StateError};

/// Does nothing for other actors, and for those that cannot be read.
pub(crate) fn end_generations(commit: &mut Commit, id: ActorId) -> io::Result<()> {
    let record = commit
        .get(&keys::record(id))?
        .and_then(|record| codec::decode::<ActorRecord>(&record).ok());
    let Some(record) = record.filter(|record| clinch_types::hosted::is_hosted(&record.name)) else {
        return Ok(());
    };
    let stored = match states::read(commit.store(), id) {
        Ok(Some(stored)) => stored,
        Ok(None) | Err(StateError::Damaged(_)) => return Ok(()),
        Err(StateError::Store(error)) => return Err(error),
    };
    let Some(state) = hosted::State::read(&stored.state) else {
        return Ok(());
    };
    let (created, name) = (record.created, Name::of(record));
    let last = Last {
        actor: &Identity { id, name, created },
        version: stored.version,
        generation: None,
        kv_bytes: 0,
    };
    last.write(
        commit,
        &Head::whole(stored.version, stored.code, stored.state).write(),
    )?;
    commit.delete_all(keys::with_id(RecordKind::StatePart, id, &[]));
    let sockets = state.sockets();
    if state.is_awake() || !sockets.is_empty() {
        hosted::restart(commit, |kind| keys::with_id(kind, id, &[]), sockets)?;
    }
    Ok(())
}
