//! What SQLite gets from a turn: pages, random numbers, and the end of its time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clinch_sql::{Error as SqlError, Outside};
use clinch_types::ActorId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::database::PageHead;
use crate::{Host, Turn};

/// What a thousand instructions count as where no time passes, as in a simulation.
const STEP: Duration = Duration::from_micros(20);

/// It does not hold the turn, because the turn holds its connection.
pub(super) struct OfTurn {
    host: Arc<dyn Host>,
    actor: ActorId,
    head: PageHead,
    lost: CancellationToken,
    deadline: Instant,
    steps: AtomicU32,
}

impl OfTurn {
    pub(super) fn new(turn: &Turn, head: PageHead, deadline: Instant) -> Self {
        Self {
            host: turn.host.clone(),
            actor: turn.actor.id,
            head,
            lost: turn.life.lost().clone(),
            deadline,
            steps: AtomicU32::new(0),
        }
    }

    fn has_time(&self, steps: u32) -> bool {
        let time_passes = self.host.pages().is_some_and(|store| store.pace());
        let counted = if time_passes { Duration::ZERO } else { STEP * steps };
        Instant::now() + counted < self.deadline && !self.lost.is_cancelled()
    }
}

impl Outside for OfTurn {
    fn page(&self, number: u32) -> Result<Vec<u8>, SqlError> {
        // One instruction may read a whole table.
        let store = self.host.pages().filter(|_| self.has_time(0));
        let page = store
            .ok_or(SqlError::Stopped)?
            .page(self.actor, &self.head, number);
        page.map_err(|error| SqlError::Storage(error.message().to_owned()))
    }

    fn goes_on(&self) -> bool {
        self.has_time(self.steps.fetch_add(1, Ordering::Relaxed))
    }

    fn random(&self) -> u128 {
        self.host.random_u128()
    }
}
