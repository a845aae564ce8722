//! Lists the actors of a shard in pages.
//!
//! Not here: the status of one actor (`status`).

use bytes::Bytes;
use clinch_types::{ActorId, ActorView, CallError, ListRequest, ViewReply, codec, limit};

use super::Shard;
use crate::keys::{self, ActorRecord};

/// Records that one listing reads at most before it returns a position to continue from. This limits the pause of the shard.
const LIST_LOOK_MAX: usize = 4096;

impl Shard {
    /// One page of the shard's actors.
    pub fn list(&self, request: &ListRequest) -> Result<ViewReply, CallError> {
        let unreadable = |error: &dyn std::fmt::Display| CallError::Unavailable {
            shard: self.context.id,
            reason: format!("the store cannot be read: {error}"),
        };
        let limit = request.limit.clamp(1, clinch_types::limits::LIST_MAX) as usize;
        let second = self.clock.seconds();
        let type_of = request.name.as_deref();
        let warnings = type_of.and_then(|name| {
            self.diagnostics
                .usage
                .short_lived(&request.namespace, name, second)
        });
        let mut reply = ViewReply {
            warnings: warnings.into_iter().collect(),
            ..ViewReply::default()
        };
        let rows = if request.ids.is_empty() {
            let start = match request.after {
                Some(after) => std::ops::Bound::Excluded(keys::record(after)),
                None => std::ops::Bound::Included(b"A".to_vec()),
            };
            let end = keys::end_of(b"A");
            let start = start.as_ref().map(|k| k.as_slice());
            self.commit
                .scan(start, std::ops::Bound::Excluded(&end), limit!(LIST_LOOK_MAX))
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
        let looked_at_all = !request.ids.is_empty() || rows.len() < limit!(LIST_LOOK_MAX);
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
                reply.actors.push(self.view(id, record));
            }
            if !looked_at_all {
                reply.next = Some(id);
            }
        }
        Ok(reply)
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
