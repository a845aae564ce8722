//! The requests to a storage actor, and their answers. Nodes of different releases exchange them: add cases only at the end.

use bincode::{Decode, Encode};
use clinch_types::{NodeId, RegionId, WallMs};

use super::record::{Fence, Hibernating, Outcome, Place};
use crate::protocol::{KvPair, Page};

/// A request that changes nothing.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Query {
    /// → [`Found`].
    Locate,
    /// The KV entry with the token of RivetKit's inspector. → `Option<Vec<u8>>`.
    InspectorToken,
    Fenced(Fence, FencedQuery),
}

#[derive(Debug, Encode, Decode)]
pub(crate) enum FencedQuery {
    /// → the number of commits.
    Confirm,
    /// → [`Pages`].
    Pages { head: Option<u64>, numbers: Vec<u32> },
    /// → [`Entries`], for the first keys.
    KvGet(Vec<Vec<u8>>),
    /// → [`Entries`].
    KvList {
        start: Vec<u8>,
        end: Vec<u8>,
        limit: u32,
        is_reversed: bool,
    },
    /// One piece of the input. → `Vec<u8>`.
    Input(u32),
}

/// A request that is committed before its answer.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Change {
    /// Begins the generation after `last`. → `Option<Claimed>`.
    Claim {
        namespace: String,
        last: u32,
        place: Place,
    },
    /// A runner speaks for a generation that was not started on its socket. → [`Adopted`].
    Adopt {
        namespace: String,
        pool: String,
        generation: Option<u32>,
        place: Place,
    },
    /// Destroys the actor if it has no place. → whether it did.
    DestroyAsleep,
    Fenced(Fence, FencedChange),
    /// Also puts the token of RivetKit's inspector.
    FencedWithToken(Fence, FencedChange, Vec<u8>),
    /// Changes the pool of an actor that has never started. → whether it did.
    TakePool {
        from: String,
        to: String,
    },
}

#[derive(Debug, Encode, Decode)]
pub(crate) enum FencedChange {
    /// → [`Committed`].
    Commit {
        head: Option<u64>,
        pages: Vec<Page>,
        size: u32,
    },
    Stage {
        head: Option<u64>,
        pages: Vec<Page>,
    },
    /// → [`Committed`].
    Finish {
        head: Option<u64>,
        size: u32,
    },
    /// → whether more is to do.
    Tidy,
    KvPut(Vec<KvPair>),
    KvDelete(Vec<Vec<u8>>),
    /// Deletes the first entries of a range. → whether more may be left.
    KvDeleteRange(Vec<u8>, Vec<u8>),
    SetAlarm(Option<WallMs>),
    End(Outcome),
}

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Found {
    pub(crate) pool: String,
    pub(crate) generation: u32,
    pub(crate) place: Option<Place>,
    /// Why the last generation has failed.
    pub(crate) failure: Option<String>,
    /// The node and the region of the storage actor.
    pub(crate) owner: NodeId,
    pub(crate) region: RegionId,
}

/// What the node of a runner needs for a generation.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Claimed {
    pub(crate) generation: u32,
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) created: WallMs,
    pub(crate) input_bytes: Option<u32>,
    pub(crate) alarm: Option<WallMs>,
    pub(crate) hibernating: Vec<Hibernating>,
    pub(crate) is_untidy: bool,
}

#[derive(Debug, Encode, Decode)]
pub(crate) enum Adopted {
    /// The generation has ended, or is another runner's.
    No,
    /// A serverless runner was asked to start it.
    Starting(Claimed),
    /// It ran on an earlier socket of this runner.
    Leftover(Claimed),
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct Pages {
    /// In their stored form.
    pub(crate) pages: Vec<Page>,
    pub(crate) head: u64,
    pub(crate) size: u32,
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct Committed {
    pub(crate) head: u64,
    pub(crate) is_untidy: bool,
}

/// As many entries as an answer holds.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct Entries {
    pub(crate) pairs: Vec<KvPair>,
    /// Whether the request may have more after the last one.
    pub(crate) is_cut: bool,
}
