//! The files of a backup.
//!
//! | name | content |
//! |---|---|
//! | `cuts/N.json` | the manifest of cut N, written after all files that it needs |
//! | `shards/SHARD/RUN-N.bin` | file N of a run: the next writes of the shard |
//!
//! Invariant: each file has its own checksum and its own name in it. So it can be checked alone, and a manifest needs only the number of
//! files in each run.

pub(crate) mod archive;
pub(crate) mod data;
pub(crate) mod manifest;
pub(crate) mod verify;

/// The format of the files that this release writes.
const FORMAT: u8 = 1;

/// The problem of a file that has a valid checksum and another format.
fn unknown_format(format: u64) -> String {
    format!(
        "has format {format}, and this release reads format {FORMAT}: use the release that has written it, or a later one"
    )
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    hash
}
