//! Fuzz entry points for decoders of this crate that are not public. Only for the workspace's fuzzer; not part of the
//! public interface.

use openraft::raft;

use crate::disk::SimDisk;
use crate::machine::applied::Applied;
use crate::messages::{self, Message};
use crate::node_meta::NodeMeta;
use crate::raft::{StoredMembership, log_id};
use crate::snapshot::{read_marker, records_of, write_marker};
use crate::wire::WireError;
use crate::{TypeConfig, log};

/// Decodes a snapshot that arrives in valid chunks with arbitrary content. The records and the error must not depend on
/// where the chunks end.
pub fn snapshot(bytes: &[u8]) -> String {
    let (records, error) = records_of(bytes, bytes.len().max(1));
    for len in [1, 7] {
        let (again, refused) = records_of(bytes, len);
        assert_eq!(again, records, "in chunks of {len}");
        assert_eq!(
            refused.is_some(),
            error.is_some(),
            "in chunks of {len}: {refused:?} and {error:?}"
        );
    }
    format!("{}; {}", records.len().min(3), error.unwrap_or_default())
}

/// Recovers the files of the log; see `log::fuzzing`.
pub fn segments(bytes: &[u8]) -> String {
    log::fuzzing::segments(bytes)
}

/// Decodes the small records beside log and snapshots: a group's applied index, the marker of an install, metadata of
/// the node. A decoded value can be encoded, and decodes to the same value.
pub fn notes(bytes: &[u8]) -> String {
    let ended = |result: Result<(), WireError>| match result {
        Ok(()) => "read".to_owned(),
        Err(error) => error.to_string(),
    };
    let applied = Applied::decode_with(bytes).map(|applied| {
        let written = applied
            .0
            .encode_with(applied.1.as_ref())
            .expect("what was read can be written");
        assert_eq!(Applied::decode_with(&written).expect("and read again"), applied);
    });
    let marker = read_marker(bytes).map(|(file, meta)| {
        let written = write_marker(&file, &meta).expect("what was read can be written");
        assert_eq!(read_marker(&written).expect("and read again"), (file, meta));
    });
    format!("{}; {}; {}", ended(applied), ended(marker), node_meta(bytes))
}

/// Node metadata with a correct checksum. Otherwise a mutated input would never pass the checksum.
fn node_meta(body: &[u8]) -> String {
    let disk = SimDisk::new(0);
    let file = [&crc32c::crc32c(body).to_le_bytes()[..], body].concat();
    disk.overwrite(crate::node_meta::NAME, file);
    let disk = disk.mount();
    let mut meta = match NodeMeta::open(&*disk) {
        Ok(meta) => meta,
        Err(error) => return error.to_string(),
    };
    meta.put_all(&*disk, &[("seen", b"yes")]).expect("a sound disk");
    meta.is_from_earlier_release = false;
    let again = NodeMeta::open(&*disk).expect("what was read can be written, and read again");
    assert_eq!(format!("{again:?}"), format!("{meta:?}"));
    "read".to_owned()
}

/// Valid encodings for a target.
pub fn samples(target: &str) -> Vec<Vec<u8>> {
    match target {
        "segments" => vec![log::fuzzing::sample()],
        "notes" => {
            let applied = Applied {
                log_id: Some(log_id(2, 7)),
                membership: StoredMembership::default(),
                fuzzy_end: Some(9),
            };
            let disk = SimDisk::new(0).mount();
            let mut meta = NodeMeta::default();
            meta.put_all(&*disk, &[("incarnation", &[3])])
                .expect("a sound disk");
            let file = disk.open(crate::node_meta::NAME, false).expect("it is there");
            let facts = crate::disk::read_all(&*file).expect("a sound disk");
            vec![
                applied.encode_with(None).expect("a short record"),
                write_marker("snap/7-1", &Default::default()).expect("a short marker"),
                facts[4..].to_vec(),
            ]
        }
        _ => Vec::new(),
    }
}

/// Messages of Raft between nodes.
pub fn raft(bytes: &[u8]) -> String {
    fn read<T: Message>(bytes: &[u8]) -> String {
        match messages::decode::<T>(bytes) {
            Ok(message) => {
                let written = messages::encode(&message).expect("what was read can be written");
                messages::decode::<T>(&written).expect("and read again");
                "read".to_owned()
            }
            Err(error) => error.to_string(),
        }
    }
    [
        read::<raft::AppendEntriesRequest<TypeConfig>>(bytes),
        read::<messages::Appended>(bytes),
        read::<messages::Candidacy>(bytes),
        read::<raft::VoteResponse<TypeConfig>>(bytes),
        read::<raft::TransferLeaderRequest<TypeConfig>>(bytes),
    ]
    .join("; ")
}
