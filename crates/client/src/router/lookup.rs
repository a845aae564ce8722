//! Finds an actor by its id, without waking it.
//!
//! Not here: lists of all actors of a shard (`router`).

use std::time::Duration;

use clinch_types::{
    ActorId, ActorLook, ActorView, CallError, CallOp, CallReply, RegionId, ShardId, Target, code, codec,
    group,
};
use tokio::time::Instant;

use super::{RoutedCall, Router};

impl Router {
    /// The actor with this id. `None` only if its owner says that there is none. `home` is the only region that can have it, if the caller
    /// knows one.
    ///
    /// # Errors
    /// As [`Router::call`], but never [`CallError::Perhaps`]: the call has no effect.
    pub async fn look(
        &self,
        id: ActorId,
        home: Option<RegionId>,
        timeout: Duration,
    ) -> Result<Option<ActorView>, CallError> {
        let shard = self.shard_in(&Target::Id(id), home).unwrap_or(ShardId(0));
        let answer = self.ask_owner(id, CallOp::Look, home, timeout).await;
        let unavailable = |reason: String| CallError::Unavailable { shard, reason };
        match answer {
            Ok(reply) => match codec::decode::<ActorLook>(&reply.output) {
                Ok(look) => Ok(Some(look.view)),
                Err(error) => Err(unavailable(format!("the answer cannot be decoded: {error}"))),
            },
            Err(CallError::Failed(error)) if error.is(group::ACTOR, code::NOT_FOUND) => Ok(None),
            Err(CallError::Perhaps { reason }) => Err(unavailable(reason)),
            Err(error) => Err(error),
        }
    }

    /// Sends an operation to the owner of an id. With a `home`, it goes to that region.
    ///
    /// # Errors
    /// As [`Router::call`].
    pub async fn ask_owner(
        &self,
        id: ActorId,
        op: CallOp,
        home: Option<RegionId>,
        timeout: Duration,
    ) -> Result<CallReply, CallError> {
        let mut call = RoutedCall {
            timeout: Some(timeout),
            ..RoutedCall::new(Target::Id(id), op)
        };
        let shard = self.shard_in(&call.request.target, home).unwrap_or(ShardId(0));
        match home {
            None => self.respond(&mut call).await.into_result(),
            Some(home) => {
                let (deadline, _ticket) = self.begin(&mut call, Instant::now());
                let search = self.search_in(home, id, &mut call.request);
                let limits = (deadline, call.patience());
                self.send_along(search, shard, &mut call.request, limits, &mut None)
                    .await
                    .into_result()
            }
        }
    }
}
