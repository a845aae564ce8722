//! The owner's side of exchanges: raw HTTP requests from other nodes with streamed bodies, and their responses.
//!
//! Not here: how actors handle the requests (`clinch_shard`), the caller's side (`clinch_client`).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use clinch_actor::{Body, Error};
use clinch_client::{Answered, ExchangeFrame as Frame};
use clinch_transport::{InStream, InboundExchange, OutStream};
use clinch_types::{ActorError, CallError, CallOp, CallRequest, HttpBody, code, codec, group};
use http_body::{Frame as BodyFrame, SizeHint};
use tokio::sync::{Notify, oneshot};

use super::regions::Arrival;
use super::{Dispatcher, read_call};
use clinch_shard::{HttpSeat, ReplyTo};

/// Serves an exchange to its end. Dropping the future aborts both directions.
pub(crate) async fn serve(dispatcher: Arc<Dispatcher>, inbound: InboundExchange, arrival: Arrival) {
    let InboundExchange {
        from,
        header,
        deadline,
        mut out,
        input,
        ..
    } = inbound;
    let request = match read_call(&from, &header, arrival) {
        Ok(request) => request,
        Err(refusal) => return crate::warn!(%from, reason = refusal.message, "a raw request is refused"),
    };
    // Each exchange holds a clone until it ends, so the reference count is the number of open ones.
    let open = dispatcher.raw_requests.clone();
    let wanted = Arc::new(Notify::new());
    let body = announced(&request).map(|length| incoming(input, length, wanted.clone()));
    let outcome = match dispatcher.forwarding_router(&request, arrival) {
        Some(router) => {
            let (tx, outcome) = oneshot::channel();
            dispatcher.tasks().spawn_until_stop(async move {
                // An error means that the caller has disconnected.
                drop(tx.send(router.send_exchange(request, body, deadline, true).await));
            });
            outcome
        }
        None => {
            let (seat, outcome) = HttpSeat::new(body);
            let reply = ReplyTo::Exchange(Box::new(seat));
            let memory = dispatcher.parts.load().memory.clone();
            match memory.and_then(|check| check(Arc::strong_count(&open))) {
                // The shard has not looked for an earlier attempt. So this is `actor.overloaded`, which the router turns into
                // `Perhaps` if one may have run.
                Some(shortage) => reply.send(Err(ActorError::new(
                    group::ACTOR,
                    code::OVERLOADED,
                    shortage.to_string(),
                )
                .into())),
                None => dispatcher.route(Box::new(request), deadline, reply, arrival),
            }
            outcome
        }
    };
    if let Err(reason) = answer(&mut out, outcome, &wanted).await {
        return crate::debug!(%from, reason, "an exchange was aborted");
    }
    // The whole response is sent: an error here only means that the caller has already disconnected.
    let _ended = out.finish().await;
}

/// Writes the outcome and the body of the response. After an error the stream stays unfinished, so the caller notices
/// it.
async fn answer(
    out: &mut OutStream,
    outcome: oneshot::Receiver<Result<Answered, CallError>>,
    wanted: &Notify,
) -> Result<(), String> {
    let mut outcome = std::pin::pin!(outcome);
    let mut gone = std::pin::pin!(out.refused());
    let answered = loop {
        tokio::select! {
            biased;
            answered = &mut outcome => break answered,
            () = wanted.notified() => write(out, Frame::Go).await?,
            // The actor still completes the request; only its response is discarded.
            () = &mut gone => return Err("the caller disconnected before the response".into()),
        }
    };
    // The shard always answers, unless its node stops.
    let (outcome, body) = match answered.map_err(|_| "the node is stopping")? {
        Ok((reply, body)) => (Ok(reply), body),
        Err(error) => (Err(error), None),
    };
    let head = Bytes::from(codec::encode(&outcome).map_err(|error| error.to_string())?);
    let Some(mut body) = body else {
        return write(out, Frame::HeadAlone(head)).await;
    };
    write(out, Frame::Head(head)).await?;
    loop {
        tokio::select! {
            biased;
            () = &mut gone => return Err("the caller disconnected".into()),
            () = wanted.notified() => write(out, Frame::Go).await?,
            piece = body.next() => match piece {
                Some(piece) => write(out, Frame::Data(piece.map_err(|error| error.to_string())?)).await?,
                None => return Ok(()),
            }
        }
    }
}

async fn write(out: &mut OutStream, frame: Frame) -> Result<(), String> {
    out.write(frame.encode()).await.map_err(|error| error.reason)
}

/// The declared length of the streamed body, if any. `None` when the request has no streamed body.
fn announced(request: &CallRequest) -> Option<Option<u64>> {
    match &request.op {
        CallOp::Http(http) => match http.body {
            HttpBody::Streamed { length } => Some(length),
            HttpBody::Whole(_) => None,
        },
        _ => None,
    }
}

/// The body of the request. The caller begins to send it when the actor first reads from it.
fn incoming(input: InStream, length: Option<u64>, wanted: Arc<Notify>) -> Body {
    let pieces = futures_util::stream::unfold(Some(input), |input| async {
        let mut input = input?;
        match input.read().await {
            Ok(Some(piece)) => Some((Ok(piece), Some(input))),
            Ok(None) => None,
            Err(_) => {
                let reason = "the client disconnected before the end of the body";
                Some((Err(Error::new(group::MESSAGE, code::BROKEN_OFF, reason)), None))
            }
        }
    });
    Body::new(Asking {
        body: Body::from_stream(pieces),
        length,
        wanted: Some(wanted),
    })
}

/// A body that signals the first read through `wanted`.
struct Asking {
    body: Body,
    length: Option<u64>,
    wanted: Option<Arc<Notify>>,
}

impl http_body::Body for Asking {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, Error>>> {
        if let Some(wanted) = self.wanted.take() {
            wanted.notify_one();
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}
