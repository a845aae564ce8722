//! Copies the pages of a database to an operator, in steps, while the actor works.
//!
//! Invariant: each step is a read turn. It names all pages that have changed since the step before, and a step can be repeated. So
//! an operator who lacks no page after a step has the database as it was in that step.

use std::collections::{BTreeMap, BTreeSet};

use ciborium::Value;
use clinch_types::WallMs;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::pages::store_of;
use crate::{Error, Turn, encode};

/// Most pages in a reply.
const PAGES_MAX: usize = 220;
/// Most of them that the operator chooses. The rest of the room is for those that have just changed.
const ASKED_MAX: usize = 150;
/// Most numbers of changed pages in a reply. With more, the export begins again.
const CHANGED_MAX: usize = 20_000;
/// How long an activation notes changes after the last step.
const WATCH_MS: u64 = 120_000;

/// What an operator asks for in one step of an export.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct ExportStep {
    /// The `watch` of the last reply. If the reply has another one, the export begins again with that reply.
    watch: String,
    /// The `generation` of the last reply.
    generation: u64,
    /// Pages that the operator lacks.
    pages: Vec<u32>,
}

#[derive(Serialize)]
struct Reply {
    watch: String,
    generation: u64,
    count: u32,
    /// Pages that have changed, and are not among `pages`.
    changed: Vec<u32>,
    pages: Vec<(u32, Value)>,
}

/// The changes of a database since an export began.
pub struct Watch {
    name: String,
    /// Page → the last generation that changed it.
    changed: BTreeMap<u32, u64>,
    /// Pages of the running turn. Those of a turn that fails count as changed by the next one, which does no harm.
    pending: BTreeSet<u32>,
    asked: WallMs,
}

impl Watch {
    /// Whether its export has ended, or was given up.
    pub fn has_expired(&self, now: WallMs) -> bool {
        now.0 > self.asked.0 + WATCH_MS
    }

    /// Notes pages that a transaction changes.
    pub fn note(&mut self, pages: impl Iterator<Item = u32>) {
        self.pending.extend(pages);
    }

    /// That transaction has made this generation of the database.
    pub fn advance(&mut self, generation: u64) {
        let pages = std::mem::take(&mut self.pending).into_iter();
        self.changed.extend(pages.map(|page| (page, generation)));
    }

    fn since(&self, generation: u64) -> BTreeSet<u32> {
        let later = self.changed.iter().filter(|(_, at)| **at > generation);
        later.map(|(page, _)| *page).collect()
    }
}

/// A database at the moment of a step.
pub struct Exported<'a> {
    /// Where its writers note their changes.
    pub watch: &'a Mutex<Option<Watch>>,
    /// Grows with each transaction.
    pub generation: u64,
    /// The number of its pages.
    pub count: u32,
    /// The time of the step.
    pub time: WallMs,
}

impl ExportStep {
    /// Answers the step in a read turn, as CBOR.
    pub(super) fn run(&self, turn: &Turn) -> Result<Vec<u8>, Error> {
        let (store, database) = (store_of(turn)?, turn.life.database());
        let head = store.head(turn.actor.id)?;
        let now = Exported {
            watch: &database.watch,
            generation: database.generation(),
            count: head.count,
            time: turn.now,
        };
        self.answer(
            &now,
            || turn.host.random_u128(),
            |number| store.page(turn.actor.id, &head, number),
        )
    }

    /// Answers the step for a database that does not change meanwhile, as CBOR.
    ///
    /// # Errors
    /// Those of `page`.
    pub fn answer(
        &self,
        database: &Exported<'_>,
        random: impl FnOnce() -> u128,
        page: impl Fn(u32) -> Result<Vec<u8>, Error>,
    ) -> Result<Vec<u8>, Error> {
        let (watch, mut changed) = {
            let mut watch = database.watch.lock();
            let known = watch.as_ref().filter(|watch| watch.name == self.watch);
            let mut changed = known
                .map(|watch| watch.since(self.generation))
                .unwrap_or_default();
            if changed.len() > CHANGED_MAX {
                (*watch, changed) = (None, BTreeSet::new());
            }
            let watch = watch.get_or_insert_with(|| Watch {
                name: format!("{:032x}", random()),
                changed: BTreeMap::new(),
                pending: BTreeSet::new(),
                asked: database.time,
            });
            watch.asked = database.time;
            (watch.name.clone(), changed)
        };
        let exists = |page: &u32| (1..=database.count).contains(page);
        changed.retain(exists);
        let mut sent: BTreeSet<u32> = self
            .pages
            .iter()
            .copied()
            .filter(exists)
            .take(ASKED_MAX)
            .collect();
        sent.extend(changed.iter().take(PAGES_MAX - sent.len()));
        let read = |number: &u32| Ok((*number, Value::Bytes(page(*number)?)));
        encode(&Reply {
            watch,
            generation: database.generation,
            count: database.count,
            changed: changed.difference(&sent).copied().collect(),
            pages: sent.iter().map(read).collect::<Result<_, Error>>()?,
        })
    }
}
