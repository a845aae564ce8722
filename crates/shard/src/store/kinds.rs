//! The kinds of records in the store of a shard, and what each operation does with each kind.
//!
//! Invariant: the first byte of a key is the letter of its kind, and no other file spells a letter. Each question is a `match` without a
//! default, so a new kind does not compile until it has all answers. Letters are stored, so they never change.
//! Not here: building and parsing keys (`keys`), the operations themselves.
//!
//! This file imports nothing: the test `record_kinds` of the engine includes it.

/// Declares the enum and the list of all kinds together, so that no kind can be missing from the list.
macro_rules! record_kinds {
    ($($(#[$doc:meta])* $kind:ident = $letter:literal,)*) => {
        /// A kind of record. Each comment names the rest of the key, and then the value.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        pub(crate) enum RecordKind {
            $($(#[$doc])* $kind = $letter,)*
        }

        impl RecordKind {
            /// All kinds, in the order of their declaration. A move sends its records in this order.
            pub(crate) fn all() -> impl DoubleEndedIterator<Item = Self> {
                [$(Self::$kind,)*].into_iter()
            }

            /// The first byte of the keys of this kind, as a prefix.
            pub(crate) const fn prefix(self) -> &'static [u8] {
                match self {
                    $(Self::$kind => &[$letter],)*
                }
            }

            const fn with_letter(letter: u8) -> Option<Self> {
                match letter {
                    $($letter => Some(Self::$kind),)*
                    _ => None,
                }
            }
        }
    };
}

record_kinds! {
    /// id: the facts about an actor that never change.
    Actor = b'A',
    /// Hash of (namespace, name, key): the id of the actor with this key.
    Directory = b'K',
    /// id: version, code version, and the state or its open patch.
    State = b'S',
    /// id, number: the base of a large state, or a sealed patch of it.
    StatePart = b's',
    /// id: the total size of the actor's KV keys and values.
    KvSize = b'B',
    /// id: a mark to keep the actor awake for its `run` hook.
    AwakeMark = b'W',
    /// id, KV key: the KV value.
    Kv = b'V',
    /// id: the number of pages of the actor's SQL database, and which stage is valid. Or id, number: the patch of a page.
    PageHead = b'd',
    /// id, number: the base of a page of that database.
    Page = b'p',
    /// id, stage, number: a page of a large turn that is not in its place yet.
    StagedPage = b'q',
    /// id, schedule id: the due time. These list the schedules of one actor.
    ScheduleIndex = b'I',
    /// Due time, id, schedule id: action and arguments. These list all schedules in order of time.
    Schedule = b'T',
    /// id, queue, number: a message of a durable queue.
    QueueMessage = b'Q',
    /// id, schedule id, number: one firing of a repeated schedule.
    ScheduleRun = b'H',
    /// id, number: a one-way send that has not arrived yet.
    Send = b'O',
    /// id, number: a send that has failed for good.
    FailedSend = b'f',
    /// id: a mark that an operator has paused the actor.
    PauseMark = b'z',
    /// id, connection: a connection.
    Connection = b'C',
    /// id, connection: a mark that the turn which ends this connection has run.
    DisconnectMark = b'L',
    /// id, version: the events and messages of a turn that a connection may still need.
    Events = b'E',
    /// id: a mark that some records of this destroyed actor are not deleted yet.
    PurgeMark = b'X',
    /// Session, number: the recorded answer to a request. Number 0 has the floor of the session, and the highest number a named call.
    Answer = b'D',
    /// Slot, hash as for [`Self::Directory`], hash of an idempotency key: how far that call is. Or slot, id: the key of a destroyed actor.
    KeyedAnswer = b'k',
    /// Session, number: the rejection of a queue message whose sender waits.
    Rejection = b'R',
    /// Hash of a turn, epoch: a note that the turn ended the process of its owner.
    Crash = b'F',
    /// Slot, hash as for [`Self::Directory`]: the home region of the key.
    Home = b'P',
    /// id: the region to which the actor has moved.
    MovedTo = b'M',
    /// id: the epoch offset, which is the actor's epoch minus the shard's.
    EpochOffset = b'U',
    /// id: a note that the actor is about to move to another region.
    MoveOut = b'J',
    /// id: the records of an actor that is about to come from another region.
    MoveIn = b'N',
    /// Slot, hash as for [`Self::Directory`]: the id of such an actor.
    MoveInByKey = b'Z',
    /// The key of a record of another region: its value.
    Copy = b'Y',
    /// Source shard: how far the copy of that shard is.
    CopyMark = b'y',
    /// id: what the copy had of the actor when it was promoted.
    Promoted = b'b',
    /// Namespace: a mark that its records are being deleted. With a suffix: the mark of a removed, imported or switched namespace.
    DiscardMark = b'x',
    /// Nothing: the slots that splits have given to other shards.
    GivenSlots = b'G',
    /// id: how far the import of an image is.
    ImportMark = b'i',
    /// id, key of a row of an image: its value, until it is in its place.
    Imported = b'j',
    /// Nothing: the highest version of an imported actor that was deleted.
    DeletedVersion = b'v',
}

/// Whose a record is, and where it says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// An actor, whose id follows the letter.
    Actor,
    /// An actor, whose id follows the letter and a time.
    ActorAfterTime,
    /// An actor, whose id is the value.
    ActorInValue,
    /// A key, with or without an actor. Its slot follows the letter.
    Key,
    /// The session of a caller.
    Caller,
    /// The owner of the record whose key follows the letter.
    Original,
    /// The shard.
    Shard,
}

/// What the destruction of an actor does with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDestroy {
    /// The actor has at most one. It is deleted before all others.
    DeleteFirst,
    /// The actor has at most one. It is deleted after all others that the destroying turn deletes.
    DeleteLast,
    /// The part of the shard that also has it in memory deletes it.
    DeleteByPart,
    /// The actor may have many. They are deleted in as many batches as it takes.
    Purge,
    /// As [`Self::Purge`], unless connections remain. Then they are deleted with the last connection.
    PurgeUnlessConnected,
    /// It outlives the actor, or is not the actor's.
    Keep,
}

/// What the move of an actor to another region does with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnMove {
    /// The actor has at most one. It is sent, and deleted here.
    SendOne,
    /// All under the id of the actor are sent, and deleted here.
    SendAll,
    /// All under the key of the actor are sent. Those of earlier actors with that key also stay here. They do not count towards the limit of records.
    SendByKey,
    /// It is sent with its [`RecordKind::ScheduleIndex`], and deleted here.
    SendWithIndex,
    /// As [`Self::SendAll`], unless the connections have to be closed. They do not count towards the limit of records.
    SendWithConnections,
    /// The new region writes its own, from what the move says.
    Rewrite,
    /// The move waits until the actor has none.
    Await,
    /// It stays in this region.
    Keep,
}

/// What the comparison of a lost region with its promoted copy takes from a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnCompare {
    /// The version in it.
    Version,
    /// Its size, as a KV entry.
    KvSize,
    /// The hash of its key and value: it can change without a new version.
    Hash,
    /// Nothing.
    Ignore,
}

/// What the discarding of a lost region's namespace does with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDiscard {
    /// All under the id of each actor are deleted.
    DeleteAll,
    /// Another record of the actor leads to it, and it is deleted with that.
    DeleteWithOther,
    /// A part of the discarding walks over this kind.
    OwnPart,
    /// It stays.
    Keep,
}

/// What the export and the import of an actor do with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnImage {
    /// The image has it, and replaces those of the present actor.
    Replace,
    /// An export may need it, but the image has no row for it. An import deletes it, or writes it anew.
    Rebuild,
    /// The image has it, for the import of a namespace. That of an actor drops it, and keeps those of the present actor.
    List,
    /// The image lacks it, and those of the present actor stay.
    Keep,
}

/// Where a record is after a split.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnSplit {
    /// In the shard that has the slot of its owner.
    FollowSlot,
    /// In the old shard. The new one gets the floors, and the answers of its own actors.
    ShareAnswers,
    /// In both shards: it is small, and either may need it.
    Share,
    /// In the old shard only.
    Keep,
}

impl RecordKind {
    /// The kind of the record with this key.
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        Self::with_letter(*key.first()?)
    }

    /// The first byte of the keys of this kind.
    pub(crate) const fn letter(self) -> u8 {
        self as u8
    }

    /// Whether the record with this key is of this kind.
    pub(crate) fn has(self, key: &[u8]) -> bool {
        key.first() == Some(&self.letter())
    }

    /// All kinds, in the order in which the store has their records.
    pub(crate) fn in_key_order() -> impl Iterator<Item = Self> {
        (0..=u8::MAX).filter_map(Self::with_letter)
    }

    /// Whose the record is.
    pub(crate) const fn owner(self) -> Owner {
        match self {
            Self::Actor
            | Self::State
            | Self::StatePart
            | Self::KvSize
            | Self::AwakeMark
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::ScheduleIndex
            | Self::QueueMessage
            | Self::ScheduleRun
            | Self::Send
            | Self::FailedSend
            | Self::PauseMark
            | Self::Connection
            | Self::DisconnectMark
            | Self::Events
            | Self::PurgeMark
            | Self::MovedTo
            | Self::EpochOffset
            | Self::MoveOut
            | Self::MoveIn
            | Self::ImportMark
            | Self::Imported
            | Self::Promoted => Owner::Actor,
            Self::Schedule => Owner::ActorAfterTime,
            Self::Directory => Owner::ActorInValue,
            Self::Home | Self::MoveInByKey | Self::KeyedAnswer => Owner::Key,
            Self::Answer | Self::Rejection => Owner::Caller,
            Self::Copy => Owner::Original,
            Self::Crash | Self::CopyMark | Self::DiscardMark | Self::DeletedVersion | Self::GivenSlots => {
                Owner::Shard
            }
        }
    }

    /// What the destruction of an actor does with the record.
    pub(crate) const fn on_destroy(self) -> OnDestroy {
        match self {
            Self::Actor | Self::Directory | Self::State | Self::KvSize => OnDestroy::DeleteFirst,
            Self::AwakeMark => OnDestroy::DeleteLast,
            Self::ScheduleIndex | Self::Schedule | Self::Connection | Self::EpochOffset => {
                OnDestroy::DeleteByPart
            }
            Self::StatePart
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::QueueMessage
            | Self::ScheduleRun => OnDestroy::Purge,
            Self::DisconnectMark | Self::Events => OnDestroy::PurgeUnlessConnected,
            // A send arrives even if its sender is gone.
            Self::Send | Self::FailedSend => OnDestroy::Keep,
            Self::PauseMark => OnDestroy::DeleteByPart,
            Self::PurgeMark
            | Self::Answer
            | Self::Rejection
            | Self::Crash
            | Self::Home
            | Self::MovedTo
            | Self::MoveOut
            | Self::MoveIn
            | Self::MoveInByKey
            | Self::Copy
            | Self::CopyMark
            | Self::Promoted
            | Self::DiscardMark
            | Self::KeyedAnswer
            | Self::ImportMark
            | Self::Imported
            | Self::DeletedVersion
            | Self::GivenSlots => OnDestroy::Keep,
        }
    }

    /// What the move of an actor to another region does with the record.
    pub(crate) const fn on_move(self) -> OnMove {
        match self {
            Self::Actor | Self::Directory | Self::State | Self::KvSize | Self::AwakeMark => OnMove::SendOne,
            Self::StatePart
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::ScheduleIndex
            | Self::QueueMessage
            | Self::ScheduleRun => OnMove::SendAll,
            Self::KeyedAnswer => OnMove::SendByKey,
            Self::Schedule => OnMove::SendWithIndex,
            Self::Connection | Self::DisconnectMark | Self::Events => OnMove::SendWithConnections,
            Self::Answer | Self::Home | Self::EpochOffset => OnMove::Rewrite,
            Self::Send => OnMove::Await,
            Self::FailedSend => OnMove::SendAll,
            Self::PauseMark => OnMove::SendOne,
            Self::PurgeMark
            | Self::Rejection
            | Self::Crash
            | Self::MovedTo
            | Self::MoveOut
            | Self::MoveIn
            | Self::MoveInByKey
            | Self::Copy
            | Self::CopyMark
            | Self::Promoted
            | Self::DiscardMark
            | Self::ImportMark
            | Self::Imported
            | Self::DeletedVersion
            | Self::GivenSlots => OnMove::Keep,
        }
    }

    /// Whether the copy of a namespace in another region has the record.
    pub(crate) const fn is_copied(self) -> bool {
        match self {
            Self::Actor
            | Self::Directory
            | Self::State
            | Self::StatePart
            | Self::KvSize
            | Self::AwakeMark
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::ScheduleIndex
            | Self::Schedule
            | Self::QueueMessage
            | Self::ScheduleRun
            | Self::Send
            | Self::FailedSend
            | Self::PauseMark
            | Self::Answer
            | Self::KeyedAnswer
            | Self::ImportMark
            | Self::Imported
            | Self::EpochOffset => true,
            // Clients connect again after a promotion.
            Self::Connection | Self::DisconnectMark | Self::Events => false,
            Self::PurgeMark
            | Self::Rejection
            | Self::Crash
            | Self::Home
            | Self::MovedTo
            | Self::MoveOut
            | Self::MoveIn
            | Self::MoveInByKey
            | Self::Copy
            | Self::CopyMark
            | Self::Promoted
            | Self::DiscardMark
            | Self::DeletedVersion
            | Self::GivenSlots => false,
        }
    }

    /// Whether a backup has the record.
    pub(crate) const fn is_backed_up(self) -> bool {
        match self {
            Self::Actor
            | Self::Directory
            | Self::State
            | Self::StatePart
            | Self::KvSize
            | Self::AwakeMark
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::ScheduleIndex
            | Self::Schedule
            | Self::QueueMessage
            | Self::ScheduleRun
            | Self::Send
            | Self::FailedSend
            | Self::PauseMark
            | Self::Connection
            | Self::DisconnectMark
            | Self::Events
            | Self::PurgeMark
            | Self::Answer
            | Self::KeyedAnswer
            | Self::Rejection
            | Self::Crash
            | Self::Home
            | Self::MovedTo
            | Self::EpochOffset
            | Self::MoveOut
            | Self::MoveIn
            | Self::MoveInByKey
            | Self::Promoted
            | Self::ImportMark
            | Self::Imported
            | Self::DeletedVersion
            | Self::DiscardMark => true,
            // Copies of other regions are made anew: their marks are positions in the old logs.
            Self::Copy | Self::CopyMark => false,
            // A restore writes it last.
            Self::GivenSlots => false,
        }
    }

    /// What the comparison of a lost region with its promoted copy takes from the record.
    pub(crate) const fn on_compare(self) -> OnCompare {
        match self {
            Self::State => OnCompare::Version,
            Self::Kv => OnCompare::KvSize,
            // They change only with the version.
            Self::PageHead | Self::Page | Self::StagedPage => OnCompare::Ignore,
            Self::ScheduleIndex | Self::Schedule | Self::QueueMessage => OnCompare::Hash,
            Self::Actor
            | Self::Directory
            | Self::StatePart
            | Self::KvSize
            | Self::AwakeMark
            | Self::ScheduleRun
            | Self::Send
            | Self::FailedSend
            | Self::PauseMark
            | Self::Connection
            | Self::DisconnectMark
            | Self::Events
            | Self::PurgeMark
            | Self::Answer
            | Self::Rejection
            | Self::Crash
            | Self::Home
            | Self::MovedTo
            | Self::EpochOffset
            | Self::MoveOut
            | Self::MoveIn
            | Self::MoveInByKey
            | Self::Copy
            | Self::CopyMark
            | Self::Promoted
            | Self::DiscardMark
            | Self::KeyedAnswer
            | Self::ImportMark
            | Self::Imported
            | Self::DeletedVersion
            | Self::GivenSlots => OnCompare::Ignore,
        }
    }

    /// What the discarding of a lost region's namespace does with the record.
    pub(crate) const fn on_discard(self) -> OnDiscard {
        match self {
            Self::State
            | Self::StatePart
            | Self::KvSize
            | Self::AwakeMark
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::ScheduleIndex
            | Self::QueueMessage
            | Self::ScheduleRun
            | Self::Send
            | Self::FailedSend
            | Self::PauseMark
            | Self::Connection
            | Self::DisconnectMark
            | Self::Events
            | Self::PurgeMark
            | Self::MovedTo
            | Self::EpochOffset
            | Self::MoveOut
            | Self::MoveIn => OnDiscard::DeleteAll,
            Self::Directory | Self::Schedule => OnDiscard::DeleteWithOther,
            Self::Actor | Self::Answer | Self::KeyedAnswer | Self::Promoted | Self::DiscardMark => {
                OnDiscard::OwnPart
            }
            Self::Rejection
            | Self::Crash
            | Self::Home
            | Self::MoveInByKey
            | Self::Copy
            | Self::CopyMark
            | Self::DeletedVersion
            | Self::GivenSlots => OnDiscard::Keep,
            // An import drops its own records.
            Self::ImportMark | Self::Imported => OnDiscard::Keep,
        }
    }

    /// What the export and the import of an actor do with the record.
    pub(crate) const fn on_image(self) -> OnImage {
        match self {
            Self::State
            | Self::AwakeMark
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::Schedule
            | Self::QueueMessage
            | Self::ScheduleRun
            | Self::KeyedAnswer => OnImage::Replace,
            Self::Actor | Self::StatePart | Self::KvSize | Self::ScheduleIndex => OnImage::Rebuild,
            Self::Send | Self::FailedSend | Self::PauseMark => OnImage::List,
            Self::Directory
            | Self::Connection
            | Self::DisconnectMark
            | Self::Events
            | Self::PurgeMark
            | Self::Answer
            | Self::Rejection
            | Self::Crash
            | Self::Home
            | Self::MovedTo
            | Self::EpochOffset
            | Self::MoveOut
            | Self::MoveIn
            | Self::MoveInByKey
            | Self::Copy
            | Self::CopyMark
            | Self::Promoted
            | Self::DiscardMark
            | Self::DeletedVersion
            | Self::GivenSlots
            | Self::ImportMark
            | Self::Imported => OnImage::Keep,
        }
    }

    /// Where the record is after a split.
    pub(crate) const fn on_split(self) -> OnSplit {
        match self {
            Self::Actor
            | Self::Directory
            | Self::State
            | Self::StatePart
            | Self::KvSize
            | Self::AwakeMark
            | Self::Kv
            | Self::PageHead
            | Self::Page
            | Self::StagedPage
            | Self::ScheduleIndex
            | Self::Schedule
            | Self::QueueMessage
            | Self::ScheduleRun
            | Self::Send
            | Self::FailedSend
            | Self::PauseMark
            | Self::Connection
            | Self::DisconnectMark
            | Self::Events
            | Self::PurgeMark
            | Self::Home
            | Self::MovedTo
            | Self::EpochOffset
            | Self::MoveOut
            | Self::MoveIn
            | Self::MoveInByKey
            | Self::Copy
            | Self::KeyedAnswer
            | Self::ImportMark
            | Self::Imported
            | Self::Promoted => OnSplit::FollowSlot,
            Self::Answer => OnSplit::ShareAnswers,
            Self::Rejection | Self::Crash | Self::CopyMark | Self::DiscardMark | Self::DeletedVersion => {
                OnSplit::Share
            }
            Self::GivenSlots => OnSplit::Keep,
        }
    }
}
