//! Lists the actors of a shard in pages.
//!
//! Not here: the status of one actor (`status`).

use bytes::Bytes;
use clinch_types::{ActorId, ActorView, CallError, ListRequest, ViewReply, codec, limit};

use super::Shard;
use crate::regions::moves;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;

/// Records that one listing reads at most before it returns a position to continue from. This limits the pause of the shard.
const LIST_LOOK_MAX: usize = 4096;

fn look_max() -> usize {
    limit!("listing.list_look", LIST_LOOK_MAX)
}

impl Shard {
    /// One page of the shard's actors.
    pub fn list(&self, request: &ListRequest) -> Result<ViewReply, CallError> {
        let unreadable = |error: &dyn std::fmt::Display| CallError::Unavailable {
            shard: self.context.id,
            reason: format!("the store cannot be read: {error}"),
        };
        match self.serving().not_served(&request.namespace) {
            Some(_) if self.copies.importing.has(&request.namespace) => {}
            Some(error @ CallError::Unavailable { .. }) => return Err(error),
            // A list cannot follow the namespace to its home.
            Some(_) => {
                let reason = format!("namespace {:?} lives in another region", request.namespace);
                let shard = self.context.id;
                return Err(CallError::Unavailable { shard, reason });
            }
            None => {}
        }
        let limit = request.limit.clamp(1, clinch_types::limits::LIST_MAX) as usize;
        let second = self.clock.seconds();
        let type_of = request.name.as_deref();
        let warnings = type_of.and_then(|name| {
            self.diagnostics
                .usage
                .short_lived(&request.namespace, name, second)
        });
        let misreads = type_of.into_iter().flat_map(|name| {
            let is_stored = |id, what| self.is_stored(id, what);
            self.diagnostics
                .misreads
                .of_type((&request.namespace, name), is_stored)
        });
        // Publishable tokens may look actors up by id, and a cause may quote a stored value.
        let misreads = misreads.filter(|_| request.ids.is_empty());
        let mut reply = ViewReply {
            warnings: misreads.chain(warnings).collect(),
            ..ViewReply::default()
        };
        let mut rows = if request.ids.is_empty() {
            let start = match request.after {
                Some(after) => std::ops::Bound::Excluded(keys::record(after)),
                None => std::ops::Bound::Included(RecordKind::Actor.prefix().to_vec()),
            };
            let end = keys::end_of(RecordKind::Actor.prefix());
            let start = start.as_ref().map(|k| k.as_slice());
            self.commit
                .scan(start, std::ops::Bound::Excluded(&end), look_max())
                .map_err(|e| unreadable(&e))?
        } else {
            let mut rows = Vec::new();
            for &id in request.ids.iter().take(LIST_LOOK_MAX) {
                let key = keys::record(id);
                if let Some(value) = self.commit.get(&key).map_err(|e| unreadable(&e))? {
                    rows.push((Bytes::from(key), value));
                }
            }
            rows
        };
        let looked_at_all = !request.ids.is_empty() || rows.len() < look_max();
        if request.ids.is_empty() {
            let last = rows.last().filter(|_| !looked_at_all).map(|(key, _)| key.clone());
            let moving = self.moving_after(request.after).map_err(|e| unreadable(&e))?;
            rows.extend(
                moving
                    .into_iter()
                    .filter(|(key, _)| last.as_ref().is_none_or(|last| key < last)),
            );
            rows.sort_by(|a, b| a.0.cmp(&b.0));
            rows.dedup_by(|a, b| a.0 == b.0);
        }
        for (key, value) in rows {
            let id: [u8; 16] = key[1..].try_into().map_err(|e| unreadable(&e))?;
            let id = ActorId::from_bytes(id).map_err(|e| unreadable(&e))?;
            if reply.actors.len() == limit {
                // There are more actors than fit on the page. Continue after the last one returned.
                reply.next = reply.actors.last().map(|a| a.info.id);
                return Ok(reply);
            }
            let record: ActorRecord = codec::decode(&value).map_err(|e| unreadable(&e))?;
            let wanted = record.namespace == request.namespace
                && request.name.as_ref().is_none_or(|n| *n == record.name);
            if wanted {
                let mut view = self.view(id, record);
                if let Some(moved_away) = self.moves.moved_away().find(|moved_away| moved_away.id == id)
                    && self.commit.get(&key).map_err(|e| unreadable(&e))?.is_none()
                {
                    view.info.region = moved_away.to;
                }
                reply.actors.push(view);
            }
            if !looked_at_all {
                reply.next = Some(id);
            }
        }
        Ok(reply)
    }

    /// The records of the actors that are on their way here, or have just left. The other region may not list them.
    fn moving_after(&self, after: Option<ActorId>) -> std::io::Result<Vec<(Bytes, Bytes)>> {
        let is_listed = |id: ActorId| after.is_none_or(|after| keys::record(id) > keys::record(after));
        let moved_away = self
            .moves
            .moved_away()
            .filter(|moved_away| is_listed(moved_away.id));
        let moved_away = moved_away.map(|moved_away| {
            (
                keys::record(moved_away.id).into(),
                moved_away.record.clone().into(),
            )
        });
        let mut found: Vec<(Bytes, Bytes)> = moved_away.collect();
        for (id, incoming) in &self.moves.incoming {
            let key = keys::record(*id);
            if incoming.is_missing || !is_listed(*id) {
                continue;
            }
            let mut rows = moves::moved_records(&self.commit, *id)?
                .into_iter()
                .flat_map(|moved| moved.rows);
            let record = rows.find(|(at, _)| *at == key);
            found.extend(record.map(|(key, value)| (key.into(), value.into())));
        }
        Ok(found)
    }

    /// The description and the status of an actor.
    pub(super) fn view(&self, id: ActorId, record: ActorRecord) -> ActorView {
        let status = self.status(id);
        let info = clinch_types::ActorInfo {
            id,
            namespace: record.namespace,
            name: record.name,
            key: record.key,
            region: self.context.region,
            created: record.created,
            awake: self.actors.contains(&id),
        };
        ActorView { info, status }
    }
}
