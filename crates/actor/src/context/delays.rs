//! The time from which a delay counts, also while the nodes cannot tell whose clock is right.
//!
//! Invariant: no schedule and no wait of a workflow ends early, whichever clock is right. It counts from the later clock, and ends by the earlier one.

use std::time::Duration;

use clinch_types::{WallMs, code, group};

use super::turn::{Origin, Turn};
use crate::Error;

/// A schedule that could fire more than this late is refused, if its turn can be tried again. A workflow waits.
pub(crate) const LATE_MAX: Duration = Duration::from_secs(60);

/// The latest time that it may be now.
pub(crate) fn latest_now(turn: &Turn) -> WallMs {
    // In this order, because the uncertainty ends only after the time has been corrected.
    let uncertainty = turn.host.clock_uncertainty();
    turn.host.now().after(uncertainty)
}

/// The time from which the delay of a new schedule counts.
pub(crate) fn start_of_schedule(turn: &Turn) -> Result<WallMs, Error> {
    let uncertainty = turn.host.clock_uncertainty();
    if uncertainty > LATE_MAX
        && matches!(turn.origin, Origin::Call | Origin::Create | Origin::Schedule(_))
        && turn.is_repeatable()
    {
        let message = format!(
            "no schedule can be set while the clocks of the running nodes differ by {} s (the limit is {} s): correct the wrong clock, \
             or start another node of the region",
            uncertainty.as_secs(),
            LATE_MAX.as_secs()
        );
        return Err(Error::new(group::GUARD, code::SERVICE_UNAVAILABLE, message));
    }
    Ok(latest_now(turn))
}
