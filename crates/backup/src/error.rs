//! Why a backup or a restore has failed.

/// Why a backup or a restore has failed. Each text names the cause, and the remedy if there is one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster cannot answer now. The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The request is wrong for this cluster or this backup.
    #[error("{0}")]
    Refused(String),
    /// The target cannot be read or written.
    #[error("{0}")]
    Target(String),
    /// A file of the backup is missing, or is not what was written.
    #[error("{file} {problem}")]
    Damaged {
        /// The whole name of the file.
        file: String,
        /// What is wrong with it.
        problem: String,
    },
}
