//! The fields of a storage actor's state that tie it to a runner. They are on disk, so their names never change.
//!
//! Invariant: no generation from before an import passes the fence of the imported actor.
//! Not here: the meaning of the fields (`storage::record` in `clinch-runner`).

use std::io;

use ciborium::Value;
use clinch_types::{ActorId, Version, codec};

use super::rows;
use crate::Provisional;
use crate::store::commit::Commit;
use crate::store::kinds::RecordKind;
use crate::store::states::{self, Head, StateError};
use crate::stored::to_cbor;

/// The fields that describe the last generations.
const OF_GENERATIONS: [&str; 8] = [
    "generation",
    "restart",
    "place",
    "claimed",
    "is_assigned",
    "hibernating",
    "failures",
    "losses",
];

/// The KV key that tells the first start of a fork to renew its inspector token.
pub(super) const FORKED: [u8; 2] = [0xff, b'f'];

/// The state of a storage actor.
pub(crate) struct State(Vec<(Value, Value)>);

impl State {
    pub(super) fn read(state: &[u8]) -> Option<Self> {
        ciborium::from_reader::<Value, _>(state)
            .ok()?
            .into_map()
            .ok()
            .map(Self)
    }

    /// `None` if there is no such actor, or its state cannot be read.
    pub(crate) fn stored(store: &Provisional, id: ActorId) -> io::Result<Option<Self>> {
        match states::read(store, id) {
            Ok(stored) => Ok(stored.and_then(|stored| Self::read(&stored.state))),
            Err(StateError::Damaged(_)) => Ok(None),
            Err(StateError::Store(error)) => Err(error),
        }
    }

    fn get(&self, field: &str) -> Option<&Value> {
        let (_, value) = self.0.iter().find(|(name, _)| name.as_text() == Some(field))?;
        (!value.is_null()).then_some(value)
    }

    pub(super) fn generation(&self) -> u32 {
        let number = self.get("generation").and_then(Value::as_integer);
        number.and_then(|number| number.try_into().ok()).unwrap_or(0)
    }

    pub(crate) fn is_on_runner(&self) -> bool {
        self.get("place").is_some()
    }

    /// Whether its last generation that has ended has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.get("failures").is_some()
    }

    /// Whether the actor starts without a caller.
    pub(super) fn is_awake(&self) -> bool {
        self.is_on_runner() || self.get("restart") == Some(&Value::Bool(true))
    }

    pub(super) fn has_alarm(&self) -> bool {
        self.get("alarm").is_some()
    }

    /// Its hibernating WebSockets, and those that it has yet to close.
    pub(super) fn sockets(&self) -> Vec<Value> {
        let lists = ["hibernating", "dropped"]
            .into_iter()
            .filter_map(|field| self.get(field)?.as_array());
        lists.flatten().cloned().collect()
    }

    fn set(&mut self, field: &str, value: Value) {
        self.0.retain(|(name, _)| name.as_text() != Some(field));
        self.0.push((field.into(), value));
    }

    /// The state of an actor that starts by itself, or of one that only a caller starts.
    pub(super) fn starting(mut self, starts: bool) -> Vec<u8> {
        self.set("restart", starts.into());
        self.0
            .retain(|(name, _)| starts || !matches!(name.as_text(), Some("place" | "alarm" | "schedule")));
        to_cbor(&Value::Map(self.0))
    }

    /// The state after the import with this version. `replaced` is the last generation under its id, if that is known.
    pub(super) fn imported(mut self, replaced: Option<u32>, version: Version) -> Vec<u8> {
        // The seconds since 2026. A runner refuses a generation that an earlier import of the same image has given it.
        let by_time = u32::try_from(version.0 / 1_000_000).unwrap_or(0);
        let generation = replaced
            .unwrap_or(by_time)
            .max(self.generation())
            .saturating_add(1);
        let restart = self.is_awake();
        self.0
            .retain(|(name, _)| name.as_text().is_none_or(|name| !OF_GENERATIONS.contains(&name)));
        self.0.push(("generation".into(), generation.into()));
        self.0.push(("restart".into(), restart.into()));
        to_cbor(&Value::Map(self.0))
    }
}

/// Makes an actor that is not in memory start without a caller, and close these WebSockets then. `key_of` gives the keys of its records,
/// or of its staged rows.
pub(crate) fn restart(
    commit: &mut Commit,
    key_of: impl Fn(RecordKind) -> Vec<u8>,
    dropped: Vec<Value>,
) -> io::Result<()> {
    if let Some((head, state)) = commit
        .get(&key_of(RecordKind::State))?
        .and_then(|row| rows::state_in(&row))
        && let Some(mut state) = State::read(&state)
    {
        state.set("restart", true.into());
        if !dropped.is_empty() {
            state.set("dropped", dropped.into());
        }
        let head = Head::whole(
            Version(head.version.0 + 1),
            head.code,
            to_cbor(&Value::Map(state.0)),
        );
        commit.put(key_of(RecordKind::State), head.write().into());
        commit.put(key_of(RecordKind::AwakeMark), vec![codec::FORMAT].into());
        commit.end(ActorId::default());
    }
    Ok(())
}
