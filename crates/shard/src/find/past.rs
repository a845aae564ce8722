//! A search in a cut of a backup, with the reader and the filter of a live one.
//!
//! Invariant: besides the [`Fold`], memory has one page and the names of one slot.
//! Not here: reading the files (`clinch-server`), and the commands (`clinch-cli`).

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ciborium::Value;
use clinch_actor::Registry;
use clinch_actor::stored::arguments_text;
use clinch_seams::NodeRng;
use clinch_types::find::{Fit, Found, Page, Query};
use clinch_types::sends::SendId;
use clinch_types::{ActorError, WallMs, hosted};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::actor::{Contents, Reader, Source, Unread};
use super::filter::{self, Filter, LEVELS_MAX};
use super::item::Item;
use crate::Provisional;
use crate::images::{Fold, Folded, Identity, Name};
use crate::store::provisional::Records;
use crate::stored::to_cbor;

/// The bytes after which a page ends. One actor may come on top.
const BYTES_MAX: usize = 512 << 10;

/// What the reader gets in place of a node.
pub(super) struct AtCut {
    pub(super) registry: Registry,
    /// The present time of the SQL.
    pub(super) time: WallMs,
    pub(super) rng: Arc<NodeRng>,
}

struct FoldedRecords(Arc<Mutex<Fold>>, Folded);

impl Records for FoldedRecords {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.0.lock().record(&self.1, key)
    }

    fn scan(&self, range: Range<Vec<u8>>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.0.lock().records(&self.1, &range, limit)
    }
}

/// A send that had not arrived at a cut. `V` is a value of CBOR or JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShownSend<V> {
    /// Its id.
    pub id: SendId,
    /// `waiting`, `failed`, or `running` if a TypeScript actor may have had its effect.
    pub status: String,
    /// The sender, as `namespace/type/key`. Only its id if it is destroyed.
    pub source: String,
    /// The target, in the same way.
    pub target: String,
    /// The name of the action, or `push:` and the name of a queue.
    pub action: String,
    /// The list of the arguments, or the body of the message.
    pub args: V,
}

/// See the module. Its methods fail if a temporary file does.
pub struct Past {
    fold: Arc<Mutex<Fold>>,
    query: Query,
    filter: Filter,
    cut: AtCut,
    /// The actors of one slot that are not read yet, with the lowest id last.
    slot: Vec<Folded>,
    /// The last actor that was taken from the fold.
    last: Option<Folded>,
}

/// The same value in the types of the caller, as if a node had sent it.
fn passed<T: DeserializeOwned>(value: &impl Serialize) -> io::Result<T> {
    ciborium::from_reader(&to_cbor(value)[..]).map_err(|error| io::Error::other(error.to_string()))
}

fn blank(Identity { id, name, .. }: &Identity) -> Found<Value> {
    let shown = hosted::shown_name(&name.actor_type).to_owned();
    Found::new(*id, name.namespace.clone(), shown, name.key.escaped())
}

/// The reason why one actor was not read.
fn reason(unread: Unread) -> io::Result<String> {
    match unread {
        Unread::Gone => Ok("its state is missing".to_owned()),
        Unread::Actor(reason) => Ok(reason),
        Unread::Store(error) => Err(error),
    }
}

impl Past {
    /// The registry has the reader of TypeScript actors. `time` is that of the cut.
    ///
    /// # Errors
    /// When the query is wrong.
    pub fn new(query: Query, registry: Registry, time: WallMs, rng: NodeRng) -> Result<Self, ActorError> {
        let rng = Arc::new(rng);
        Ok(Self {
            fold: Arc::new(Mutex::new(Fold::of_names([]))),
            filter: Filter::of(&query)?,
            query,
            cut: AtCut { registry, time, rng },
            slot: Vec::new(),
            last: None,
        })
    }

    /// Gives access to the fold that is searched. At first it is empty.
    pub fn with_fold<T>(&self, work: impl FnOnce(&mut Fold) -> T) -> T {
        work(&mut self.fold.lock())
    }

    fn has_type(&self, name: &Name) -> bool {
        let is_named = |only: &str| only == name.actor_type || only == hosted::shown_name(&name.actor_type);
        self.query.name.as_deref().is_none_or(is_named)
    }

    fn has_key(&self, name: &Name) -> bool {
        name.key.escaped().starts_with(&self.query.key_prefix)
    }

    /// Goes by slot and id, as a live search does within a region.
    fn next_actor(&mut self) -> io::Result<Option<Folded>> {
        if self.slot.is_empty() {
            let fold = self.fold.lock();
            while let Some(actor) = fold.next_actor(self.last.as_ref())? {
                let slot = self.slot.first().map(|first| first.identity.id.slot());
                if slot.is_some_and(|slot| slot != actor.identity.id.slot()) {
                    break;
                }
                self.last = Some(actor.clone());
                self.slot.push(actor);
            }
            self.slot
                .sort_by_key(|actor| std::cmp::Reverse(actor.identity.id));
        }
        Ok(self.slot.pop())
    }

    fn read(&self, actor: &Folded) -> Result<Contents, Unread> {
        let records = Provisional::apart(FoldedRecords(self.fold.clone(), actor.clone()));
        let reader = Reader {
            source: Source::Cut(&self.cut, Arc::new(records)),
            id: actor.identity.id,
            stored_name: &actor.identity.name.actor_type,
            filter: &self.filter,
            wanted_runs: None,
        };
        reader.read()
    }

    fn fill(&self, actor: &Folded, found: &mut Found<Value>, fits: &mut Vec<Fit>) -> Result<bool, Unread> {
        let contents = self.read(actor)?;
        let state = Item::of_state(&contents.state, contents.has_markers)?;
        Ok(self.filter.fill(state, contents.selected, found, fits)?)
    }

    /// The next page. `None` after the last one.
    pub fn page<V: DeserializeOwned>(&mut self) -> io::Result<Option<Page<V>>> {
        let (mut page, mut bytes) = (Page::<Value>::default(), 0);
        while bytes < BYTES_MAX
            && page.listed() < self.query.limit.unwrap_or(u32::MAX)
            && let Some(actor) = self.next_actor()?
        {
            if !self.has_type(&actor.identity.name) {
                continue;
            }
            page.searched += 1;
            if !self.has_key(&actor.identity.name) {
                continue;
            }
            let mut found = blank(&actor.identity);
            let list = match self.fill(&actor, &mut found, &mut page.fits) {
                Ok(matches) => {
                    page.count += u64::from(matches);
                    if !matches || self.query.count {
                        continue;
                    }
                    &mut page.actors
                }
                Err(unread) => {
                    found.error = Some(reason(unread)?);
                    &mut page.unreadable
                }
            };
            bytes += to_cbor(&found).len();
            list.push(found);
        }
        (page.searched > 0).then(|| passed(&page)).transpose()
    }

    /// The fields and the rows of one actor, also if it has no rows. Raises the fits of the fields.
    pub fn one<V: DeserializeOwned>(&self, actor: &Folded, fits: &mut Vec<Fit>) -> io::Result<Found<V>> {
        let mut found = blank(&actor.identity);
        let filled = self.read(actor).and_then(|contents| {
            let state = Item::of_state(&contents.state, contents.has_markers)?;
            let selected = contents.selected.filter(|selected| !selected.rows.is_empty());
            Ok(self.filter.fill(state, selected, &mut found, fits)?)
        });
        found.error = filled.err().map(reason).transpose()?;
        passed(&found)
    }

    /// Passes on the sends that had not arrived, if the sender or the target has the type and the key of the query. The type of a
    /// destroyed sender is not known, so it counts, too.
    pub fn sends<V: DeserializeOwned, E: From<io::Error>>(
        &self,
        mut each: impl FnMut(ShownSend<V>) -> Result<(), E>,
    ) -> Result<(), E> {
        let fits = |name: &Name| self.has_type(name) && self.has_key(name);
        self.fold.lock().open_sends(|send| {
            if !send.source.as_ref().is_none_or(fits) && !send.target.as_ref().is_ok_and(fits) {
                return Ok(());
            }
            let item = Item::of_state(&send.args, false).ok();
            let args = item.and_then(|item| filter::shown(item, LEVELS_MAX));
            let shown = ShownSend {
                id: send.id,
                status: send.status.to_owned(),
                source: send
                    .source
                    .map_or_else(|| send.id.source.to_string(), |name| name.to_string()),
                target: send
                    .target
                    .map_or_else(|id| id.to_string(), |name| name.to_string()),
                action: send.action,
                args: args.unwrap_or_else(|| arguments_text(&send.args).into()),
            };
            each(passed(&shown)?)
        })
    }
}
