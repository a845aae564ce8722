//! Raw HTTP requests: routed as calls are, with their bodies beside them.
//!
//! Not here: the frames on the wire (`exchange`), the retries (`router`).

use std::time::Duration;

use bytes::Bytes;
use clinch_actor::{Answered, Body};
use clinch_transport::TransportError;
use clinch_types::{CallError, CallRequest, CallResponse, NodeId, kind};
use tokio::time::Instant;

use super::call::Patience;
use super::failure::{Attempt, Failure};
use super::request::{To, encode_for, is_aimed};
use super::{RoutedCall, Router};
use crate::exchange::{Offer, Wire};

/// How long a request waits for a free stream, and how often it looks. The others may stay open for hours.
const STREAM_WAIT: Duration = Duration::from_secs(5);
const STREAM_AGAIN: Duration = Duration::from_millis(50);

impl Router {
    /// Sends a raw HTTP request to its actor, with its body if that is streamed. Returns the response with its body.
    /// The timeout applies until the head of the response arrives.
    ///
    /// Like every call, a request is retried under its request id, until a node has read from its body. From then on
    /// the caller decides what to do about a failure.
    ///
    /// # Errors
    /// As [`Router::call`]. A request that cannot be retried fails with [`CallError::Failed`] and the error that
    /// applications see.
    pub async fn exchange(&self, mut call: RoutedCall, body: Option<Body>) -> Result<Answered, CallError> {
        let patience = call.patience();
        let (deadline, _ticket) = self.begin(&mut call, Instant::now());
        self.deliver_exchange(call.request, body, deadline, patience)
            .await
    }

    /// As [`Router::exchange`], for a request that has an id.
    ///
    /// # Errors
    /// As [`Router::exchange`].
    pub async fn send_exchange(
        &self,
        request: CallRequest,
        body: Option<Body>,
        deadline: Instant,
        is_patient: bool,
    ) -> Result<Answered, CallError> {
        self.deliver_exchange(request, body, deadline, Patience::of(is_patient))
            .await
    }

    async fn deliver_exchange(
        &self,
        mut request: CallRequest,
        body: Option<Body>,
        deadline: Instant,
        patience: Patience,
    ) -> Result<Answered, CallError> {
        request.check()?;
        let shard = self.shard_of(&request.target, deadline).await?;
        let offer = body.map(Offer::new);
        let Some(mut search) = self.search(&mut request)? else {
            return self
                .exchange_with(To::actor(shard, &request), &request, (deadline, patience), offer)
                .await
                .into_result();
        };
        loop {
            let to = self.stop_of(&search, shard, &request);
            let patience = (deadline, search.patience(patience));
            let called = self.exchange_with(to, &request, patience, offer.clone()).await;
            if let Some(result) = self.follow(&mut search, &mut request, called, deadline).await {
                return result.into_result();
            }
        }
    }

    /// Sends a raw HTTP request to the owner of a shard.
    async fn exchange_with(
        &self,
        to: To<'_>,
        request: &CallRequest,
        (deadline, patience): (Instant, Patience),
        offer: Option<Offer>,
    ) -> CallResponse<Answered> {
        self.route(
            to,
            (deadline, patience),
            &mut None,
            None,
            |node, shard, is_unsure| {
                let kind = if is_aimed(request, shard) {
                    kind::AIMED_HTTP
                } else {
                    kind::HTTP
                };
                let local = self.inner.local.as_ref().filter(|l| l.node() == node).cloned();
                let request = if is_unsure {
                    request.as_uncertain_retry()
                } else {
                    request.clone()
                };
                let (encoded, offer) = (encode_for(shard, &request), offer.clone());
                async move {
                    let answered = match local {
                        Some(local) => {
                            let body = offer.as_ref().map(Offer::body);
                            Ok(local.exchange(request, body, deadline).await.into())
                        }
                        None => {
                            let header = (kind, encoded);
                            self.remote_exchange(node, header, offer.clone(), deadline).await
                        }
                    };
                    if !offer.is_some_and(|offer| offer.is_touched()) {
                        return answered;
                    }
                    let response = answered.unwrap_or_else(|failure| CallResponse::failed(failure.error));
                    Ok(response.map_err(|error| CallError::Failed(error.into_actor_error())))
                }
            },
        )
        .await
    }

    async fn remote_exchange(
        &self,
        node: NodeId,
        (kind, request): (u8, Bytes),
        offer: Option<Offer>,
        deadline: Instant,
    ) -> Attempt<Answered> {
        let until = deadline.min(Instant::now() + STREAM_WAIT);
        let exchange = loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self
                .inner
                .transport
                .exchange(node, kind, request.clone(), left)
                .await
            {
                Err(TransportError::Overloaded { .. }) if Instant::now() + STREAM_AGAIN < until => {
                    tokio::time::sleep(STREAM_AGAIN).await
                }
                other => break other,
            }
        };
        let exchange = exchange.map_err(|error| match error {
            TransportError::Overloaded { what, limit, .. } => {
                let (what, limit) = (format!("{what} towards node {node}"), limit as u64);
                // As the error of an actor, it is not retried.
                Failure::from(CallError::from(
                    CallError::Overloaded { what, limit }.into_actor_error(),
                ))
            }
            error => Failure::of_transport(&self.inner.known, node, error),
        })?;
        let silence = exchange.silence();
        let (out, input) = exchange.split();
        let perhaps = |reason: String| {
            Failure::from(CallError::Perhaps {
                reason: format!("node {node}: {reason}"),
            })
        };
        let far = self
            .inner
            .transport
            .is_far(node)
            .then(|| self.inner.far_uploads.clone());
        let head = tokio::select! {
            biased;
            head = Wire::new(out, input, offer, far).head() => head,
            () = silence => Err("no sign of life".into()),
            () = tokio::time::sleep_until(deadline) => return Err(perhaps("no answer before the timeout".into())),
        };
        match head {
            Ok(outcome) => Ok(outcome.into()),
            Err(reason) => {
                self.inner.known.suspect(node);
                Err(perhaps(reason))
            }
        }
    }
}
