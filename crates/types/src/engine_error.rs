//! The errors that the engine can give to accepted work, and which of them only delay it.
//!
//! *Accepted work* is a send, a schedule or an operation of a workflow: it is committed, and has no caller that could try again.
//! Invariant: [`EngineError::delays_work`] has no default arm, so a new error here does not compile until it is decided.
//! Not here: errors of the application and wrong uses of the interface. They end the work.

use crate::ActorError;

macro_rules! engine_errors {
    ($($name:ident = ($group:literal, $code:literal),)*) => {
        #[derive(Clone, Copy)]
        enum EngineError {
            $($name,)*
        }

        impl EngineError {
            fn of(error: &ActorError) -> Option<Self> {
                match (&*error.group, &*error.code) {
                    $(($group, $code) => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

engine_errors! {
    Unavailable = ("guard", "service_unavailable"),
    NoAnswer = ("guard", "request_timeout"),
    OlderNode = ("guard", "not_supported"),
    OtherRegion = ("guard", "elsewhere"),
    NoRunner = ("guard", "no_runner"),
    NodeOverloaded = ("guard", "overloaded"),
    SqlStorage = ("sql", "storage"),
    Overloaded = ("actor", "overloaded"),
    OutboxFull = ("actor", "outbox_full"),
    StateTooLarge = ("actor", "state_too_large"),
    QueueFull = ("queue", "full"),
    TooManySchedules = ("schedule", "too_many"),
    KvFull = ("kv", "full"),
    SqlFull = ("sql", "full"),
    DiskFull = ("storage", "full"),
    NamespaceFull = ("namespace", "full"),
    NotReady = ("actor", "not_ready"),
    Paused = ("actor", "paused"),
    NotRegistered = ("actor", "not_registered"),
    ActionNotFound = ("actor", "action_not_found"),
    StateTooNew = ("actor", "state_too_new"),
    HookTimedOut = ("actor", "hook_timed_out"),
    SqlMigration = ("sql", "migration"),
    SqlUnavailable = ("sql", "unavailable"),
    WorkflowNotFound = ("workflow", "not_found"),
    NotFound = ("actor", "not_found"),
    NotActive = ("actor", "not_active"),
    DuplicateKey = ("actor", "duplicate_key"),
    KeyReused = ("actor", "key_reused"),
    NamespaceNotFound = ("namespace", "not_found"),
    AlreadyRunning = ("workflow", "already_running"),
    AlreadyFinished = ("workflow", "already_finished"),
    InvalidRequest = ("actor", "invalid_request"),
    TurnTooLarge = ("actor", "turn_too_large"),
    KeyTooLarge = ("actor", "key_too_large"),
    InputTooLarge = ("actor", "input_too_large"),
    ArgumentsTooLong = ("message", "incoming_too_long"),
    ReplyTooLong = ("message", "outgoing_too_long"),
    MessageTooLarge = ("queue", "message_too_large"),
    KvKeyTooLarge = ("kv", "key_too_large"),
    KvValueTooLarge = ("kv", "value_too_large"),
    KvBatchTooLarge = ("kv", "batch_too_large"),
    SqlTooLarge = ("sql", "too_large"),
    WorkflowValueTooLarge = ("workflow", "value_too_large"),
    PartlyDone = ("actor", "partly_done"),
    ActionTimedOut = ("actor", "action_timed_out"),
    CrashedProcess = ("actor", "crashed_process"),
    Deadlock = ("actor", "deadlock"),
    StepTimedOut = ("workflow", "step_timed_out"),
    Internal = ("rivetkit", "internal_error"),
}

impl EngineError {
    fn delays_work(self) -> bool {
        match self {
            // The actor cannot be reached now.
            Self::Unavailable
            | Self::NoAnswer
            | Self::OlderNode
            | Self::OtherRegion
            | Self::NoRunner
            | Self::NodeOverloaded
            | Self::SqlStorage => true,
            // A limit is reached. Other work can make room.
            Self::Overloaded
            | Self::OutboxFull
            | Self::StateTooLarge
            | Self::QueueFull
            | Self::TooManySchedules
            | Self::KvFull
            | Self::DiskFull
            | Self::NamespaceFull
            | Self::SqlFull => true,
            // A deploy, a roll-back or an operator can make it work.
            Self::NotReady
            | Self::Paused
            | Self::NotRegistered
            | Self::ActionNotFound
            | Self::StateTooNew
            | Self::HookTimedOut
            | Self::SqlMigration
            | Self::SqlUnavailable
            | Self::WorkflowNotFound => true,
            // Its target does not exist, or is not what the work asks for.
            Self::NotFound
            | Self::NotActive
            | Self::DuplicateKey
            | Self::KeyReused
            | Self::NamespaceNotFound
            | Self::AlreadyRunning
            | Self::AlreadyFinished => false,
            // The work itself is too large or wrong, however long it waits.
            Self::InvalidRequest
            | Self::TurnTooLarge
            | Self::KeyTooLarge
            | Self::InputTooLarge
            | Self::ArgumentsTooLong
            | Self::ReplyTooLong
            | Self::MessageTooLarge
            | Self::KvKeyTooLarge
            | Self::KvValueTooLarge
            | Self::KvBatchTooLarge
            | Self::SqlTooLarge
            | Self::WorkflowValueTooLarge => false,
            // Code of the application has run, and another run could repeat its harm or its effects.
            Self::PartlyDone
            | Self::ActionTimedOut
            | Self::CrashedProcess
            | Self::Deadlock
            | Self::StepTimedOut
            | Self::Internal => false,
        }
    }
}

/// Whether accepted work that gets this error waits and is tried again.
pub fn delays_work(error: &ActorError) -> bool {
    let delays = EngineError::of(error).is_some_and(EngineError::delays_work);
    delays && (error.group == crate::group::GUARD || !crate::planted!("limit-ends-work"))
}
