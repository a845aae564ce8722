//! The WebSocket of the import's runner. It is never opened again: without it, the import ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use clinch_client::percent_encode;
use clinch_harness::load::{Http, Stream};
use futures_util::{SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use super::engine::{Engine, path};
use super::session::Session;
use super::wire::{self, Answer, FromEngine};
use crate::tools::import::draw;
use crate::tools::import::problem::{Problem, Result};

/// The engine sends a ping every 3 s.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long each step of leaving may take without progress.
const LEAVE_MAX: Duration = Duration::from_secs(5);
const LEAVE_LOOK: Duration = Duration::from_millis(20);
const MESSAGE_MAX: usize = 256 << 20;

#[derive(Default)]
struct Requests {
    last: u32,
    waiting: BTreeMap<u32, oneshot::Sender<Answer>>,
}

#[derive(Default)]
pub(super) struct Socket {
    session: Mutex<Session>,
    requests: Mutex<Requests>,
    has_output: Notify,
    must_close: Notify,
    /// Why it has ended.
    end: watch::Sender<Option<String>>,
    timeout: Duration,
}

impl Socket {
    pub(super) async fn connect(
        engine: &Engine,
        namespace: &str,
        pool: &str,
        names: &[&String],
    ) -> anyhow::Result<Arc<Self>> {
        let greet = async {
            let mut stream = Box::pin(dial(engine, namespace, pool)).await?;
            stream.send(Message::binary(wire::metadata(names))).await?;
            while !matches!(receive(&mut stream).await?, FromEngine::Init) {}
            anyhow::Ok(stream)
        };
        let stream = timeout(engine.timeout, greet).await.context("no answer")??;
        let socket = Arc::new(Self {
            timeout: engine.timeout,
            ..Self::default()
        });
        socket.session(|session| session.stops_at_once = engine.is_version_2);
        tokio::spawn(socket.clone().serve(stream));
        Ok(socket)
    }

    /// Uses the session, and sends what it has to say.
    pub(super) fn session<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let result = change(&mut self.session.lock());
        self.has_output.notify_one();
        result
    }

    /// Sends the request that `message` makes of its number.
    pub(super) async fn ask(&self, message: impl FnOnce(u32) -> Vec<u8>) -> Result<Answer> {
        let (sender, answer) = oneshot::channel();
        let number = {
            let Requests { last, waiting } = &mut *self.requests.lock();
            *last = last.wrapping_add(1);
            waiting.insert(*last, sender);
            *last
        };
        self.send(message(number));
        match self.while_open(timeout(self.timeout, answer)).await? {
            Ok(Ok(Answer::Error(error))) => {
                Err(Problem::Interrupted(format!("Rivet cannot read it: {error}")))
            }
            Ok(Ok(answer)) => Ok(answer),
            _ => Err(Problem::Interrupted(format!(
                "Rivet has not answered a read within {:?}: raise --timeout",
                self.timeout
            ))),
        }
    }

    pub(super) async fn while_open<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let mut end = self.end.subscribe();
        tokio::select! {
            biased;
            Ok(why) = end.wait_for(Option::is_some) => {
                Err(Problem::Fatal(format!("the connection to Rivet is lost: {}", why.as_deref().unwrap_or_default())))
            }
            output = work => Ok(output),
        }
    }

    /// Stops in order, as far as the engine answers.
    pub(super) async fn leave(&self) {
        // The engine would start an actor again whose sleep it has not seen yet.
        self.until(|session| !session.is_stopping_actors()).await;
        self.send(wire::STOPPING.to_vec());
        while let left @ 1.. = self.session(|session| session.running())
            && self.until(|session| session.running() < left).await
        {}
        self.must_close.notify_one();
        self.until(|_| false).await;
    }

    /// Whether the condition has become true in time, and before the end of the socket.
    async fn until(&self, condition: impl Fn(&mut Session) -> bool) -> bool {
        let wait = async {
            while !self.session(&condition) {
                tokio::time::sleep(LEAVE_LOOK).await;
            }
        };
        matches!(self.while_open(timeout(LEAVE_MAX, wait)).await, Ok(Ok(())))
    }

    fn send(&self, message: Vec<u8>) {
        self.session(|session| session.out.push(message));
    }

    async fn serve(self: Arc<Self>, stream: WebSocketStream<Stream>) {
        let (mut sink, mut source) = stream.split();
        let write = async {
            loop {
                tokio::select! {
                    biased;
                    () = self.has_output.notified() => {}
                    () = self.must_close.notified() => break,
                }
                let out = std::mem::take(&mut self.session.lock().out);
                for message in out {
                    sink.feed(Message::binary(message)).await?;
                }
                sink.flush().await?;
            }
            let frame = CloseFrame {
                code: CloseCode::Normal,
                reason: "envoy.shutdown".into(),
            };
            anyhow::Ok(sink.send(Message::Close(Some(frame))).await?)
        };
        let Err(error) = tokio::try_join!(self.read(&mut source), write);
        self.end.send_replace(Some(format!("{error:#}")));
    }

    async fn read(
        &self,
        source: &mut (impl futures_util::Stream<Item = Received> + Unpin),
    ) -> anyhow::Result<!> {
        loop {
            match receive(source).await? {
                FromEngine::Commands(commands) => self.session(|session| {
                    commands
                        .into_iter()
                        .for_each(|(at, command)| session.obey(at, command))
                }),
                FromEngine::Answer(number, answer) => {
                    if let Some(waiting) = self.requests.lock().waiting.remove(&number) {
                        drop(waiting.send(answer));
                    }
                }
                FromEngine::Request { tunnel, is_websocket } => self.send(wire::refuse(tunnel, is_websocket)),
                FromEngine::Ping(time) => self.send(wire::pong(time)),
                FromEngine::Init | FromEngine::Other => {}
            }
        }
    }
}

type Received = tungstenite::Result<Message>;

async fn receive(
    source: &mut (impl futures_util::Stream<Item = Received> + Unpin),
) -> anyhow::Result<FromEngine> {
    let next = timeout(SILENCE_MAX, source.next())
        .await
        .map_err(|_| anyhow!("it has sent nothing for {SILENCE_MAX:?}"))?;
    match next.context("it has ended")?? {
        Message::Binary(bytes) => wire::read(&bytes).context("it has sent an unknown message"),
        Message::Close(frame) => bail!(
            "closed with {}",
            frame.map(|frame| frame.reason).unwrap_or_default()
        ),
        _ => Ok(FromEngine::Other),
    }
}

async fn dial(engine: &Engine, namespace: &str, pool: &str) -> anyhow::Result<WebSocketStream<Stream>> {
    let (base, _, token) = engine.client.parts();
    let url: http::Uri = format!(
        "{}{}&pool_name={}&protocol_version={}&envoy_key=clinch-import-{:016x}&version=1",
        base.replacen("http", "ws", 1),
        path("/envoys/connect", namespace),
        percent_encode(pool),
        wire::VERSION,
        draw()
    )
    .parse()?;
    let tls = base
        .starts_with("https:")
        .then(|| Arc::new(engine.trust.tls_config(base)));
    let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
    let http = Http::new(
        &format!("{}:{port}", url.host().unwrap_or_default()),
        engine.timeout,
    )?;
    let stream = http
        .with_tls(tls)
        .into_stream()
        .await
        .map_err(|failure| anyhow!(failure.text))?;
    let mut request = ClientRequestBuilder::new(url).with_sub_protocol("rivet");
    if let Some(token) = token {
        request = request.with_sub_protocol(format!("rivet_token.{token}"));
    }
    let config = WebSocketConfig::default()
        .max_frame_size(Some(MESSAGE_MAX))
        .max_message_size(Some(MESSAGE_MAX));
    Ok(client_async_with_config(request, stream, Some(config)).await?.0)
}
