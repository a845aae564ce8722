//! A search in a cut of a backup, with the reader and the filter of a live one.
//!
//! Invariant: besides the [`Fold`], memory has one page.
//! Not here: reading the files (`clinch-server`), and the commands (`clinch-cli`).

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ciborium::Value;
use clinch_actor::Registry;
use clinch_actor::stored::{arguments_text, from_cbor, to_cbor};
use clinch_seams::NodeRng;
use clinch_types::find::{Page, Query};
use clinch_types::{ActorError, WallMs};
use serde::de::DeserializeOwned;

use super::actor::Source;
use super::filter::{self, LEVELS_MAX};
use super::item::Item;
use super::matches::Matches;
use crate::Provisional;
use crate::images::{Fold, Folded, Name, OpenSend};
use crate::store::provisional::Records;

struct FoldedRecords(Arc<Fold>, Folded);

impl Records for FoldedRecords {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let mut found = self.scan(key.to_vec()..[key, &[0]].concat(), 1)?;
        Ok(found.pop().map(|(_, value)| value))
    }

    fn scan(&self, range: Range<Vec<u8>>, limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.0.records(&self.1, &range, limit)
    }
}

/// See the module. Its methods fail if a temporary file does. `V` is a value of CBOR or JSON.
pub struct Past {
    /// What is searched. At first it is empty. It is shared only during a read.
    pub fold: Arc<Fold>,
    matches: Matches,
    last: Option<Folded>,
}

impl Past {
    /// Fails for a wrong query. The registry has the reader of TypeScript actors. `time` is that of the cut.
    pub fn new(query: &Query, registry: Registry, time: WallMs, rng: NodeRng) -> Result<Self, ActorError> {
        Ok(Self {
            fold: Arc::new(Fold::of_names([])),
            matches: Matches::new(query, registry, (time, Arc::new(rng)))?,
            last: None,
        })
    }

    /// Adds an actor to the page.
    pub fn look_at(&mut self, actor: &Folded) -> io::Result<bool> {
        let records = Provisional::apart(FoldedRecords(self.fold.clone(), actor.clone()));
        let (id, name) = (actor.identity.id, actor.identity.name.clone());
        self.matches.look_at(Source::Cut(Arc::new(records)), id, name)
    }

    /// Ends the page, and returns it as a node would send it.
    pub fn take<V: DeserializeOwned>(&mut self) -> io::Result<Page<V>> {
        from_cbor(&to_cbor(&self.matches.take())).map_err(io::Error::other)
    }

    /// The next page of all actors. `None` after the last one.
    pub fn page<V: DeserializeOwned>(&mut self) -> io::Result<Option<Page<V>>> {
        while !self.matches.is_full()
            && let Some(actor) = self.fold.next_actor(self.last.as_ref())?
        {
            self.look_at(&actor)?;
            self.last = Some(actor);
        }
        Ok(Some(self.take()?).filter(|page| page.searched > 0))
    }

    /// Passes on the sends that had not arrived, if the sender or the target has the type and the key of the query.
    pub fn sends<E: From<io::Error>>(&self, each: impl FnMut(OpenSend) -> Result<(), E>) -> Result<(), E> {
        let (filter, prefix) = (&self.matches.filter, &self.matches.filter.query.key_prefix);
        let fits = |name: &Name| filter.has_type(name) && name.key.escaped().starts_with(prefix);
        self.fold.open_sends(&fits, each)
    }
}

/// The arguments of a send, in the types that JSON has.
pub(crate) fn shown_arguments(bytes: &[u8]) -> Value {
    let item = Item::of_state(bytes, false).ok();
    let shown = item.and_then(|item| filter::shown(item, LEVELS_MAX));
    shown.unwrap_or_else(|| arguments_text(bytes).into())
}
