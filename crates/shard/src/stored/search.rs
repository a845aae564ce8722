//! Searches the actors of a shard for types that this node has no code for, after each take-over, and reports them.
//!
//! A renamed type causes no error anywhere else: its callers get new, empty actors.
//! Not here: listing such actors on request (`page`).

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

use bytes::Bytes;
use clinch_actor::trouble::{MissingCode, Needs, Who};
use clinch_types::{codec, hosted};
use tokio::time::{Duration, Instant};

use crate::Context;
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

/// Records that one step reads, and the pause between two steps.
const STEP: usize = 256;
const PAUSE: Duration = Duration::from_millis(200);
/// The pause before a search that has found something is repeated, because the operator may destroy those actors.
const AGAIN: Duration = Duration::from_secs(60);

/// The search of one ownership.
#[derive(Debug, Default)]
pub(crate) struct TypeSearch {
    /// The last key that was read, and when.
    last: Option<(Bytes, Instant)>,
    /// The number of actors of each type without code, and the first of them.
    found: BTreeMap<String, (u64, Who)>,
    ended: Option<Instant>,
    /// What the last whole search has found.
    reported: Option<MissingCode>,
}

impl TypeSearch {
    /// Reads the next records, if they are due. Reports the result after the last one.
    pub(crate) fn step(&mut self, commit: &Commit, context: &Context) -> io::Result<()> {
        let is_done = self
            .ended
            .is_some_and(|at| self.reported.is_none() || at.elapsed() < AGAIN);
        if is_done || self.last.as_ref().is_some_and(|(_, at)| at.elapsed() < PAUSE) {
            return Ok(());
        }
        let all = Prefix::of_kind(RecordKind::Actor);
        let start = self
            .last
            .as_ref()
            .map_or(all.start(), |(key, _)| Bound::Excluded(key));
        let rows = commit.scan(start, all.end(), STEP)?;
        let records = rows
            .iter()
            .filter_map(|(key, record)| Some((key, codec::decode::<ActorRecord>(record).ok()?)));
        for (key, record) in records.filter(|(_, record)| context.registry.get(&record.name).is_none()) {
            let who = Who {
                id: keys::parse_actor(key).unwrap_or_default(),
                namespace: record.namespace,
                name: hosted::shown_name(&record.name).to_owned(),
                key: record.key.escaped(),
            };
            self.found.entry(record.name).or_insert((0, who)).0 += 1;
        }
        self.last = rows.get(STEP - 1).map(|(key, _)| (key.clone(), Instant::now()));
        if self.last.is_some() {
            return Ok(());
        }
        let found = std::mem::take(&mut self.found);
        if self.ended.replace(Instant::now()).is_none() {
            for (name, (actors, _)) in &found {
                tracing::warn!(
                    shard = %context.id, name, actors,
                    "stored actors have a type that this program has no code for; if the type was renamed, give it its old name with \
                     `#[clinch::actor(name = \"..\")]`"
                );
            }
        }
        self.reported = (!found.is_empty()).then(|| {
            let reported = context.troubles.missing_code();
            reported.set(
                Needs::Actor,
                found.into_values().map(|(_, who)| (who, "load".to_owned())),
            );
            reported
        });
        Ok(())
    }
}
