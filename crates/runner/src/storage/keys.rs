//! The keys in the KV store of a storage actor. They are on disk: never change them.
//!
//! | key | value |
//! |---|---|
//! | below `FF` | the runner's own KV entries, as they are |
//! | `FF` `p`, number | a page of SQLite (`page_entries`) |
//! | `FF` `c`, number | the changes of that page, as a patch |
//! | `FF` `s`, number | a page of a large commit |
//! | `FF` `d` | the head of the dictionary (`patches`) |
//! | `FF` `d`, number | a page of the dictionary |
//! | `FF` `f` | mark of a fork that has not started yet; its shard writes it |
//! | `FF` `i`, number | a piece of the input |
//! | `FF` `o` | the actor that last started on these data, and its original (`fork`) |
//! | `FF` `r`, request id | mark: a call from Rust may have reached the runner |
//! | `FF` `u` | mark: the pages, if there are any, continue the entries of RivetKit up to 2.2.1 |

use clinch_types::RequestId;

/// The end of the runner's keys. Those of RivetKit begin with a small number.
pub(crate) const RUNNER_END: u8 = 0xff;

pub(super) const DICTIONARY_HEAD: [u8; 2] = [RUNNER_END, Numbered::Dictionary as u8];
pub(super) const FORKED: [u8; 2] = [RUNNER_END, b'f'];
pub(super) const LINEAGE: [u8; 2] = [RUNNER_END, b'o'];
pub(super) const UPGRADED: [u8; 2] = [RUNNER_END, b'u'];

/// A kind of numbered entries.
#[derive(Debug, Clone, Copy)]
pub(super) enum Numbered {
    Page = b'p' as isize,
    Patch = b'c' as isize,
    Staged = b's' as isize,
    Input = b'i' as isize,
    Dictionary = b'd' as isize,
}

impl Numbered {
    pub(super) fn key(self, number: u32) -> [u8; 6] {
        let [a, b, c, d] = number.to_be_bytes();
        [RUNNER_END, self as u8, a, b, c, d]
    }

    pub(super) fn has(self, key: &[u8]) -> bool {
        key == self.key(number_of(key))
    }

    /// The first key after those of this kind.
    pub(super) fn end(self) -> [u8; 2] {
        [RUNNER_END, self as u8 + 1]
    }
}

pub(super) fn number_of(key: &[u8]) -> u32 {
    key.last_chunk().copied().map_or(0, u32::from_be_bytes)
}

pub(super) fn call_mark(request: RequestId) -> Vec<u8> {
    [
        &[RUNNER_END, b'r'][..],
        &request.session.0.to_be_bytes(),
        &request.seq.to_be_bytes(),
    ]
    .concat()
}
