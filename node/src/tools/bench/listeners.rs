//! WebSockets that subscribe to an event, and count it. One that is closed stays closed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clinch_harness::load::Stream;
use futures_util::{SinkExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use super::caller::{OPENING_MAX, Target};
use super::mix::Listen;
use super::template::Draw;

/// The time for subscriptions to arrive, and for the last events.
const SETTLE: Duration = Duration::from_millis(300);

/// What the connections of one section `[[listen]]` have got.
#[derive(Clone, Default, Serialize)]
pub(super) struct Heard {
    pub(super) name: String,
    pub(super) connections: u16,
    pub(super) events: u64,
    pub(super) closed: u16,
    /// Why the first one was closed.
    pub(super) reason: Option<String>,
}

#[derive(Default)]
pub(super) struct Listeners {
    tasks: JoinSet<()>,
    heard: Vec<Arc<Mutex<Heard>>>,
}

impl Listeners {
    pub(super) async fn connect(target: &Target, timeout: Duration) -> anyhow::Result<Self> {
        let mut all = Self::default();
        for listen in &target.mix.listens {
            let heard = Arc::new(Mutex::new(Heard {
                name: listen.name.clone(),
                connections: listen.connections,
                ..Heard::default()
            }));
            let open = async |number| {
                tokio::time::timeout(timeout, Box::pin(subscribe(target, listen, number))).await?
            };
            let mut sockets = stream::iter(0..listen.connections)
                .map(open)
                .buffer_unordered(OPENING_MAX);
            while let Some(socket) = sockets.next().await {
                let socket = socket.with_context(|| {
                    format!(
                        "no load was started, because a listener of {} cannot connect",
                        listen.name
                    )
                })?;
                all.tasks.spawn(count(socket, heard.clone()));
            }
            all.heard.push(heard);
            tokio::time::sleep(SETTLE).await;
        }
        Ok(all)
    }

    pub(super) async fn finish(self) -> Vec<Heard> {
        if !self.heard.is_empty() {
            tokio::time::sleep(SETTLE).await;
        }
        self.heard.iter().map(|heard| heard.lock().clone()).collect()
    }
}

async fn subscribe(target: &Target, listen: &Listen, number: u16) -> anyhow::Result<WebSocketStream<Stream>> {
    let stream = (target.http)(number.into())?
        .into_stream()
        .await
        .map_err(|failure| anyhow!(failure.text))?;
    let gateway: http::Uri = target.gateways[usize::from(number) % target.gateways.len()].parse()?;
    let path = listen.request.uri(&mut Draw {
        keys: &listen.keys,
        key: u64::from(number) % listen.keys.count,
        earlier: number.into(),
        rng: &mut rand::make_rng::<StdRng>(),
    })?;
    let url = format!("ws://{}{path}", gateway.authority().context("no host")?);
    let mut request = ClientRequestBuilder::new(url.parse()?)
        .with_sub_protocol("rivet")
        .with_sub_protocol("rivet_encoding.json");
    if let (_, _, Some(token)) = target.client.parts() {
        request = request.with_header("authorization", format!("Bearer {token}"));
    }
    let (mut socket, _) = client_async_with_config(
        request,
        stream,
        Some(WebSocketConfig::default().read_buffer_size(4096)),
    )
    .await?;
    until(&mut socket, "Init").await?;
    let subscription = json!({ "body": { "tag": "SubscriptionRequest", "val": { "eventName": listen.event, "subscribe": true } } });
    socket.send(Message::text(subscription.to_string())).await?;
    Ok(socket)
}

/// Waits for a message with this tag.
async fn until(socket: &mut WebSocketStream<Stream>, tag: &str) -> anyhow::Result<()> {
    loop {
        match socket.next().await.context("the connection has ended")?? {
            Message::Close(frame) => bail!("closed: {}", frame.map(|frame| frame.reason).unwrap_or_default()),
            Message::Ping(_) | Message::Pong(_) => {}
            message => match &serde_json::from_slice::<Value>(&message.into_data())?["body"] {
                body if body["tag"] == tag => return Ok(()),
                body if body["tag"] == "Error" => bail!("{}", body["val"]),
                _ => {}
            },
        }
    }
}

async fn count(mut socket: WebSocketStream<Stream>, heard: Arc<Mutex<Heard>>) {
    let error = loop {
        match until(&mut socket, "Event").await {
            Ok(()) => heard.lock().events += 1,
            Err(error) => break error,
        }
    };
    let mut heard = heard.lock();
    heard.closed += 1;
    heard.reason.get_or_insert_with(|| error.to_string());
}
