//! The steps of an export and an import, and their replies. Each goes to the owner of a key, with a random *ticket* that names the
//! export or the import.
//!
//! Invariant: every step may be repeated. Nodes of different releases exchange them: add cases only at the end.

use std::fmt;

use bincode::{Decode, Encode};
use clinch_types::{ActorId, Grant, Key, RegionId, Slot, Version, WallMs, codec, hosted, slot_of};

use crate::DiscardStep;
use crate::store::keys::{self, ActorRecord, KeyHash};

/// The key and the value of a record, without the id of its actor.
pub type Row = (Vec<u8>, Vec<u8>);

/// What callers know an actor by. Images store it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Name {
    /// The namespace.
    pub namespace: String,
    /// The stored name of the type.
    pub actor_type: String,
    /// The key.
    pub key: Key,
}

impl Name {
    /// A function that finds the name of the actor with this id in the writes of a shard.
    pub fn finder(id: ActorId) -> impl Fn(&[u8], &[u8]) -> Option<Self> {
        let wanted = keys::record(id);
        move |key, value| {
            let record: ActorRecord = codec::decode((key == wanted).then_some(value)?).ok()?;
            Some(Self {
                namespace: record.namespace,
                actor_type: record.name,
                key: record.key,
            })
        }
    }

    pub(crate) fn of(record: ActorRecord) -> Self {
        Self {
            namespace: record.namespace,
            actor_type: record.name,
            key: record.key,
        }
    }

    pub(crate) fn hash(&self) -> KeyHash {
        KeyHash::of(&self.namespace, &self.actor_type, &self.key)
    }

    /// The slot of each actor with this name.
    pub fn slot(&self) -> Slot {
        slot_of(&self.namespace, &self.actor_type, &self.key)
    }

    /// Whether it is a TypeScript actor.
    pub fn is_hosted(&self) -> bool {
        hosted::is_hosted(&self.actor_type)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{}/{}",
            self.namespace,
            hosted::shown_name(&self.actor_type),
            self.key.escaped()
        )
    }
}

/// The facts about an actor that never change. An image has them before the rows of the actor.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Identity {
    /// Its id.
    pub id: ActorId,
    /// Its name.
    pub name: Name,
    /// When it was created.
    pub created: WallMs,
}

impl Identity {
    /// Whether the image has only its sends. Its type and key are not known then.
    pub fn is_destroyed(&self) -> bool {
        self.name.actor_type.is_empty()
    }

    /// Its place in the image of a namespace. Destroyed actors come last, because nothing keeps their sends from leaving.
    pub fn place(&self) -> (bool, Slot, u128) {
        match self.is_destroyed() {
            true => (true, self.id.slot(), u128::from_be_bytes(*self.id.as_bytes())),
            false => (false, self.name.slot(), self.name.hash().0),
        }
    }
}

/// What an import is to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Plan {
    /// The id and the time of creation that the actor keeps. `None` for a fork.
    pub keeps: Option<(ActorId, WallMs)>,
    /// The code version that has written the state.
    pub code: u32,
    /// What happens if an actor has the key.
    pub present: Present,
}

/// What an import does with the actor that has its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Present {
    /// The import fails.
    Refuse,
    /// It is replaced.
    Replace,
    /// The rows are its own, as they were during a hold, with some changes. It keeps its id, and the senders that wait for its queues.
    Edit,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Step {
    /// Begins an export → [`Reply::Ready`] or [`Reply::Missing`].
    Watch,
    /// The page of an export with this number, from 0 → [`Reply::Writes`], or [`Reply::Missing`] if the export must begin again.
    Read(u64),
    /// Whether an import would be accepted → [`Reply::Ready`].
    Check(Plan),
    /// Begins an import, and ends an earlier one of the key that is not decided → [`Reply::Ready`] or [`Reply::Wait`].
    /// [`Reply::Missing`] if there is no actor to edit.
    Begin(Plan),
    /// The number of rows before, and the next ones in the order of their keys → [`Reply::Ready`] or [`Reply::Wait`].
    Stage(u64, Vec<Row>),
    /// Replaces the actor by the staged rows, which are so many → [`Reply::Done`], [`Reply::Wait`] or [`Reply::Runs`].
    Finish(u64),
    /// Ends an export, or an import that is not decided → [`Reply::Ready`].
    Cancel,
    /// Stops the present actor without replacing it yet, or renews that → [`Reply::Held`], [`Reply::Wait`] or [`Reply::Runs`].
    Hold,
    /// As [`Step::Finish`], if the hold with this number still lasts. Otherwise → [`Reply::Missing`].
    FinishHeld(u64, u128),
    /// Lets the imported actor arrive paused → [`Reply::Ready`].
    ArrivePaused,
    /// Pauses the present actor, if the hold with this number still lasts → [`Reply::Ready`] or [`Reply::Missing`].
    PauseHeld(u128),
}

/// The answer to a [`Step`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Reply {
    /// The next step may follow.
    Ready,
    /// Repeat the step.
    Wait,
    /// A runner has the present actor. Ask it to sleep, and repeat the step.
    Runs,
    /// The owner has no such actor, export or hold.
    Missing,
    /// Writes for a [`Fold`](super::Fold). One without a value is a deletion.
    Writes {
        /// In their order.
        writes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        /// Whether all writes up to these give the actor at one moment.
        is_last: bool,
    },
    /// The imported actor has this id, and takes calls.
    Done(ActorId),
    /// The actor does not change while the hold with this number lasts.
    Held(u128),
    /// The version that was asked for.
    Version(Version),
    /// What the program knows of a type.
    Code(Code),
    /// How far a deletion is.
    Cleared(DiscardStep),
    /// The region and a slot of each shard.
    Slots(Vec<(RegionId, Slot)>),
    /// An earlier import with this version has closed the namespace, and may have changed it.
    Interrupted(Version),
    /// For each key that was asked for, the newest grant that the region knows.
    Grants(Vec<Option<Grant>>),
}

/// The versions of an actor type's data.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Code {
    /// That of the state.
    pub version: u32,
    /// The hash of all SQL migrations. `None` for a type without SQL.
    pub schema: Option<u64>,
    /// The text and the hash of each.
    pub migrations: Vec<(String, i64)>,
}

/// A step of the import of a namespace, for the owner of a slot → [`Reply::Ready`] or [`Reply::Wait`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Fill {
    /// Whether the program has the type of this actor, in at least this code version.
    Check(Name, u32),
    /// Writes rows of actors in the slot, for the import with this version.
    Write(Version, Vec<Part>),
    /// The highest version of the actors that the shard has deleted → [`Reply::Version`].
    Highest,
    /// For another region than that of the namespace with this import: calls to these ids go to that region.
    Forward((String, Version), RegionId, Vec<ActorId>),
    /// → the [`Reply::Code`] of this type, or [`Reply::Missing`].
    Code(String),
    /// Whether the program can read or migrate this row of an actor's state.
    Decode(Name, Vec<u8>),
    /// Waits until nothing runs or leaves that the namespace had begun before the import with this version.
    Stop(String, Version),
    /// Deletes the next records of a namespace after that → [`Reply::Cleared`].
    Clear(DiscardStep, Version),
    /// For the import of a namespace that spans regions → the [`Reply::Grants`] of these keys.
    ReadGrants(Version, Vec<Name>),
    /// For such an import: the key and the id of each actor lead to the region of its grant.
    WriteGrants(Version, Vec<(Identity, Grant)>),
}

/// Some rows of an actor. Its state is the last row of its last part.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Part {
    /// The actor.
    pub actor: Identity,
    /// The rows.
    pub rows: Vec<Row>,
    /// In the part with the state: [`Summary::kv_bytes`](super::Summary::kv_bytes).
    pub kv_bytes: u64,
}
