//! The released form of a [`CallResponse`]: a `Result` with a [`CallError`]. Programs match that enum, so it cannot gain a variant.

use crate::keyed::{Idempotency, KeyedOp};
use crate::{
    ActorError, CallError, CallOp, CallReply, CallRequest, CallResponse, Grant, Outcome, codec, group,
};

/// The code of the error that stands for a redirect.
const ELSEWHERE: &str = "elsewhere";

fn suffix(idempotency: Idempotency) -> &'static str {
    match idempotency {
        Idempotency::First => " [key: first]",
        Idempotency::Replayed => " [key: replayed]",
        Idempotency::Ignored => " [key: ignored]",
    }
}

/// The value that is encoded for a response.
pub fn pack_response(mut response: CallResponse) -> Result<CallReply, CallError> {
    match (response.idempotency.map(suffix), &mut response.outcome) {
        (Some(suffix), Outcome::Done(reply)) => reply.output.extend_from_slice(suffix.as_bytes()),
        (Some(suffix), Outcome::Failed(CallError::Failed(error))) => error.message += suffix,
        _ => {}
    }
    response.into_result()
}

/// The reverse of [`pack_response`], for the response to `request`. The output of a call without a key or names may end with any bytes.
pub fn unpack_response(packed: Result<CallReply, CallError>, request: &CallRequest) -> CallResponse {
    let mut response = CallResponse::from(packed);
    let has_suffix = match &request.op {
        CallOp::Keyed(keyed) => keyed.key.is_http && !matches!(keyed.op, KeyedOp::Step(_)),
        CallOp::Http(_) => false,
        _ => request.names.is_some(),
    };
    if has_suffix {
        response.idempotency = take_suffix(&mut response.outcome);
    }
    response
}

fn take_suffix(outcome: &mut Outcome) -> Option<Idempotency> {
    Idempotency::ALL.into_iter().find(|known| match outcome {
        Outcome::Done(CallReply { output, .. }) => {
            let len = output.strip_suffix(suffix(*known).as_bytes()).map(<[u8]>::len);
            len.inspect(|len| output.truncate(*len)).is_some()
        }
        Outcome::Failed(CallError::Failed(ActorError { message, .. })) => {
            let len = message.strip_suffix(suffix(*known)).map(str::len);
            len.inspect(|len| message.truncate(*len)).is_some()
        }
        Outcome::Failed(_) | Outcome::Redirect(_) => false,
    })
}

/// A redirect, for a place that can hold only a [`CallError`]. In a [`CallResponse`] it becomes [`Outcome::Redirect`].
pub fn redirect_error(grant: Grant) -> CallError {
    let text = format!("the key belongs to region {}", grant.region);
    let mut error = ActorError::new(group::GUARD, ELSEWHERE, text);
    error.metadata = codec::encode(&grant).ok();
    error.into()
}

/// The reverse of [`redirect_error`]. `None` for every other error.
pub fn redirect_in(error: &CallError) -> Option<Grant> {
    match error {
        CallError::Failed(error) if error.is(group::GUARD, ELSEWHERE) => {
            codec::decode(error.metadata.as_deref()?).ok()
        }
        _ => None,
    }
}

impl<T> From<Result<T, CallError>> for CallResponse<T> {
    fn from(result: Result<T, CallError>) -> Self {
        Self::from(match result {
            Ok(reply) => Outcome::Done(reply),
            Err(error) => redirect_in(&error).map_or(Outcome::Failed(error), Outcome::Redirect),
        })
    }
}

impl<T> CallResponse<T> {
    /// The reply or the error, for a caller that follows no redirect.
    ///
    /// # Errors
    /// Any outcome but [`Outcome::Done`].
    pub fn into_result(self) -> Result<T, CallError> {
        match self.outcome {
            Outcome::Done(reply) => Ok(reply),
            Outcome::Redirect(grant) => Err(redirect_error(grant)),
            Outcome::Failed(error) => Err(error),
        }
    }
}
