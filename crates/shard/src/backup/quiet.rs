//! An ownership in a restored cluster that is not resumed yet. It serves calls, and starts nothing by itself.
//!
//! Invariant: an ownership is quiet from its take-over to its end. After the resume it begins again, and the next one finds all that has
//! waited in the store.

use std::time::Duration;

use clinch_types::WallMs;
use tokio::time::Instant;

use crate::Context;
use crate::store::commit::Commit;

/// How long an ownership that must begin again waits for a moment without a batch.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Whether an ownership is quiet.
pub(crate) struct Quiet {
    /// As [`Context::resumed`], at the take-over.
    resumed: Option<WallMs>,
    /// Since when a quiet ownership knows of the resume.
    ended: Option<Instant>,
}

impl Quiet {
    pub(crate) fn of(context: &Context) -> Self {
        Self {
            resumed: (context.resumed)(),
            ended: None,
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.resumed.is_none()
    }

    pub(crate) fn resumed(&self) -> Option<WallMs> {
        self.resumed
    }

    /// Looks whether the cluster is resumed.
    pub(crate) fn tick(&mut self, context: &Context) {
        if self.is_on() && self.ended.is_none() && (context.resumed)().is_some() {
            self.ended = Some(Instant::now());
        }
    }

    pub(crate) fn must_begin_again(&self, commit: &Commit) -> bool {
        self.ended
            .is_some_and(|since| !commit.busy() || since.elapsed() >= WAIT_MAX)
    }
}
