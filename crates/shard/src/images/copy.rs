//! The rows of one actor in a command, which reads or changes them before an import.
//!
//! Not here: the work in the database of a TypeScript actor (`clinch-runner`).

use std::io;

use clinch_actor::stored::discarded_run;
use clinch_storage::ScratchMap;
use clinch_types::codec;

use super::{Name, Row, hosted, rows};
use crate::store::kinds::RecordKind;
use crate::store::states::Head;

/// See the module. All methods fail if a temporary file does.
pub struct ActorCopy {
    /// The actor.
    pub name: Name,
    /// Its rows.
    pub rows: ScratchMap,
}

impl ActorCopy {
    /// Takes all rows of an actor.
    pub fn read<E: From<io::Error>>(
        name: Name,
        mut next: impl FnMut() -> Result<Option<Row>, E>,
    ) -> Result<Self, E> {
        let mut rows = ScratchMap::default();
        while let Some((key, value)) = next()? {
            rows.set(&key, Some(&value))?;
        }
        Ok(Self { name, rows })
    }

    /// The rows in their order.
    pub fn iter(&self) -> impl Iterator<Item = io::Result<Row>> {
        let mut last = Vec::new();
        let next = move || {
            Ok(self
                .rows
                .next(&[], &last)?
                .inspect(|(key, _)| last.clone_from(key)))
        };
        std::iter::repeat_with(next).map_while(Result::transpose)
    }

    /// The row of the state.
    pub fn state(&self) -> io::Result<Vec<u8>> {
        Ok(self.rows.get(RecordKind::State.prefix())?.unwrap_or_default())
    }

    /// Adds the mark of a pause. Only the import of a namespace reads it.
    pub fn pause(&mut self) -> io::Result<()> {
        self.rows
            .set(RecordKind::PauseMark.prefix(), Some(&[codec::FORMAT]))
    }

    /// Deletes schedules and queue messages, and discards unfinished runs.
    pub fn drop_work(&mut self) -> io::Result<()> {
        let mut last = Vec::new();
        while let Some((key, value)) = self.rows.next(&[], &last)? {
            match RecordKind::of(&key) {
                Some(RecordKind::Schedule | RecordKind::ScheduleRun | RecordKind::QueueMessage) => {
                    self.rows.set(&key, None)?
                }
                Some(RecordKind::Kv) if let Some(head) = discarded_run(&key[1..], &value) => {
                    self.rows.set(&key, Some(&head))?
                }
                _ => {}
            }
            last = key;
        }
        self.set_starts(false)
    }

    /// Decides whether the actor starts without a caller.
    pub fn set_starts(&mut self, starts: bool) -> io::Result<()> {
        if self.name.is_hosted()
            && let Some((head, state)) = rows::state_in(&self.state()?)
            && let Some(state) = hosted::State::read(&state)
        {
            let head = Head::whole(head.version, head.code, state.starting(starts));
            self.rows.set(RecordKind::State.prefix(), Some(&head.write()))?;
        }
        self.rows
            .set(RecordKind::AwakeMark.prefix(), starts.then_some(&[codec::FORMAT]))
    }
}
