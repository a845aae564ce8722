//! What can go wrong in an import, by what follows from it.

use std::time::Duration;

use clinch::cli::extension::Failure;
use clinch_types::{ActorError, code, group};
use tokio::time::Instant;

/// How long after its first failure something is tried again. That outlasts an election.
const RETRY_MAX: Duration = Duration::from_secs(20);
/// Parts of the codes after which another attempt may succeed.
const TRANSIENT: [&str; 6] = [
    code::OVERLOADED,
    "unavailable",
    "deadline",
    "timeout",
    "timed_out",
    "rate_limit",
];
pub(super) const PAUSE: Duration = Duration::from_millis(250);

pub(super) type Result<T = (), E = Problem> = std::result::Result<T, E>;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Problem {
    /// This request or actor has failed. The other actors go on.
    #[error("{0}")]
    Refused(String),
    /// The same, but another attempt may succeed.
    #[error("{0}")]
    Interrupted(String),
    /// The import ends, unless another attempt succeeds.
    #[error("{0}")]
    Unavailable(String),
    /// The import ends.
    #[error("{0}")]
    Fatal(String),
}

impl Problem {
    /// The error of an HTTP request to `server`, whose token comes from the variable `token`.
    pub(super) fn of_request(server: &str, token: &str, error: &ActorError) -> Self {
        let text = format!("{server}: {error}");
        if matches!(&*error.code, "unauthorized" | "forbidden") || matches!(&*error.group, "auth" | "acl") {
            Self::Fatal(format!("{text}. Put its admin token into {token}"))
        } else if error.group == group::GUARD || TRANSIENT.iter().any(|word| error.code.contains(word)) {
            Self::Unavailable(text)
        } else {
            Self::Refused(text)
        }
    }

    pub(super) fn ends_import(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Fatal(_))
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::failed(problem.to_string())
    }
}

/// Repeats an attempt for a while, if another one may succeed.
pub(super) async fn retry<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let mut first_failure = None;
    loop {
        match Box::pin(attempt()).await {
            Err(Problem::Interrupted(_) | Problem::Unavailable(_))
                if first_failure.get_or_insert_with(Instant::now).elapsed() < RETRY_MAX => {}
            result => return result,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_retries_after_a_deadline_of_rivet() {
        let error = ActorError::new("depot", "request_deadline_exceeded", "");
        assert!(matches!(
            Problem::of_request("Rivet", "RIVET_TOKEN", &error),
            Problem::Unavailable(_)
        ));
    }
}
