//! Planted bugs: bugs that are added to the product on purpose, to measure how many of them the tests detect.
//!
//! Each is a `planted!("name")` in the code of the product. It exists only with the feature `planted` and debug
//! assertions.

use super::Fault;

/// Not a bug of the product, but disks that ignore syncs.
pub(super) const LYING_DISK: &str = "lying-disk";

/// One bug.
#[derive(Debug, Clone, Copy)]
pub struct Bug {
    /// Its name in the code.
    pub name: &'static str,
    /// A description of the bug.
    pub what: &'static str,
    /// Faults that are needed to detect it. If empty, the seeds choose the faults.
    pub faults: &'static [Fault],
    /// The only place in the code where the fault `place` cuts the power. If `None`, the seeds choose it.
    pub place: Option<&'static str>,
}

const fn bug(name: &'static str, what: &'static str) -> Bug {
    Bug {
        name,
        what,
        faults: &[],
        place: None,
    }
}

/// All planted bugs.
pub const BUGS: [Bug; 100] = [
    bug(
        "stale-read",
        "reads are answered without a lease or a round of the quorum",
    ),
    bug(
        "lease-too-long",
        "the lease is trusted, and an owner without a majority goes on, for five times as long",
    ),
    bug(
        "lease-through-transfer",
        "an owner answers reads under its lease while the leadership is being transferred",
    ),
    Bug {
        faults: &Fault::OF_IDLE_OWNERS,
        ..bug(
            "no-fence",
            "an owner goes on with its state after it lost and won the shard again; proposals carry no term",
        )
    },
    bug(
        "no-recovery-wait",
        "a new leader serves before it has applied what its predecessors committed",
    ),
    bug(
        "early-reply",
        "answers leave when their batch is proposed, not when it is committed",
    ),
    bug(
        "read-at-once",
        "reads do not wait for the batch that what they saw travels in",
    ),
    bug(
        "refused-batch",
        "a refused batch is forgotten, and those built on it go on",
    ),
    bug("answer-lost", "the answer of one read in sixteen is dropped"),
    bug("no-dedup", "requests are not looked up before they are executed"),
    bug(
        "dedup-not-durable",
        "a new owner does not load the records of answers",
    ),
    bug("no-floor", "a late copy of a settled request is executed again"),
    bug(
        "snapshot-without-dedup",
        "snapshots leave the records of answers out",
    ),
    bug(
        "retry-under-new-id",
        "the client sends each attempt under a new request id",
    ),
    bug(
        "key-ignored",
        "a call under a user's own key is sent under a new request id each time it is made",
    ),
    bug(
        "keyed-answer-not-stored",
        "the answer for an idempotency key is not written with its turn",
    ),
    bug(
        "unsure-is-no",
        "the client takes a silent node for one that did nothing",
    ),
    bug("no-rollback", "a turn that fails leaves its changes of the state"),
    bug("kv-left-out", "the KV writes of one batch in eight are lost"),
    bug("schedule-fires-twice", "a schedule that fired is not deleted"),
    bug("schedule-early", "schedules fire 700 ms before they are due"),
    bug(
        "tick-again",
        "one tick in four of a repeated schedule fires twice",
    ),
    bug(
        "failed-turn-sends",
        "what a failed turn sent or pushed into its queue is kept",
    ),
    bug(
        "settled-stays",
        "one settled queue message in four stays in its queue",
    ),
    bug(
        "push-again",
        "the answer to a push into a queue is not remembered",
    ),
    bug("send-new-id", "each try of a one-way send has a new request id"),
    bug(
        "batch-skips-error",
        "a batch of sends counts one that has failed or must wait as arrived",
    ),
    bug("sends-forgotten", "a new owner does not load the outbox"),
    bug(
        "early-events",
        "events leave when their batch is proposed, not when it is committed",
    ),
    bug(
        "told-early",
        "events of a turn leave for connections when its batch is proposed, not when it is committed",
    ),
    bug(
        "told-again",
        "a new owner sends connections events again that they have, and their gateway passes them on",
    ),
    bug(
        "told-forgotten",
        "a new owner does not load the events that connections have not received yet",
    ),
    bug(
        "told-once",
        "an owner deletes an event for a connection before its gateway has acknowledged it",
    ),
    bug(
        "resume-skips",
        "a program's connection takes what its next owner has for it for what it has heard already",
    ),
    bug(
        "leaves-again",
        "the record of a connection that has ended is kept, and a new owner ends it once more",
    ),
    bug("undead", "a destroyed actor keeps its record and its key"),
    bug(
        "clock-stopped",
        "the election timer of a replica is off, so it stands for election only when a node is silent",
    ),
    Bug {
        faults: &[Fault::Join, Fault::Place],
        place: Some("snapshot.chunk_received"),
        ..bug(
            "snapshot-awaited",
            "a snapshot that was lost with the node it was sent to is waited for, instead of being sent again",
        )
    },
    Bug {
        faults: &[Fault::IsolateAll, Fault::SlowSync],
        ..bug(
            "snapshot-unready",
            "a snapshot asked of a replica that is just installing one is an error, which ends the replica until the next start",
        )
    },
    bug(
        "snapshot-by-packet",
        "the receiver of a snapshot takes each piece of the stream for a chunk",
    ),
    bug(
        "ready-wants-all",
        "a node is ready only when it knows owners of shards it has no replica of",
    ),
    Bug {
        faults: &[Fault::ClockSkew, Fault::HandOver, Fault::Duplicate],
        ..bug(
            "dedup-by-wall-clock",
            "records of answers age by the difference of two nodes' wall clocks",
        )
    },
    bug(
        "listeners-kept",
        "listeners stay on a node that owns the shard no more, and miss events without a word",
    ),
    bug(
        "settled-twice",
        "a turn may settle a queue message that another turn has taken before it",
    ),
    Bug {
        faults: &[Fault::Split, Fault::HandOver],
        ..bug(
            "split-serves-on",
            "after a split, the old shard goes on serving the slots that have left",
        )
    },
    Bug {
        faults: &[Fault::Split],
        ..bug(
            "split-misses-writes",
            "what changes while a shard is copied to the new one is not copied again",
        )
    },
    Bug {
        faults: &[Fault::Split, Fault::ClientCut, Fault::Loss],
        ..bug(
            "split-no-dedup",
            "the records of answers do not go to the new shard of a split",
        )
    },
    Bug {
        faults: &[Fault::SmallLimits],
        ..bug(
            "gap-without-walk",
            "a feed goes on at the end of a log that lacks its position",
        )
    },
    Bug {
        faults: &[Fault::Split],
        ..bug(
            "split-drops-ids",
            "a feed skips what the old shard of a split has logged for the slots that leave",
        )
    },
    Bug {
        faults: &[Fault::Split],
        ..bug(
            "split-deletes-clear",
            "a feed takes the deletions after a split for destructions",
        )
    },
    Bug {
        faults: &[Fault::RegionCut],
        ..bug(
            "old-region-stays",
            "a feed does not clear the places of a region that its namespace has left",
        )
    },
    Bug {
        faults: &[Fault::SmallLimits],
        ..bug("walk-without-clear", "the walk of a feed only adds actors")
    },
    Bug {
        faults: &[Fault::SmallLimits],
        ..bug(
            "reader-pins-log",
            "the log is kept for a reader without end, also when it is full",
        )
    },
    bug(
        "seen-is-after",
        "a cursor remembers only the entries that were delivered, not those that a read has shown",
    ),
    bug(
        "joins-running-round",
        "a query of a view takes a round that had begun before it arrived",
    ),
    bug(
        "follow-unconfirmed",
        "an owner serves a feed without a lease or a round of the quorum",
    ),
    Bug {
        faults: &[Fault::Join, Fault::Remove],
        ..bug(
            "early-delete",
            "a node deletes its replica when another one is planned, not when its group has recorded the change",
        )
    },
    Bug {
        faults: &[Fault::Join, Fault::Isolate],
        ..bug(
            "founded-twice",
            "new replicas found their group again, with the members that are planned now",
        )
    },
    Bug {
        faults: &[Fault::Join, Fault::Place],
        place: Some("machine.voters_change"),
        ..bug(
            "joint-left",
            "a change of voters whose leader has failed is never finished",
        )
    },
    Bug {
        faults: &[Fault::RegionSlow],
        ..bug(
            "create-without-grant",
            "a region creates a key that it has never heard of",
        )
    },
    Bug {
        faults: &[Fault::RegionSlow],
        ..bug(
            "grant-forgotten",
            "the first region does not record which region has a key, and gives the key away again",
        )
    },
    Bug {
        faults: &[Fault::RegionOneWay, Fault::RegionCut],
        ..bug(
            "both-regions-serve",
            "the new region serves an actor that moves before the old one has committed that",
        )
    },
    Bug {
        faults: &[Fault::RegionSlow],
        ..bug(
            "copy-with-a-gap",
            "a copy in another region leaves out some of the writes of its source",
        )
    },
    Bug {
        faults: &[Fault::Split],
        ..bug(
            "split-fires-twice",
            "after a split, the old shard keeps the actors that have left, and runs their schedules and queues",
        )
    },
    Bug {
        faults: &[Fault::HandOver, Fault::Delay, Fault::OneWay],
        ..bug(
            "served-on",
            "an owner goes on serving after it has asked for the transfer of the leadership",
        )
    },
    Bug {
        faults: &[Fault::RegionSlow, Fault::Duplicate],
        ..bug(
            "answers-left-behind",
            "the records of answers do not move with their actor to another region",
        )
    },
    Bug {
        faults: &[Fault::RegionSlow, Fault::Duplicate],
        ..bug(
            "floors-left-behind",
            "the floors of sessions do not move with an actor to another region",
        )
    },
    Bug {
        faults: &[Fault::RegionSlow, Fault::Split],
        ..bug(
            "split-deletes-copied-keys",
            "a copy in another region deletes the keys that its source deletes after a split",
        )
    },
    Bug {
        faults: &[Fault::Split, Fault::Death],
        place: Some("group.first_append"),
        ..bug(
            "founder-awaited",
            "replicas that have voted for the founder of a group wait for ever for its first entry",
        )
    },
    bug(
        "base-keeps-patches",
        "the patches of a large state stay when it gets a new base",
    ),
    Bug {
        faults: &[Fault::RegionSlow],
        ..bug(
            "move-without-patches",
            "an actor moves to another region with the base of its state, but without the patches",
        )
    },
    bug(
        "sleep-counts-as-timeout",
        "a workflow whose actor wakes takes its wait for a message as timed out",
    ),
    bug(
        "round-keeps-records",
        "the commit that ends a round of a workflow's loop leaves the records of the round",
    ),
    bug(
        "resume-starts-anew",
        "the command that continues a failed workflow starts a new run",
    ),
    bug(
        "purge-too-slow",
        "a shard deletes the records of one destroyed actor with each tick",
    ),
    Bug {
        faults: &[Fault::RegionCut],
        ..bug(
            "promote-answering",
            "a copy takes over from a region that answers",
        )
    },
    Bug {
        faults: &[Fault::RegionCut],
        ..bug(
            "promote-swapped",
            "a copy takes over in a region that does not answer, from one that does",
        )
    },
    Bug {
        faults: &[Fault::RegionCut],
        ..bug(
            "promote-half-copy",
            "a copy takes over although it is not complete",
        )
    },
    Bug {
        faults: &[Fault::RegionCut],
        ..bug(
            "switch-serves-on",
            "the old home takes writes until the copy has taken over in a switch",
        )
    },
    Bug {
        faults: &[Fault::RegionCut],
        ..bug(
            "write-keeps-copy",
            "a write leaves its record in the promoted copy, which is then shown and moved over it",
        )
    },
    Bug {
        faults: &[Fault::RegionCut],
        ..bug(
            "unpin-without-grants",
            "a namespace is unpinned before the other regions know its keys",
        )
    },
    Bug {
        faults: &[Fault::Backup, Fault::Loss, Fault::Reorder],
        ..bug(
            "cut-without-pause",
            "owners name their last entries for a cut, and go on committing",
        )
    },
    Bug {
        faults: &[Fault::Backup],
        ..bug(
            "cut-over-owner-change",
            "a cut takes the word of an owner that no majority has confirmed",
        )
    },
    Bug {
        faults: &[Fault::Backup, Fault::Split],
        ..bug(
            "cut-between-slots",
            "a cut counts although slots have left a shard, and the cluster state still has them there",
        )
    },
    Bug {
        faults: &[Fault::Backup, Fault::RegionSlow],
        ..bug(
            "restore-old-grants",
            "the grants of a backup do not count in the restored cluster",
        )
    },
    Bug {
        faults: &[Fault::Backup, Fault::RegionSlow],
        ..bug(
            "restore-copy-marks",
            "a backup has the positions of copies, without their records",
        )
    },
    Bug {
        faults: &[Fault::Backup],
        ..bug(
            "restore-old-sends",
            "a restored send is dropped 23 hours after its turn",
        )
    },
    Bug {
        faults: &[Fault::Backup],
        ..bug(
            "quiet-fires",
            "schedules fire in a restored cluster before it is resumed",
        )
    },
    Bug {
        faults: &[Fault::Restore],
        ..bug(
            "export-misses-writes",
            "the export of an actor lacks what it writes meanwhile",
        )
    },
    Bug {
        faults: &[Fault::Restore],
        ..bug(
            "import-state-visible",
            "a stale read sees an actor whose records are being exchanged",
        )
    },
    Bug {
        faults: &[Fault::Restore],
        ..bug(
            "import-version-back",
            "a restored actor has the version of its image, and so numbers its sends as before",
        )
    },
    Bug {
        faults: &[Fault::Restore],
        ..bug(
            "undo-before-stop",
            "the undo image of a restore is exported before the actor has stopped",
        )
    },
    Bug {
        faults: &[Fault::Backup, Fault::SlowSync],
        ..bug(
            "export-repeats-sends",
            "the image of a namespace has sends that had arrived at its cut",
        )
    },
    Bug {
        faults: &[Fault::NamespaceRestore],
        ..bug("keys-without-causes", "keys for side effects are random")
    },
    Bug {
        faults: &[Fault::NamespaceRestore],
        ..bug(
            "payment-named-by-row",
            "the shop names a payment by the row id of its sale",
        )
    },
    Bug {
        faults: &[Fault::NamespaceRestore],
        ..bug(
            "second-restore-keeps-sends",
            "a restore that follows an interrupted one keeps the sends of destroyed actors",
        )
    },
    bug("calls-without-names", "a rerun makes the calls of its turn again"),
    bug(
        "calls-acknowledged-early",
        "a turn acknowledges its calls before its own answer is committed",
    ),
    Bug {
        faults: &[Fault::Kill, Fault::HandOver],
        ..bug(
            "fields-dropped",
            "a write keeps only the fields that its build knows",
        )
    },
    Bug {
        faults: &[Fault::LyingSync, Fault::PowerLossAll, Fault::PowerLossSeveral],
        ..bug(
            LYING_DISK,
            "no bug: disks that answer syncs and do nothing, which must be noticed",
        )
    },
];
