//! Ends WebSockets and streamed bodies when their token is revoked or expires, or their namespace is removed.
//!
//! Invariant: a body that is cut ends with an error, so that neither side takes it for complete.
//! Not here: the first check of a token (`access`), which tokens are valid (the backend).

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use clinch_types::ActorError;
use http::HeaderMap;
use hyper::body::{Frame, SizeHint};

use crate::backend::BoxFuture;
use crate::call::actor_token;
use crate::http::address::{Address, Who};
use crate::state::Gateway;

/// Waits until a caller that was admitted no longer is, and gives the reason. Poll it only after the admission.
pub(crate) type Lapse = BoxFuture<'static, ActorError>;

/// The lapse of a request to an actor.
pub(crate) fn of_caller(gateway: &Gateway, headers: &HeaderMap, address: &Address) -> Lapse {
    let token = address.token.as_deref().or_else(|| actor_token(headers));
    let namespace = match &address.who {
        Who::Key { namespace, .. } => Some(namespace.as_str()),
        Who::Id(_) => None,
    };
    gateway.backend.until_refused(token, namespace)
}

/// The same body, until the lapse.
pub(crate) fn cut(body: Body, lapse: Lapse) -> Body {
    let lapse = Some(lapse);
    Body::new(Until { body, lapse })
}

struct Until {
    body: Body,
    /// `None` after the error.
    lapse: Option<Lapse>,
}

impl HttpBody for Until {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let reason = match self.lapse.as_mut().map(|lapse| lapse.as_mut().poll(cx)) {
            Some(Poll::Pending) => return Pin::new(&mut self.body).poll_frame(cx),
            Some(Poll::Ready(error)) => error.to_string(),
            None => "the body was cut".to_owned(),
        };
        self.lapse = None;
        Poll::Ready(Some(Err(axum::Error::new(reason))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
