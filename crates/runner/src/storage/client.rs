//! Calls to the built-in actors, from any node.

use std::time::Duration;

use clinch_client::{RoutedCall, Router};
use clinch_types::{
    ActorError, ActorId, CallError, CallMeta, CallOp, Target, code, codec, group, hosted, limits,
};

use super::actor::{READ, WRITE};
use super::messages::{Change, Claimed, FencedChange, FencedQuery, Query};
use super::record::Fence;
use super::{ERRORS, OldData, REPLACED};
use crate::protocol::{Protocol, Start};
use crate::runners::Runners;

/// How long a request of a generation waits for an owner. A runner gives up after 30 s, and one error closes its database.
const PATIENCE: Duration = Duration::from_secs(25);
/// Timeout of other requests. Without a majority they fail earlier.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Calls an action of a built-in actor. Returns the id of the actor and its answer.
pub(crate) async fn ask<A: codec::Decode<()>>(
    router: &Router,
    target: Target,
    call: (&str, &(impl codec::Encode + Sync)),
    is_patient: bool,
) -> Result<(ActorId, A), CallError> {
    let (meta, answer) = ask_with_meta(router, target, call, is_patient).await?;
    Ok((meta.actor, answer))
}

/// As [`ask`], with the version of the actor.
pub(crate) async fn ask_with_meta<A: codec::Decode<()>>(
    router: &Router,
    target: Target,
    (action, request): (&str, &(impl codec::Encode + Sync)),
    is_patient: bool,
) -> Result<(CallMeta, A), CallError> {
    let broken = |error| {
        ActorError::new(
            group::INTERNAL,
            code::INTERNAL_ERROR,
            format!("a built-in actor: {error}"),
        )
    };
    let op = CallOp::Action {
        name: action.to_owned(),
        args: hosted::arguments(None, &codec::encode(request).map_err(broken)?),
    };
    let reply = Box::pin(router.call(RoutedCall {
        timeout: Some(if is_patient { PATIENCE } else { TIMEOUT }),
        is_patient,
        ..RoutedCall::new(target, op)
    }));
    let reply = reply.await?;
    Ok((reply.meta, codec::decode(&reply.output).map_err(broken)?))
}

pub(crate) async fn query<A: codec::Decode<()>>(
    router: &Router,
    target: Target,
    query: Query,
) -> Result<(ActorId, A), CallError> {
    ask(router, target, (READ, &query), false).await
}

pub(crate) async fn change<A: codec::Decode<()>>(
    router: &Router,
    id: ActorId,
    change: Change,
) -> Result<A, CallError> {
    Ok(ask(router, Target::Id(id), (WRITE, &change), false).await?.1)
}

/// Why a request of a generation has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum StoreError {
    /// The generation has ended at the storage actor, or its connection to SQLite cannot go on.
    #[error("{0}")]
    Replaced(String),
    /// The request may or may not have been done, so the generation must end.
    #[error("its storage does not answer: {0}")]
    Unreachable(CallError),
    /// The request was wrong or over a limit, and has changed nothing.
    #[error("{0}")]
    Refused(String),
}

impl From<CallError> for StoreError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Failed(e) if e.is(ERRORS, REPLACED) || e.is(group::ACTOR, code::NOT_FOUND) => {
                Self::Replaced(e.message)
            }
            CallError::Failed(e)
                if e.group == group::KV
                    || e.group == group::MESSAGE
                    || e.is("storage", code::FULL)
                    || e.is(group::NAMESPACE, code::FULL) =>
            {
                Self::Refused(e.message)
            }
            error => Self::Unreachable(error),
        }
    }
}

/// The storage actor, as one generation sees it.
#[derive(Clone)]
pub(crate) struct Store {
    pub(crate) router: Router,
    pub(crate) id: ActorId,
    pub(crate) fence: Fence,
}

impl Store {
    pub(crate) async fn query<A: codec::Decode<()>>(&self, query: FencedQuery) -> Result<A, StoreError> {
        let query = Query::Fenced(self.fence, query);
        Ok(ask(&self.router, Target::Id(self.id), (READ, &query), true)
            .await?
            .1)
    }

    pub(crate) async fn change<A: codec::Decode<()>>(&self, change: FencedChange) -> Result<A, StoreError> {
        self.change_with(change, None).await
    }

    /// Makes a change, and puts the token of RivetKit's inspector in the same turn.
    pub(super) async fn change_with<A: codec::Decode<()>>(
        &self,
        change: FencedChange,
        token: Option<Vec<u8>>,
    ) -> Result<A, StoreError> {
        let change = match token {
            Some(token) => Change::FencedWithToken(self.fence, change, token),
            None => Change::Fenced(self.fence, change),
        };
        Ok(ask(&self.router, Target::Id(self.id), (WRITE, &change), true)
            .await?
            .1)
    }

    /// Only for planted bugs: makes a change a moment later, and ignores its outcome.
    pub(crate) fn change_unawaited(&self, change: FencedChange) {
        let store = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(30)).await;
            drop(store.change::<()>(change).await);
        });
    }

    /// Checks that the generation is the current one. Returns the number of commits.
    pub(crate) async fn confirm(&self) -> Result<u64, StoreError> {
        self.query(FencedQuery::Confirm).await
    }

    /// The command that starts the generation, after its data have been made to fit the runner.
    pub(crate) async fn start_command(
        &self,
        (runners, namespace): (&Runners, &str),
        claimed: &Claimed,
        protocol: Protocol,
    ) -> Result<Start, StoreError> {
        let is_marked = Box::pin(OldData(self).prepare(protocol)).await?;
        let fork = match protocol >= Protocol::Envoy9 {
            true => Box::pin(super::fork::original(self, runners, &claimed.key, is_marked)).await?,
            false => None,
        };
        if is_marked {
            Box::pin(super::fork::forget_token(self, runners, namespace)).await?;
        }
        let mut input = claimed.input_bytes.map(|_| Vec::new());
        if let (Some(input), Some(bytes)) = (&mut input, claimed.input_bytes) {
            for piece in 0..bytes.div_ceil(limits::KV_VALUE_MAX as u32) {
                input.extend(self.query::<Vec<u8>>(FencedQuery::Input(piece)).await?);
            }
        }
        Ok(Start {
            name: claimed.name.clone(),
            key: claimed.key.clone(),
            created: claimed.created.0.cast_signed(),
            input,
            hibernating: claimed.hibernating.iter().map(|(id, _)| *id).collect(),
            fork,
        })
    }
}
