//! Collects the matches of one page, in a shard or in a backup.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use ciborium::Value;
use clinch_actor::Registry;
use clinch_seams::NodeRng;
use clinch_types::find::{Found, Page, Query};
use clinch_types::{ActorError, ActorId, Version, WallMs, hosted, limits};

use super::actor::{Reader, Source, Unread};
use super::filter::Filter;
use super::item::Item;
use super::rows::shown_row;
use crate::images::Name;

/// The bytes after which a page ends. One actor may come on top.
const BYTES_MAX: usize = 512 << 10;

pub(super) struct Matches {
    pub(super) filter: Filter,
    pub(super) registry: Registry,
    /// The time and the chance of the SQL.
    pub(super) around: (WallMs, Arc<NodeRng>),
    pub(super) page: Page<Value>,
    pub(super) bytes: usize,
    /// That of the last state that was read.
    pub(super) version: Option<Version>,
}

impl Matches {
    pub(super) fn new(
        query: &Query,
        registry: Registry,
        around: (WallMs, Arc<NodeRng>),
    ) -> Result<Self, ActorError> {
        Ok(Self {
            filter: Filter::of(query)?,
            registry,
            around,
            page: Page::default(),
            bytes: 0,
            version: None,
        })
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX || self.page.listed() >= self.filter.query.limit.unwrap_or(limits::LIST_MAX)
    }

    pub(super) fn take(&mut self) -> Page<Value> {
        self.bytes = 0;
        std::mem::take(&mut self.page)
    }

    /// Returns whether its type and key are wanted.
    pub(super) fn look_at(&mut self, source: Source<'_>, id: ActorId, name: Name) -> io::Result<bool> {
        if !self.filter.has_type(&name) {
            return Ok(false);
        }
        self.page.searched += 1;
        let key = name.key.escaped();
        if !key.starts_with(&self.filter.query.key_prefix) {
            return Ok(false);
        }
        let mut found = Found {
            actor_id: id,
            namespace: name.namespace,
            name: hosted::shown_name(&name.actor_type).to_owned(),
            key,
            fields: BTreeMap::new(),
            too_large: Vec::new(),
            columns: Vec::new(),
            rows: Vec::new(),
            workflows: Vec::new(),
            error: None,
        };
        let list = match self.fill(source, &mut found, &name.actor_type) {
            Ok(0) | Err(Unread::Gone) => return Ok(true),
            Ok(matches) => {
                self.page.count += matches as u64;
                if self.filter.query.count {
                    return Ok(true);
                }
                &mut self.page.actors
            }
            Err(Unread::Store(error)) => return Err(error),
            Err(Unread::Actor(reason)) => {
                found.error = Some(reason);
                &mut self.page.unreadable
            }
        };
        self.bytes += crate::stored::to_cbor(&found).len();
        list.push(found);
        Ok(true)
    }

    /// Adds what the query asks for. Returns the number of matches.
    fn fill(&mut self, source: Source<'_>, found: &mut Found<Value>, name: &str) -> Result<usize, Unread> {
        self.version = None;
        let contents = Reader { search: self, name }.read(source, found.actor_id)?;
        self.version = contents.version;
        let state = Item::of_state(&contents.state, contents.has_markers)?;
        self.filter.note_fits(state, &mut self.page.fits)?;
        if !self.filter.matches(state)? {
            return Ok(0);
        }
        if let Some((columns, rows)) = contents.selected {
            if rows.is_empty() {
                return Ok(0);
            }
            found.rows = rows.into_iter().map(|row| shown_row(&columns, row)).collect();
            found.columns = columns;
        }
        self.filter.show(state, found)?;
        found.workflows = contents.runs;
        let wanted_runs = self.filter.query.workflows.as_ref();
        Ok(wanted_runs.map_or(1, |_| found.workflows.len()))
    }
}
