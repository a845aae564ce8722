//! Marks the calls of actions without `self`, of background work and of workflows. Their actors cannot sleep before the answer, so these
//! calls must not wait for the memory that their callers hold.

use clinch_actor::{Body, Caller, Error, OutgoingCall, Replied};
use clinch_client::{Answered, BoxFuture, Cluster};
use clinch_types::{CallReply, ConnId, RegionId};

/// The caller of all actors of a node.
pub(crate) struct ActorCaller(pub(crate) Cluster);

/// Nobody waits for a send, which has a request id of its own.
fn marked(mut call: OutgoingCall) -> OutgoingCall {
    call.has_unblocked_caller = call.chain.is_empty() && (call.request.is_none() || call.names.is_some());
    call
}

impl Caller for ActorCaller {
    fn call(&self, call: OutgoingCall) -> BoxFuture<'static, Result<CallReply, Error>> {
        Caller::call(&self.0, marked(call))
    }

    fn call_of_turn(&self, call: OutgoingCall) -> BoxFuture<'static, Replied> {
        self.0.call_of_turn(marked(call))
    }

    fn exchange(
        &self,
        call: OutgoingCall,
        body: Option<Body>,
    ) -> BoxFuture<'static, Result<Answered, Error>> {
        Caller::exchange(&self.0, marked(call), body)
    }

    fn region(&self, name: &str) -> Result<Option<RegionId>, Error> {
        Caller::region(&self.0, name)
    }

    fn draw_conn(&self) -> Option<ConnId> {
        self.0.draw_conn()
    }
}
