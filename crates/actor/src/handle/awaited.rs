//! Starts a call that is awaited. A turn adds what makes the call safe in a rerun, and notes what a roll-back does not undo.
//!
//! Not here: the names (`context::named_calls`), the keys of steps (`workflow::call_keys`).

use std::future::ready;
use std::sync::Arc;

use clinch_types::{CallError, CallOp, CallReply, limits};

use super::{Call, Form, Route};
use crate::trouble::Awaited;
use crate::{Answered, Body, BoxFuture, Caller, Error, OutgoingCall, Replied, Turn};

impl<R> Call<R> {
    pub(super) fn perform(self) -> BoxFuture<'static, Result<CallReply, Error>> {
        match (self.route, self.call) {
            (_, Err(error)) => Box::pin(ready(Err(error))),
            (Route::Outside(caller), Ok(Form::Plain(call, timeout))) => caller.call_plain(call, timeout),
            (Route::Outside(caller), Ok(Form::Full(call))) => caller.call(*call),
            (Route::Turn(turn) | Route::Me(turn), Ok(call)) => {
                let of_step = turn.calls_of_step();
                start(turn, *call.full(), |caller, call| match of_step {
                    // The calls of a step have keys in place of names.
                    Some(calls) => {
                        let answer = calls.call(call, |call| caller.call(call));
                        Box::pin(async move { (answer.await, false) })
                    }
                    None => caller.call_of_turn(call),
                })
            }
        }
    }

    /// Performs a raw request, with its body if that is streamed.
    pub(crate) fn exchange(self, body: Option<Body>) -> BoxFuture<'static, Result<Answered, Error>> {
        match (self.route, self.call) {
            (_, Err(error)) => Box::pin(ready(Err(error))),
            (Route::Outside(caller), Ok(call)) => caller.exchange(*call.full(), body),
            (Route::Turn(turn) | Route::Me(turn), Ok(call)) => start(turn, *call.full(), |caller, call| {
                let answer = caller.exchange(call, body);
                // A raw response does not say whether it is stored.
                Box::pin(async move {
                    let result = answer.await;
                    let is_stored = result.is_ok();
                    (result, is_stored)
                })
            }),
        }
    }
}

fn start<T: Send + 'static>(
    turn: Arc<Turn>,
    mut call: OutgoingCall,
    carry: impl FnOnce(&dyn Caller, OutgoingCall) -> BoxFuture<'static, Replied<T>>,
) -> BoxFuture<'static, Result<T, Error>> {
    let checked = turn.check_key(&call);
    let keyed = match checked.and_then(|keyed| prepare(&turn, &mut call).map(|()| keyed)) {
        Ok(keyed) => keyed,
        Err(error) => return Box::pin(ready(Err(error))),
    };
    let open = turn.name_call(&mut call);
    let is_lasting = open.is_none() && call.idempotency_key.is_none() && call.op != CallOp::Resolve;
    let awaited = (Awaited::name_of(&call), Awaited::target_of(&call));
    let answer = carry(&*turn.host.caller(), call);
    Box::pin(async move {
        let answer = async {
            // Otherwise its retries could reach an actor of a namespace that was set back meanwhile.
            let answer = turn.life.lost().run_until_cancelled(answer).await;
            let (result, is_stored) = answer.unwrap_or_else(|| {
                let reason = "the calling actor has changed its owner".into();
                (Err(CallError::Perhaps { reason }.into()), false)
            });
            if let Some(open) = open {
                open.answered(result.as_ref().err(), is_stored);
            }
            if let Some(keyed) = keyed.filter(|_| result.is_ok()) {
                turn.key_succeeded(keyed);
            }
            result
        };
        let answer = turn.awaiting(awaited, answer);
        if is_lasting {
            turn.lasting(answer).await
        } else {
            answer.await
        }
    })
}

/// Gives a call the key of its step, its cause, its span, and the deadline of its turn.
fn prepare(turn: &Turn, call: &mut OutgoingCall) -> Result<(), Error> {
    let len = call.chain.len();
    if len > limits::CHAIN_MAX {
        let max = limits::CHAIN_MAX;
        let message = format!("call chain has length {len}, at most {max} is allowed");
        return Err(Error::invalid_request(message));
    }
    if call.idempotency_key.is_none() {
        call.idempotency_key = crate::workflow::call_keys::of_call(turn, call);
    }
    turn.add_cause(call)?;
    call.trace = turn.spans.for_calls();
    if let Some(deadline) = turn.deadline {
        let left = deadline.saturating_duration_since(tokio::time::Instant::now());
        call.timeout = Some(call.timeout.map_or(left, |timeout| timeout.min(left)));
    }
    Ok(())
}
