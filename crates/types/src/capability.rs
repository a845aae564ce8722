//! What each data layout enables.
//!
//! Invariant: features ask for a capability, and only this table has its layout. The layout of a released capability never changes.
//! Not here: raising the layout of a cluster (`clinch-membership`), the mark in a data directory (`clinch-storage`).

/// Something that a node may write or send only when all nodes can read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// A large state is a base and patches.
    StatePatches,
    /// Actors have SQL databases.
    Sql,
    /// The cluster state has tokens, revoked clients and removed namespaces.
    ManagedAccess,
    /// Answers are recorded by idempotency key, and sends may have such keys.
    IdempotencyKeys,
    /// Failed sends are kept.
    FailedSends,
    /// Operators can pause an actor.
    Pauses,
    /// Operators can put a TypeScript actor to sleep.
    SleepOnRequest,
    /// Actors and namespaces can be imported.
    Imports,
    /// After a loss of turns, versions continue from the clock, because an import may be among them.
    VersionsFromClock,
    /// The cluster state has the setting for backups, and their last failure.
    AutomaticBackups,
    /// Namespaces have size limits.
    NamespaceLimits,
    /// The cluster state has the secret for scoped tokens.
    ScopedTokens,
    /// The data of TypeScript actors are written as patches.
    HostedPatches,
    /// The state store keeps a digest of each group.
    StoredDigests,
    /// A log with lost entries is repaired from other replicas.
    LogRepair,
    /// redb stores the tails of SQL pages in a table of their own.
    CompactPages,
    /// Pending work is stored with its cause, and a send by id with its namespace.
    Causes,
    /// Several sends travel as one call.
    SendBatches,
    /// A changed SQL page is written as a patch.
    PagePatches,
    /// An import may replace a namespace, also one that spans regions or has a copy.
    NamespaceRestores,
    /// The records of a moving actor note that its old region does not have it.
    MissingMoveSources,
    /// The cluster state notes the shards that splits have made.
    SplitNotes,
    /// Keys of TypeScript actors are not always read as escaped.
    LiteralKeys,
    /// Links between nodes carry the longest messages of TypeScript actors.
    LargeClientMessages,
    /// Pools of runners have settings for eviction.
    RunnerEviction,
    /// Creating a TypeScript actor assigns its runner, and stores its token with its first write.
    FastHostedCreation,
    /// The first start of a forked TypeScript actor names its original.
    HostedForks,
    /// A namespace can switch to its copy, and span regions again.
    RegionSwitches,
    /// The votes of the control group are spread over zones, even if fewer nodes vote then.
    VotesByZone,
    /// A changed page of a TypeScript actor is written as a patch.
    HostedPagePatches,
}

impl Capability {
    /// The first layout that has it.
    pub fn first_layout(self) -> u8 {
        match self {
            Self::StatePatches | Self::Sql | Self::ManagedAccess => 6,
            Self::IdempotencyKeys
            | Self::FailedSends
            | Self::Pauses
            | Self::SleepOnRequest
            | Self::Imports
            | Self::VersionsFromClock
            | Self::AutomaticBackups
            | Self::NamespaceLimits
            | Self::ScopedTokens
            | Self::HostedPatches
            | Self::StoredDigests
            | Self::LogRepair
            | Self::CompactPages => 7,
            Self::Causes
            | Self::SendBatches
            | Self::PagePatches
            | Self::NamespaceRestores
            | Self::MissingMoveSources
            | Self::SplitNotes
            | Self::LiteralKeys
            | Self::LargeClientMessages
            | Self::RunnerEviction
            | Self::FastHostedCreation
            | Self::HostedForks => 8,
            Self::RegionSwitches | Self::VotesByZone | Self::HostedPagePatches => 9,
        }
    }

    /// Whether this layout has it.
    pub fn is_in(self, layout: u8) -> bool {
        layout >= self.first_layout()
    }
}
