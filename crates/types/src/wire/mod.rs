//! The released bytes of calls, responses and refusals.
//!
//! Earlier releases refuse a message with a further field, so later meanings travel inside the fields of the first release:
//!
//! | meaning | on the wire |
//! |---|---|
//! | [`ClientContext::may_call_internal`](crate::ClientContext::may_call_internal) | a last header `:trusted` |
//! | [`CallRequest::cause`](crate::CallRequest::cause) | connection parameters that begin with 0xff |
//! | [`CallRequest::has_unblocked_caller`](crate::CallRequest::has_unblocked_caller) | the default id in the chain |
//! | [`Dedup::UncertainRetry`](crate::Dedup::UncertainRetry) | the short window, and nothing is acknowledged |
//! | [`Dedup::Send`](crate::Dedup::Send) | the long window, and all earlier numbers are acknowledged |
//! | [`CallOp::SendBatch`](crate::CallOp::SendBatch) | a send of the action `$sends` |
//! | [`CallResponse::idempotency`](crate::CallResponse::idempotency) | ` [key: …]` behind the output, or behind the message of the error |
//! | [`Outcome::Redirect`](crate::Outcome::Redirect) | the error `guard.elsewhere` |
//! | [`RefusalReason`] | words in the message of the refusal |
//!
//! Invariant: no other module knows these forms. A further meaning gets a new version of the message, not another such row.
//! Not here: the format of single values (`codec`), frames (`clinch-transport`).

mod batch;
mod plain;
mod refusal;
mod request;
mod response;

pub use batch::{arrived_in, output_of_batch};
pub use plain::{EncodedTarget, PlainCall};
pub use refusal::RefusalReason;
pub use request::{decode_with_hint, with_hint};
pub use response::{pack_response, redirect_error, redirect_in, unpack_response};
