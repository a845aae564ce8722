//! Asks a storage actor for the data of its hosted actor, from any node.

use std::time::Duration;

use clinch_types::{ActorError, CallError, code, codec, group};

use super::{ACTION, Question};
use crate::callers::HostedActor;
use crate::pools::residency::Residency;
use crate::runners::Runners;
use crate::storage::messages::{Found, Query};
use crate::storage::{PIECE_BYTES, ask, query};

/// Time between two checks whether an actor has a runner.
const RUNNER_CHECK: Duration = Duration::from_millis(300);

/// The stored data of a hosted actor.
pub struct StoredActor<'a> {
    /// Those of this node.
    pub runners: &'a Runners,
    /// The actor.
    pub actor: &'a HostedActor,
}

impl StoredActor<'_> {
    async fn ask<A: codec::Decode<()>>(&self, question: Question) -> Result<A, CallError> {
        Ok(ask(
            &self.runners.router,
            self.actor.target(),
            (ACTION, &question),
            false,
        )
        .await?
        .1)
    }

    /// Runs a query or a step of an export. Request and answer are the CBOR that Rust actors have.
    ///
    /// # Errors
    /// As any call, and those of the query.
    pub async fn sql(&self, request: Vec<u8>) -> Result<Vec<u8>, CallError> {
        self.ask(Question::Sql(request)).await
    }

    /// The CBOR of a map with `schedules`, `queue` and `workflowRuns`.
    ///
    /// # Errors
    /// As any call, and when the data cannot be read.
    pub async fn work(&self) -> Result<Vec<u8>, CallError> {
        self.ask(Question::Work).await
    }

    /// The state as CBOR, with the markers of RivetKit. Empty if there is none.
    ///
    /// # Errors
    /// As any call, and when a large state changes while it is read.
    pub async fn state(&self) -> Result<Vec<u8>, CallError> {
        let (mut state, mut first) = (Vec::new(), None);
        loop {
            let (head, piece): (u64, Vec<u8>) = self.ask(Question::State(state.len())).await?;
            if *first.get_or_insert(head) != head {
                let message = "the state has changed while it was read: try again";
                return Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into());
            }
            state.extend_from_slice(&piece);
            if piece.len() < PIECE_BYTES {
                return Ok(state);
            }
        }
    }

    /// Waits until the actor neither runs nor has a runner on which it could start. Returns that as a sentence.
    ///
    /// # Errors
    /// As any call.
    pub async fn until_without_runner(&self) -> Result<String, CallError> {
        let Self { runners, actor } = self;
        loop {
            tokio::time::sleep(RUNNER_CHECK).await;
            let (_, Found { pool, place, .. }) =
                query(&runners.router, actor.target(), Query::Locate).await?;
            let only_in = Residency::of(runners, actor.namespace(), &pool)
                .only_region(actor.name())
                .await?;
            if place.is_none()
                && !runners.directory.any(|runner| {
                    runner.takes(actor.namespace(), &pool, actor.name()) && runner.is_in(only_in)
                })
                && runners
                    .pools
                    .recent(actor.namespace())
                    .await?
                    .serverless(&pool)
                    .is_none()
            {
                return Ok(runners.no_runner(actor, &pool));
            }
        }
    }
}
