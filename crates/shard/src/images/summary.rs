//! What an image has of one actor: for the question before a restore, and to refuse an image before anything is sent.

use std::collections::BTreeMap;

use clinch_types::{Version, codec, hash_128};

use super::work::{ListedSend, work_in};
use super::{Identity, hosted, rows};
use crate::durable::pages;
use crate::store::kinds::RecordKind;

const SCHEDULES: &str = "schedules";
const MESSAGES: &str = "queue messages";

/// The checked rows of one actor.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The actor.
    pub identity: Identity,
    /// The code version of its state. `None` until that is added.
    pub code: Option<u32>,
    /// The number of its rows.
    pub rows: u64,
    /// The bytes of its rows.
    pub bytes: u64,
    /// The bytes of the keys and values in its KV store.
    pub kv_bytes: u64,
    /// Its sends that had not arrived. Only the import of a namespace keeps them.
    pub sends: u64,
    /// These, and its failed sends.
    pub listed_sends: Vec<ListedSend>,
    /// Its schedules, queue messages and unfinished runs. Those of a TypeScript actor are in its database, which is not read here.
    pub work: Vec<String>,
    /// The version of its state.
    pub version: Version,
    /// The hash of the migrations that its database has run. `None` without one.
    pub schema: Option<u64>,
    /// The number of rows of each part, and a hash of them.
    parts: BTreeMap<&'static str, (u64, u128)>,
    is_awake: bool,
    has_alarm: bool,
    last: Vec<u8>,
}

impl Summary {
    /// An actor without rows.
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            code: None,
            rows: 0,
            bytes: 0,
            kv_bytes: 0,
            sends: 0,
            listed_sends: Vec::new(),
            work: Vec::new(),
            version: Version(0),
            schema: None,
            parts: BTreeMap::new(),
            is_awake: false,
            has_alarm: false,
            last: Vec::new(),
        }
    }

    /// Adds the next row.
    ///
    /// # Errors
    /// Why an import would refuse it.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let kind = rows::check(&self.identity.name, &self.last, key, value)?;
        key.clone_into(&mut self.last);
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
        if kind == RecordKind::Kv {
            self.kv_bytes += (key.len() - 1 + value.len()) as u64;
        }
        self.listed_sends.extend(ListedSend::read(key, value));
        if !self.identity.name.is_hosted() {
            self.work.extend(work_in(key, value));
        }
        match (kind, self.identity.name.is_hosted()) {
            (RecordKind::State, _) => self.add_state(value),
            (RecordKind::Kv, true) => self.count("pages and entries", key, value),
            (RecordKind::Kv, false) => self.count("KV entries", key, value),
            (RecordKind::Page | RecordKind::StagedPage, _) => self.count("SQL pages", key, value),
            (RecordKind::Schedule, false) => self.count(SCHEDULES, key, value),
            (RecordKind::QueueMessage, _) => self.count(MESSAGES, key, value),
            (RecordKind::AwakeMark, false) => self.is_awake = true,
            (RecordKind::PageHead, _) => {
                self.schema = codec::decode::<pages::Head>(value)
                    .ok()
                    .map(|head| head.shown().schema)
            }
            (RecordKind::Send, _) => self.sends += 1,
            _ => {}
        }
        Ok(())
    }

    fn add_state(&mut self, value: &[u8]) {
        let Some((head, state)) = rows::state_in(value) else {
            return;
        };
        (self.code, self.version) = (Some(head.code), head.version);
        if !self.identity.name.is_hosted() {
            self.count("state", &[], &state);
        } else if let Some(state) = hosted::State::read(&state) {
            (self.is_awake, self.has_alarm) = (state.is_awake(), state.has_alarm());
        }
    }

    fn count(&mut self, part: &'static str, key: &[u8], value: &[u8]) {
        let (count, hash) = self.parts.entry(part).or_default();
        *count += 1;
        *hash ^= hash_128(&[key, value]);
    }

    /// What would run without a caller after an import.
    pub fn pending_work(&self) -> Vec<String> {
        let counted = |part| Some(format!("{part}: {}", self.parts.get(part)?.0));
        let awake = match self.identity.name.is_hosted() {
            true => "it was awake",
            false => "it was awake for a `run` hook or a recent workflow",
        };
        let alarm = self.has_alarm.then(|| "an alarm".to_owned());
        let all = [
            counted(SCHEDULES),
            counted(MESSAGES),
            alarm,
            self.is_awake.then(|| awake.to_owned()),
        ];
        all.into_iter().flatten().collect()
    }

    /// The parts that change if this actor replaces the present one.
    pub fn changes_from(&self, present: &Self) -> Vec<String> {
        let mut parts = self.parts.clone();
        parts.extend(&present.parts);
        let change = |part: &'static str| {
            let [old, new] = [present, self].map(|of| of.parts.get(part).copied().unwrap_or_default());
            match old.0 == new.0 {
                true => (old != new).then(|| part.to_owned()),
                false => Some(format!("{part} (from {} to {})", old.0, new.0)),
            }
        };
        parts.into_keys().filter_map(change).collect()
    }
}
