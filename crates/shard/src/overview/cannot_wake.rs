//! The actors that cannot wake, as `GET /cluster` shows them.
//!
//! Invariant: the size of a report does not grow with the number of actors.

use bincode::{Decode, Encode};
use clinch_types::{ActorId, hosted};
use serde::{Deserialize, Serialize};

use crate::store::keys::ActorRecord;

/// Actors that a report names.
const NAMED_MAX: usize = 20;

/// The report of some shards.
#[derive(Debug, Clone, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default)]
pub struct CannotWake {
    /// The number of all such actors.
    pub count: u64,
    /// Those that have failed for the longest time.
    pub actors: Vec<Named>,
}

/// An actor that cannot wake.
#[derive(Debug, Clone, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default)]
pub struct Named {
    /// Its id.
    pub id: ActorId,
    /// Its namespace.
    pub namespace: String,
    /// Its type.
    pub name: String,
    /// Its key.
    pub key: String,
    /// Group and code.
    pub error: String,
    since: u64,
}

impl CannotWake {
    /// The report of paused actors. Only the records of those that it names are read.
    pub(crate) fn paused(
        ids: impl Iterator<Item = ActorId>,
        served: impl Fn(ActorId) -> Option<ActorRecord>,
    ) -> Self {
        let mut all = Self::default();
        for id in ids {
            if all.actors.len() == NAMED_MAX {
                all.count += 1;
            } else if let Some(record) = served(id) {
                all.add(id, record, "actor.paused".to_owned(), 0);
            }
        }
        all
    }

    pub(crate) fn add(&mut self, id: ActorId, record: ActorRecord, error: String, since: u64) {
        let actors = vec![Named {
            id,
            namespace: record.namespace,
            name: hosted::shown_name(&record.name).to_owned(),
            key: record.key.escaped(),
            error,
            since,
        }];
        self.merge(Self { count: 1, actors });
    }

    fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.actors.extend(other.actors);
        self.actors.sort_by_key(|actor| (actor.since, actor.id));
        self.actors.truncate(NAMED_MAX);
    }
}

impl std::iter::Sum for CannotWake {
    fn sum<I: Iterator<Item = Self>>(reports: I) -> Self {
        let mut all = Self::default();
        reports.for_each(|report| all.merge(report));
        all
    }
}
