//! Counts the spans that a collector rejects in an answer that is otherwise a success. The exporter does not tell of them.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use metrics::counter;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;

use super::metric_names::SPANS_DROPPED;

/// A client that reads the answers of the collector.
#[derive(Debug)]
pub(super) struct CountingRejections<C> {
    client: C,
    /// Only the first rejection is logged.
    has_warned: AtomicBool,
}

impl<C> CountingRejections<C> {
    pub(super) fn new(client: C) -> Self {
        let has_warned = AtomicBool::new(false);
        Self { client, has_warned }
    }
}

impl<C: HttpClient> HttpClient for CountingRejections<C> {
    fn send_bytes<'a, 'call>(
        &'a self,
        request: Request<Bytes>,
    ) -> BoxFuture<'call, Result<Response<Bytes>, HttpError>>
    where
        'a: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let response = self.client.send_bytes(request).await?;
            if response.status().is_success()
                && let Ok(answer) = ExportTraceServiceResponse::decode(response.body().clone())
                && let Some(part) = answer.partial_success.filter(|part| part.rejected_spans > 0)
            {
                counter!(SPANS_DROPPED).increment(part.rejected_spans.unsigned_abs());
                if !self.has_warned.swap(true, Ordering::Relaxed) {
                    let reason: String = part.error_message.chars().take(400).collect();
                    crate::warn!(reason, "the collector rejects some spans");
                }
            }
            Ok(response)
        })
    }
}
