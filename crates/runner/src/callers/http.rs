//! An HTTP request to a hosted actor, with bodies that may be streamed in both directions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::trace::Source;
use clinch_types::keyed::{Answer, CallKey};
use clinch_types::{ActorError, ActorId, CallError, code, group, limits};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};

use super::{HostedActor, Opened};
use crate::protocol::{Headers, RequestHead, ResponseHead};
use crate::runners::Runners;
use crate::tunnel::{Down, Purpose, Tunnel, Up, WINDOW, WINDOW_STEP};

/// The body of a request.
pub enum Upload {
    /// At most [`crate::CLIENT_MESSAGE_MAX`]. Such a request can be sent again if the actor moves.
    Whole(Vec<u8>),
    /// At most 20 MiB.
    Streamed(BoxStream<'static, Result<Bytes, ActorError>>),
}

/// A request to a hosted actor.
pub struct Request {
    /// Its method.
    pub method: String,
    /// The path inside the actor, with its query.
    pub path: String,
    /// Its headers.
    pub headers: Headers,
    /// Its body.
    pub body: Upload,
}

/// The response of a hosted actor.
pub struct Response {
    /// The actor.
    pub actor: ActorId,
    /// The status, as the runner has sent it.
    pub status: u16,
    /// The headers, as the runner has sent them.
    pub headers: Headers,
    /// The body, or its beginning.
    pub body: Vec<u8>,
    /// The rest of the body.
    pub chunks: Option<BoxStream<'static, Result<Bytes, ActorError>>>,
}

/// A request that has reached its runner.
struct Exchange {
    tunnel: Tunnel,
    /// What is left of the request's body, and the piece of it that was read last.
    upload: Option<BoxStream<'static, Result<Bytes, ActorError>>>,
    piece: Bytes,
    /// Bytes of the request's body that were sent, and that the runner has taken.
    sent: (u64, u64),
    /// Bytes of the response's chunks that the client has taken, and that were acknowledged.
    taken: (u64, u64),
}

impl Exchange {
    /// The next message for the client. Meanwhile the body of the request is sent.
    async fn next(&mut self) -> Result<Down, CallError> {
        loop {
            let (sent, taken) = self.sent;
            let has_room = sent.saturating_sub(taken) + limits::HTTP_PIECE_MAX as u64 <= WINDOW;
            if has_room && !self.piece.is_empty() {
                let body = self
                    .piece
                    .split_to(self.piece.len().min(limits::HTTP_PIECE_MAX))
                    .to_vec();
                self.sent.0 += body.len() as u64;
                self.tunnel.send(Up::Chunk { body, is_last: false });
                continue;
            }
            let upload = self.upload.as_mut().filter(|_| self.piece.is_empty());
            tokio::select! {
                biased;
                down = self.tunnel.next() => match down {
                    Down::Window(total) => self.sent.1 = total,
                    Down::CancelBody => (self.upload, self.piece) = (None, Bytes::new()),
                    Down::Failed(error) => return Err(error),
                    down => return Ok(down),
                },
                Some(piece) = async { Some(upload?.next().await) } => self.take(piece.transpose()?)?,
            }
        }
    }

    fn take(&mut self, piece: Option<Bytes>) -> Result<(), ActorError> {
        let Some(piece) = piece else {
            self.upload = None;
            self.tunnel.send(Up::Chunk {
                body: Vec::new(),
                is_last: true,
            });
            return Ok(());
        };
        let (len, max) = (self.sent.0 + piece.len() as u64, limits::HTTP_BODY_MAX);
        if len > max as u64 {
            let message =
                format!("the body has at least {len} bytes, at most {max} are allowed: send it in parts");
            return Err(ActorError::new(
                group::GUARD,
                code::REQUEST_BODY_TOO_LARGE,
                message,
            ));
        }
        self.piece = piece;
        Ok(())
    }

    /// The chunks of the response. Asking for the next one acknowledges those before it.
    fn chunks(self) -> BoxStream<'static, Result<Bytes, ActorError>> {
        let next = |exchange: Option<Self>| async move {
            let mut exchange = exchange?;
            let (taken, acknowledged) = exchange.taken;
            if taken - acknowledged >= WINDOW_STEP {
                exchange.tunnel.send(Up::Window(taken));
                exchange.taken.1 = taken;
            }
            Some(match exchange.next().await {
                Ok(Down::Chunk { body, is_last }) => {
                    exchange.taken.0 += body.len() as u64;
                    (Ok(body.into()), (!is_last).then_some(exchange))
                }
                other => (Err(unexpected(other).into_actor_error()), None),
            })
        };
        stream::unfold(Some(self), next).boxed()
    }
}

fn unexpected(down: Result<Down, CallError>) -> CallError {
    down.err().unwrap_or_else(|| CallError::Perhaps {
        reason: "the actor has stopped during the request".to_owned(),
    })
}

impl Runners {
    /// Sends a request to an actor, and starts the actor if it does not run. `timeout` holds until the response begins. If
    /// the key counts, the response says so in a header.
    ///
    /// # Errors
    /// [`CallError::Perhaps`] if the request may have reached the actor.
    pub async fn request(
        self: &Arc<Self>,
        actor: &HostedActor,
        request: Request,
        key: Option<CallKey>,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let Request {
            method,
            path,
            headers,
            body,
        } = request;
        let _delays_stop = path.starts_with("/action/").then(|| self.delay_stop());
        let (body, upload) = match body {
            Upload::Whole(body) => (Some(body), None),
            Upload::Streamed(upload) => (None, Some(upload)),
        };
        let deadline = tokio::time::Instant::now() + timeout;
        let head = RequestHead {
            method,
            path,
            headers,
        };
        let purpose = match (key, body) {
            (Some(key), Some(body)) => Purpose::Keyed(Box::new(key), head, body),
            (_, body) => Purpose::Request(head, body),
        };
        let opened = self.call(actor, purpose).open(None, timeout).await?;
        let Opened {
            actor, tunnel, first, ..
        } = opened.ok_or_else(|| unexpected(Ok(Down::Done)))?;
        let mut exchange = Exchange {
            tunnel,
            upload,
            piece: Bytes::new(),
            sent: (0, 0),
            taken: (0, 0),
        };
        let first = match first {
            Down::Passed => tokio::time::timeout_at(deadline, exchange.next())
                .await
                .unwrap_or_else(|_| {
                    let reason = format!("the actor has not answered within {timeout:?}");
                    Err(CallError::Perhaps { reason })
                }),
            first => Ok(first),
        };
        if matches!(first, Ok(Down::Retry)) {
            let message = "the request has not run, because its actor moves: send it again";
            return Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into());
        }
        let Ok(Down::Response(ResponseHead {
            status,
            headers,
            body,
            has_chunks,
        })) = first
        else {
            return Err(unexpected(first));
        };
        let chunks = has_chunks.then(|| exchange.chunks());
        Ok(Response {
            actor,
            status,
            headers,
            body,
            chunks,
        })
    }

    /// Calls an action with the CBOR of Rust's arguments, and returns the CBOR of its result.
    /// The inner error comes from the response.
    pub(crate) async fn action(
        self: &Arc<Self>,
        actor: &HostedActor,
        (name, args): (&str, &[u8]),
        (key, source): (Option<String>, Option<Source>),
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        let mut request = (self.codec.request)(name, args)?;
        crate::arguments::announce(&mut request.headers);
        crate::failed_work::add_secret(name, args, &mut request.headers);
        let watch = self.watch(actor, name, source, None);
        watch.pass_trace(&mut request.headers);
        let key = key.map(|key| CallKey::of_action(key, name));
        let result = self.answer_to(actor, request, key, timeout).await;
        match &result {
            Ok(answer) => watch.end(None, answer.as_ref().err()),
            Err(error) => watch.end(None, Some(&error.clone().into_actor_error())),
        }
        result
    }

    async fn answer_to(
        self: &Arc<Self>,
        actor: &HostedActor,
        request: Request,
        key: Option<CallKey>,
        timeout: Duration,
    ) -> Result<Answer, CallError> {
        let has_key = key.is_some();
        let mut response = Box::pin(self.request(actor, request, key, timeout)).await?;
        if has_key {
            // The node of the runner has converted it, to record it.
            return Ok(Ok(response.body));
        }
        while let Some(chunks) = &mut response.chunks
            && response.body.len() <= limits::REPLY_MAX
            && let Some(chunk) = chunks.next().await
        {
            match chunk {
                Ok(chunk) => response.body.extend_from_slice(&chunk),
                Err(error) => return Ok(Err(error)),
            }
        }
        let has_markers = !crate::arguments::is_unmarked(&response.headers);
        Ok((self.codec.result)(response.status, &response.body, has_markers))
    }
}
