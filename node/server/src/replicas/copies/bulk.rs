//! Requests whose answers may be large: pages of a copy, and what a lost region has. Each travels in an exchange, which has the lowest
//! priority and a stream of its own. On the stream of `Class::Control`, heartbeats would wait behind it.
//!
//! The answer is one encoded `Result`: its bytes, or the reason of a refusal.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use clinch_transport::{InboundExchange, Transport};
use clinch_types::{NodeId, codec, limits};
use tokio::time::timeout;

/// Asks a node. `patience` is the longest pause: an answer that keeps arriving may take any time.
pub(crate) async fn ask(
    transport: &Transport,
    node: NodeId,
    (kind, body): (u8, Bytes),
    patience: Duration,
) -> anyhow::Result<Bytes> {
    let (_out, mut input) = transport.exchange(node, kind, body, patience).await?.split();
    let mut answer = Vec::new();
    loop {
        let read = timeout(patience, input.read()).await;
        match read.with_context(|| format!("node {node} has sent nothing for {patience:?}"))? {
            Ok(Some(bytes)) => answer.extend_from_slice(&bytes),
            Ok(None) => break,
            Err(error) => return Err(error.into()),
        }
        ensure!(
            answer.len() <= limits::FRAME_MAX,
            "the answer of node {node} is longer than a frame"
        );
    }
    let answer: Result<Vec<u8>, String> = codec::decode(&answer)?;
    answer
        .map(Bytes::from)
        .map_err(|reason| anyhow!("node {node}: {reason}"))
}

/// Sends the answer to [`ask`].
pub(crate) async fn answer(inbound: InboundExchange, answer: anyhow::Result<Vec<u8>>) {
    let mut out = inbound.out;
    let sent = async {
        let answer = answer.map_err(|error| format!("{error:#}"));
        out.write(codec::encode(&answer)?.into()).await?;
        anyhow::Ok(out.finish().await?)
    };
    if let Err(error) = sent.await {
        crate::debug!(to = %inbound.from, %error, "an answer about a copy has not arrived");
    }
}
