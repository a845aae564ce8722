//! The clients of rooms. They are the same for all systems, and check that they get each event once and in order.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use super::Size;
use crate::actors::{EVENT, ROOM};

/// Clients that open their first connection at once. After a kill, all do.
const OPENING: usize = 32;
/// The first pause of RivetKit's client before it connects again.
const BACKOFF: Duration = Duration::from_millis(250);
const WAIT_MAX: Duration = Duration::from_secs(90);

type Socket = WebSocketStream<TcpStream>;

/// What a client tells the bench.
enum News {
    Listens,
    Heard,
    Failed(anyhow::Error),
}

/// All clients of a run. Dropping it disconnects them.
pub(super) struct Clients {
    count: u32,
    /// Those of the last gateway, which is the one that may be killed.
    of_last: u32,
    news: mpsc::UnboundedReceiver<News>,
    shout: watch::Sender<()>,
    _tasks: JoinSet<()>,
}

impl Clients {
    /// Spreads the clients of each room over the gateways, and waits until all listen.
    pub(super) async fn open(gateways: &[String], prefix: &str, size: Size) -> anyhow::Result<Self> {
        let ((tell, news), shout) = (mpsc::unbounded_channel(), watch::Sender::new(()));
        let (mut tasks, opening, mut of_last) = (JoinSet::new(), Arc::new(Semaphore::new(OPENING)), 0);
        for place in 0..size.sockets as usize {
            for room in 0..size.rooms {
                let (at, last) = (place % gateways.len(), gateways.len() - 1);
                let spare = (at == last && last > 0).then(|| gateways[place % last].clone());
                of_last += u32::from(spare.is_some());
                let mut client = Client {
                    key: format!("{prefix}-{room}"),
                    tell: tell.clone(),
                    shout: (place == 0).then(|| shout.subscribe()),
                };
                let (gateway, opening) = (gateways[at].clone(), opening.clone());
                tasks.spawn(async move {
                    let Err(error) = client.run(&gateway, spare, &opening).await;
                    drop(client.tell.send(News::Failed(error)));
                });
            }
        }
        let mut clients = Self {
            count: size.all(),
            of_last,
            news,
            shout,
            _tasks: tasks,
        };
        clients
            .wait(size.all(), |news| matches!(news, News::Listens))
            .await?;
        Ok(clients)
    }

    /// Causes one event in each room, and waits until all clients have it.
    pub(super) async fn shout(&mut self) -> anyhow::Result<()> {
        self.shout.send_replace(());
        self.wait(self.count, |news| matches!(news, News::Heard)).await
    }

    /// Waits until the clients of the last gateway listen at the others.
    pub(super) async fn reconnected(&mut self) -> anyhow::Result<()> {
        self.wait(self.of_last, |news| matches!(news, News::Listens))
            .await
    }

    async fn wait(&mut self, count: u32, is_expected: fn(&News) -> bool) -> anyhow::Result<()> {
        for done in 0..count {
            match tokio::time::timeout(WAIT_MAX, self.news.recv()).await {
                Ok(Some(News::Failed(error))) => return Err(error),
                Ok(Some(news)) => ensure!(
                    is_expected(&news),
                    "a client has lost its connection, or got an event too many"
                ),
                _ => bail!("only {done} of {count} clients were served within {WAIT_MAX:?}"),
            }
        }
        Ok(())
    }
}

struct Client {
    key: String,
    tell: mpsc::UnboundedSender<News>,
    /// One client of each room causes its events.
    shout: Option<watch::Receiver<()>>,
}

impl Client {
    async fn run(&mut self, gateway: &str, spare: Option<String>, opening: &Semaphore) -> anyhow::Result<!> {
        let permit = opening.acquire().await?;
        let opened = self.connect(gateway).await?;
        drop(permit);
        let lost = self.listen(opened).await?;
        let spare = spare.ok_or(lost)?;
        loop {
            tokio::time::sleep(BACKOFF).await;
            if let Ok(opened) = self.connect(&spare).await {
                return Err(self.listen(opened).await?);
            }
        }
    }

    /// Subscribes, and returns the number of the last event before that.
    async fn connect(&self, gateway: &str) -> anyhow::Result<(Socket, u64)> {
        let address = gateway.trim_start_matches("http://");
        let query = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key";
        let mut request =
            format!("ws://{address}/gateway/{ROOM}/connect?{query}={}", self.key).into_client_request()?;
        request
            .headers_mut()
            .insert("sec-websocket-protocol", "rivet, rivet_encoding.json".parse()?);
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let config = WebSocketConfig::default().read_buffer_size(1 << 10);
        let (mut socket, _) = client_async_with_config(request, stream, Some(config)).await?;
        text(&mut socket).await?;
        socket
            .send(frame(
                "SubscriptionRequest",
                &json!({ "eventName": EVENT, "subscribe": true }),
            ))
            .await?;
        socket.send(action("told")).await?;
        let answer: serde_json::Value = serde_json::from_str(&text(&mut socket).await?)?;
        let told = answer["body"]["val"]["output"].as_u64();
        Ok((
            socket,
            told.with_context(|| format!("the room answers {answer}"))?,
        ))
    }

    /// Returns why the connection was lost. A wrong event is an error.
    async fn listen(&mut self, (mut socket, mut heard): (Socket, u64)) -> anyhow::Result<anyhow::Error> {
        drop(self.tell.send(News::Listens));
        loop {
            let read = tokio::select! {
                read = text(&mut socket) => read,
                Some(()) = async { self.shout.as_mut()?.changed().await.ok() } => {
                    socket.send(action("shout")).await?;
                    continue;
                }
            };
            match read {
                Ok(text) if text.contains("ActionResponse") => {}
                Ok(text) => {
                    heard += 1;
                    ensure!(
                        text.contains(&format!("{heard:016}")),
                        "{text} came instead of event {heard}"
                    );
                    drop(self.tell.send(News::Heard));
                }
                Err(lost) => return Ok(lost),
            }
        }
    }
}

fn frame(tag: &str, value: &serde_json::Value) -> Message {
    Message::text(json!({ "body": { "tag": tag, "val": value } }).to_string())
}

fn action(name: &str) -> Message {
    frame(
        "ActionRequest",
        &json!({ "id": ["$BigInt", "1"], "name": name, "args": [] }),
    )
}

async fn text(socket: &mut Socket) -> anyhow::Result<Utf8Bytes> {
    loop {
        match socket.next().await.context("a connection has ended")?? {
            Message::Text(text) => return Ok(text),
            Message::Close(frame) => bail!("a connection was closed: {frame:?}"),
            _ => {}
        }
    }
}
