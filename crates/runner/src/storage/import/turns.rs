//! The turns of a storage actor for an import, and the part of its record that they keep. That part is on disk.

use bincode::{Decode, Encode};
use clinch_actor::{Ctx, Error};
use serde::{Deserialize, Serialize};

use super::{Finish, Reservation};
use crate::storage::keys::{RUNNER_END, UPGRADED};
use crate::storage::{Fence, Record, SocketId, answer};

/// A storage actor that is created for this pool is reserved from its first turn on. No real pool can have the name.
pub(in crate::storage) const NO_POOL: &str = "@import";

/// The failure of an actor until its import has finished. It is stored, and callers compare it.
pub(crate) const UNFINISHED: &str =
    "its import has not finished: wait for `clinch import`, or run that again";

/// Where an actor has come from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::storage) struct Import {
    origin: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    writer: Option<SocketId>,
    /// `None` until all data have arrived.
    checksum: Option<u64>,
}

/// See [`Step`](super::Step). Add cases only at the end.
#[derive(Encode, Decode)]
pub(in crate::storage) enum Turn {
    Reserve { origin: String, pool: String },
    Begin(SocketId, Option<u64>),
    Finish(SocketId, Finish),
}

/// No runner has the generation 0.
pub(super) fn fence(writer: SocketId) -> Fence {
    Fence {
        socket: writer,
        generation: 0,
    }
}

impl Import {
    pub(in crate::storage) fn is_unfinished(&self) -> bool {
        self.checksum.is_none()
    }

    pub(in crate::storage) fn admits(&self, shown: Fence) -> bool {
        self.writer.map(fence) == Some(shown)
    }
}

/// The record of an actor without data, which cannot start.
pub(in crate::storage) fn reserved(import: Import) -> Record {
    Record {
        import: Some(Box::new(import)),
        failures: Some((1, UNFINISHED.to_owned())),
        ..Record::default()
    }
}

pub(in crate::storage) fn run(record: &mut Record, c: &Ctx<Record>, turn: Turn) -> Result<Vec<u8>, Error> {
    match turn {
        Turn::Reserve { origin, pool } => answer(&match &mut record.import {
            Some(import) if import.origin.is_empty() || import.origin == origin => {
                (import.origin, record.pool) = (origin, pool);
                Reservation::Ours {
                    id: c.id(),
                    checksum: import.checksum,
                }
            }
            _ => Reservation::Taken(c.id()),
        }),
        Turn::Begin(writer, replaces) => answer(&begin(record, writer, replaces)),
        Turn::Finish(writer, known) => {
            record.check(fence(writer))?;
            let has_entries = !c.kv().list_range([0_u8; 0], [RUNNER_END], 1, false)?.is_empty();
            if has_entries && record.database.head() > 0 {
                // If these are entries of RivetKit up to 2.2.1, the other engine has converted them.
                c.kv().put_bytes(UPGRADED, vec![1])?;
            }
            finish(record, &known, has_entries);
            record.settle(c).and_then(|()| answer(&()))
        }
    }
}

fn begin(record: &mut Record, writer: SocketId, replaces: Option<u64>) -> bool {
    let has_started = record.changes > 0;
    let Some(old) = record
        .import
        .take_if(|old| !has_started && (old.is_unfinished() || old.checksum == replaces))
    else {
        return false;
    };
    *record = Record {
        pool: std::mem::take(&mut record.pool),
        schedule: record.schedule,
        ..reserved(Import {
            origin: old.origin,
            writer: Some(writer),
            checksum: None,
        })
    };
    true
}

fn finish(record: &mut Record, known: &Finish, has_entries: bool) {
    let import = record.import.get_or_insert_default();
    (import.writer, import.checksum) = (None, Some(known.checksum));
    (record.input_bytes, record.alarm) = (known.input_bytes, known.alarm);
    // The first generation is that of an actor without data.
    record.generation = u32::from(has_entries || record.database.head() > 0);
    // Only its code knows whether it has work without a caller.
    (record.restart, record.failures) = (true, None);
}

#[cfg(test)]
mod tests {
    use clinch_types::{NodeId, WallMs};

    use super::*;
    use crate::storage::import::Piece;
    use crate::storage::{Outcome, Place};

    fn starts(record: &mut Record) -> bool {
        let place = Place {
            node: NodeId(1),
            socket: SocketId(9),
            runner: None,
            is_durable: true,
        };
        record.claim(record.generation, place, WallMs(0))
    }

    fn imported() -> Record {
        let mut record = reserved(Import::default());
        assert!(!starts(&mut record) && begin(&mut record, SocketId(1), None));
        finish(
            &mut record,
            &Finish {
                checksum: 7,
                ..Finish::default()
            },
            true,
        );
        record
    }

    #[test]
    fn import_admits_only_its_last_writer_and_no_runner() {
        let mut record = imported();
        assert!(record.check(fence(SocketId(1))).is_err());
        assert!(
            !begin(&mut record, SocketId(2), None),
            "a late request of an earlier attempt"
        );
        assert!(begin(&mut record, SocketId(2), Some(7)) && begin(&mut record, SocketId(3), None));
        assert_eq!(
            [2, 3].map(|writer| record.check(fence(SocketId(writer))).is_ok()),
            [false, true]
        );
        assert!(!starts(&mut record) && record.start_after(WallMs(0)).is_none());
    }

    #[test]
    fn import_leaves_an_actor_that_has_started_or_was_created_here() {
        let mut record = imported();
        assert!(starts(&mut record) && !begin(&mut record, SocketId(2), Some(7)));
        record.end(Outcome::Slept(Vec::new()), WallMs(0));
        assert!(!begin(&mut record, SocketId(2), Some(7)));
        assert!(!begin(&mut Record::default(), SocketId(2), None));
    }

    #[test]
    fn import_keeps_its_stored_form() {
        let stored = b"\xa1\x66import\xa3\x66origin\x61a\x66writer\x05\x68checksum\x07";
        let record: Record = ciborium::from_reader(&stored[..]).unwrap();
        let import = Import {
            origin: "a".into(),
            writer: Some(SocketId(5)),
            checksum: Some(7),
        };
        assert_eq!(record.import, Some(Box::new(import)));
        let pieces = [
            Piece::Input(0, vec![2]),
            Piece::Entries(vec![(vec![1], vec![2])]),
            Piece::Pages(vec![(1, vec![2])]),
        ];
        assert_eq!(
            pieces.map(|piece| piece.checksum()),
            [0x094b8c0fba2b9900, 0xac1ced3fe5713cae, 0xcf62145be73147e0]
        );
    }
}
