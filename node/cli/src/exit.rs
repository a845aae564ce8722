//! The outcome of a command: success, or an error with its kind, which decides the exit code.

use std::process::ExitCode;

use clinch_types::{ActorError, code, group, text};

/// What to do if a gateway does not know a request.
pub(crate) const UPGRADE: &str =
    "if the gateway runs an earlier release, upgrade its node, or choose another with --gateway";

/// The result of a command.
pub type Outcome<T = ()> = Result<T, Failure>;

/// The kind of a failure, for scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The command failed, or its verification did.
    Failed,
    /// The arguments or the configuration are wrong.
    Usage,
    /// The cluster did not answer, or cannot serve, and the command has changed nothing.
    Unavailable,
    /// The node was removed from its cluster, so starting it again is of no use.
    Removed,
    /// The cluster refuses the node, also after a restart. The operator has chosen the exit code.
    Refused(u8),
    /// The command of `clinch test` has ended with this exit code.
    OfCommand(u8),
}

impl From<Kind> for ExitCode {
    fn from(kind: Kind) -> Self {
        ExitCode::from(match kind {
            Kind::Failed => 1,
            Kind::Usage => 2,
            Kind::Unavailable => 3,
            Kind::Removed => 4,
            Kind::Refused(code) | Kind::OfCommand(code) => code,
        })
    }
}

/// An error with its kind.
#[derive(Debug)]
pub struct Failure {
    /// Decides the exit code.
    pub kind: Kind,
    /// What is printed.
    pub error: anyhow::Error,
}

impl Failure {
    /// One of [`Kind::Failed`].
    pub fn failed(text: impl Into<String>) -> Self {
        Self {
            kind: Kind::Failed,
            error: anyhow::Error::msg(text.into()),
        }
    }

    /// One of [`Kind::Usage`].
    pub fn usage(text: impl Into<String>) -> Self {
        Self {
            kind: Kind::Usage,
            error: anyhow::Error::msg(text.into()),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self {
            kind: Kind::Failed,
            error,
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self {
            kind: Kind::Failed,
            error: error.into(),
        }
    }
}

impl From<ActorError> for Failure {
    fn from(error: ActorError) -> Self {
        let kind = if error.is(group::GUARD, code::SERVICE_UNAVAILABLE) {
            Kind::Unavailable
        } else {
            Kind::Failed
        };
        // The message may contain text of an actor or a client: line breaks in it are escaped.
        let mut said = text::visible(&error.to_string()).into_owned();
        if error.is("api", "unauthorized") {
            said += ". Commands take it from --token or CLINCH_TOKEN";
        }
        Self {
            kind,
            error: anyhow::Error::msg(said),
        }
    }
}

/// Adds the remedy to the error of a route that the last release lacks.
pub(crate) fn of_new_route(mut error: ActorError) -> ActorError {
    if error.is("api", code::NOT_FOUND) || error.is("api", "method_not_allowed") {
        error.message = format!("{}: {UPGRADE}", error.message);
    }
    error
}

/// Adds the kind to an error.
pub trait ResultExt<T> {
    /// [`Kind::Usage`].
    fn usage(self) -> Outcome<T>;
    /// [`Kind::Unavailable`].
    fn unavailable(self) -> Outcome<T>;
}

impl<T, E: Into<anyhow::Error>> ResultExt<T> for Result<T, E> {
    fn usage(self) -> Outcome<T> {
        self.map_err(|error| Failure {
            kind: Kind::Usage,
            error: error.into(),
        })
    }

    fn unavailable(self) -> Outcome<T> {
        self.map_err(|error| Failure {
            kind: Kind::Unavailable,
            error: error.into(),
        })
    }
}
