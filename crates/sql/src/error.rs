//! Why a statement fails.

use rusqlite::ErrorCode;

use crate::VALUE_MAX;
use crate::rules::DENIED;

/// Why a statement fails. Each text is a whole message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// SQLite refuses the statement.
    #[error("{0}")]
    Failed(String),
    /// The statement violates a constraint.
    #[error("{0}")]
    Constraint(String),
    /// The parameters do not fit the statement.
    #[error("{0}")]
    Parameters(String),
    /// A row does not fit its reader.
    #[error("{0}")]
    Row(String),
    /// A value, a result or a transaction exceeds its limit.
    #[error("{0}")]
    TooLarge(String),
    /// The migrations do not fit the database, or one has failed.
    #[error("{0}")]
    Migration(String),
    /// A page or a temporary file cannot be read or written.
    #[error("{0}")]
    Storage(String),
    /// The statement is of a kind that is not allowed.
    #[error("this statement is not allowed: {DENIED}")]
    Denied,
    /// The statement writes, and the caller only allows reads.
    #[error("the statement writes")]
    ReadOnly,
    /// The database would exceed its largest size.
    #[error("the database is full")]
    Full,
    /// The caller has ended the statement.
    #[error("the statement ran too long")]
    Stopped,
}

impl Error {
    /// Its kind, as the code of an error for callers.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Failed(_) => "failed",
            Self::Constraint(_) => "constraint",
            Self::Parameters(_) => "invalid_parameters",
            Self::Row(_) => "invalid_row",
            Self::TooLarge(_) => "too_large",
            Self::Migration(_) => "migration",
            Self::Storage(_) => "storage",
            Self::Denied => "denied",
            Self::ReadOnly => "read_only",
            Self::Full => "full",
            Self::Stopped => "timed_out",
        }
    }
}

impl From<rusqlite::Error> for Error {
    fn from(error: rusqlite::Error) -> Self {
        let no_statement = || Self::Failed("the text has no statement".into());
        let (code, text) = match error {
            rusqlite::Error::SqliteFailure(code, text) => (code, text.unwrap_or_else(|| code.to_string())),
            rusqlite::Error::SqlInputError { error, msg, .. } => (error, msg),
            rusqlite::Error::MultipleStatement => {
                return Self::Failed("the text has several statements: run them with `batch`".into());
            }
            other if crate::versions::is_empty_text(&other) => return no_statement(),
            other => return Self::Failed(other.to_string()),
        };
        match code.code {
            ErrorCode::ConstraintViolation => Self::Constraint(text),
            ErrorCode::AuthorizationForStatementDenied => Self::Denied,
            ErrorCode::OperationInterrupted => Self::Stopped,
            ErrorCode::DiskFull => Self::Full,
            ErrorCode::TooBig => Self::TooLarge(format!(
                "a value or a row has more than {VALUE_MAX} bytes: split it into several rows"
            )),
            ErrorCode::OutOfMemory => Self::TooLarge(crate::memory::exceeded()),
            // What SQLite says for a statement that consists of comments and white space.
            ErrorCode::ApiMisuse => no_statement(),
            _ => Self::Failed(text),
        }
    }
}
