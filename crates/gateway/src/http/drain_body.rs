//! Reads and discards the part of a request body that its handler has not read.
//!
//! Over HTTP/1 the system resets a connection that is closed while the client still sends, and the client then sees the
//! reset instead of the response that says why its request was refused. Over HTTP/2 the client is asked to stop, which
//! some clients take for a failure (curl 7.88).

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use bytes::Bytes;
use http::header::EXPECT;
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use tokio_util::task::TaskTracker;

/// Most bytes that are discarded of one body: more than any route accepts.
const DRAIN_MAX: usize = 32 << 20;

/// How long that may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Wraps the body of a request, if it has one. The unread part is read by a task on `tracker`.
pub(crate) fn drained<B: RequestBody>(request: Request<B>, tracker: &TaskTracker) -> Request {
    // A client that sends `Expect` waits for `100 Continue`, and sends nothing without it.
    if request.headers().contains_key(EXPECT) || request.body().is_end_stream() {
        return request.map(Body::new);
    }
    let tracker = tracker.clone();
    request.map(|body| {
        Body::new(Drained {
            body: Some(body),
            tracker,
        })
    })
}

/// The body of a request, as hyper or axum provides it.
pub(crate) trait RequestBody:
    HttpBody<Data = Bytes, Error: Into<BoxError> + Send> + Send + Unpin + 'static
{
}

impl<B: HttpBody<Data = Bytes, Error: Into<BoxError> + Send> + Send + Unpin + 'static> RequestBody for B {}

struct Drained<B: RequestBody> {
    /// `None` only while this is dropped.
    body: Option<B>,
    tracker: TaskTracker,
}

impl<B: RequestBody> HttpBody for Drained<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let body = self.body.as_mut();
        body.map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(B::size_hint).unwrap_or_default()
    }
}

impl<B: RequestBody> Drop for Drained<B> {
    fn drop(&mut self) {
        let Some(mut rest) = self.body.take_if(|body| !body.is_end_stream()) else {
            return;
        };
        self.tracker.spawn(async move {
            let read = async {
                let mut left = DRAIN_MAX;
                while left > 0
                    && let Some(Ok(frame)) = rest.frame().await
                {
                    left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
                }
            };
            // A body beyond these limits is cut off.
            let _timeout = tokio::time::timeout(DRAIN_TIMEOUT, read).await;
        });
    }
}
