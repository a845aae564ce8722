//! A connection to an actor as its client sees it: actions over the connection, and subscribed events.
//!
//! Invariant: events arrive in the order of the actor's history, without duplicates, and without gaps until the
//! connection ends. Events that an action caused arrive before the action's reply.
//! Not here: connections as their actor sees them (`context::conn`), sockets of protocol clients (gateway).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use clinch_types::{
    ActorId, CallOp, CallReply, ClientContext, ConnId, ConnItem, ConnKind, ConnReply, Epoch, Polled,
    Reaction, Target, codec, group, planted,
};
use futures_util::stream::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::{
    Actor, Answered, Body, BoxFuture, Caller, EmittedBy, Error, Event, Frame, OutgoingCall, RawHandle,
};

/// Timeout of one poll for events. The owner answers within ten seconds, and may move meanwhile.
const POLL_MAX: Duration = Duration::from_secs(25);
/// After this time without an answer the status becomes [`ConnStatus::Reconnecting`].
const LATE: Duration = Duration::from_secs(12);
/// Pause before a failed poll is repeated.
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// How long a connection survives while no owner can be found.
const OWNERLESS_MAX: Duration = Duration::from_secs(60);
/// Maximum unread events per event name. At this limit the connection stops polling until they are read.
const UNREAD_MAX: usize = 1024;
/// Maximum bytes of events kept for a first reader, over all event names.
const UNCLAIMED_BYTES_MAX: usize = 4 << 20;

/// An open connection to an actor. It dereferences to the actor's handle, whose calls then travel over the connection.
/// Dropping it closes the connection.
///
/// The connection survives a change of the actor's owner: the new owner sends the events that were not yet received.
/// When the connection has ended, event streams end and calls fail. [`Connection::ended`] returns the reason; connect
/// again.
pub struct Connection<A: Actor> {
    handle: A::Handle,
    shared: Arc<Shared>,
    _open: oneshot::Sender<()>,
}

/// Events of one type, in order, until the connection ends. Keep reading them: at 1,024 unread events of one name the
/// connection stops polling, and a connection that lags further than the actor buffers for it is closed.
pub struct Events<E> {
    received: mpsc::Receiver<Vec<u8>>,
    event: PhantomData<fn() -> E>,
}

/// The progress of a connection.
#[derive(Debug, Clone, Default)]
struct Progress {
    /// Items up to this version have been delivered to their readers.
    seen: u64,
    /// A reader's buffer is full. Replies no longer wait for the events before them.
    stuck: bool,
    /// The reason of the end, once the connection has ended.
    ended: Option<Error>,
}

/// The readers of events, by event name.
#[derive(Default)]
struct Readers {
    of: BTreeMap<String, Vec<mpsc::Sender<Vec<u8>>>>,
    /// Names whose readers are all gone. Further events of these names are discarded.
    past: BTreeSet<String>,
    /// Events sent to this connection only, which have no reader yet. The first reader of the name gets them.
    unclaimed: VecDeque<(String, Vec<u8>)>,
    unclaimed_bytes: usize,
}

impl Readers {
    /// Adds a reader and passes it the events kept for it.
    fn add(&mut self, name: &str, reader: mpsc::Sender<Vec<u8>>) {
        let kept = &mut self.unclaimed_bytes;
        self.unclaimed.retain(|(of, args)| {
            // The channel has room: no more events than its capacity are kept.
            let claimed = of == name && reader.try_send(args.clone()).is_ok();
            *kept -= if claimed { args.len() } else { 0 };
            !claimed
        });
        self.past.remove(name);
        self.of.entry(name.to_owned()).or_default().push(reader);
    }

    /// The current readers of an event. `None` if there are none; if the event never had a reader, it is kept.
    fn claim(&mut self, name: &str, args: &[u8]) -> Option<Vec<mpsc::Sender<Vec<u8>>>> {
        let Some(readers) = self.of.get_mut(name) else {
            if self.past.contains(name) {
                return None;
            }
            let bytes = self.unclaimed_bytes + args.len();
            if self.unclaimed.len() < UNREAD_MAX && bytes <= UNCLAIMED_BYTES_MAX {
                self.unclaimed_bytes = bytes;
                self.unclaimed.push_back((name.to_owned(), args.to_vec()));
            } else {
                tracing::debug!(name, "discarded an event without a reader");
            }
            return None;
        };
        readers.retain(|reader| !reader.is_closed());
        Some(readers.clone())
    }

    /// Removes the name if all its readers are gone. Returns whether it did.
    fn forget(&mut self, name: &str) -> bool {
        let unread = |readers: &Vec<mpsc::Sender<_>>| readers.iter().all(mpsc::Sender::is_closed);
        let is_past = self.of.get(name).is_some_and(unread) && self.of.remove(name).is_some();
        if is_past {
            self.past.insert(name.to_owned());
        }
        is_past
    }
}

/// The status of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ConnStatus {
    /// The actor's owner answers.
    #[default]
    Connected,
    /// The owner does not answer and is looked for. Events that the actor sends meanwhile are delivered afterwards.
    Reconnecting,
    /// The connection has ended. [`Connection::ended`] returns the reason.
    Ended,
}

/// State shared by a connection and the task that polls its events.
pub(crate) struct Shared {
    caller: Arc<dyn Caller>,
    actor: ActorId,
    pub(crate) conn: ConnId,
    readers: Mutex<Readers>,
    /// The reader of messages, for a raw WebSocket.
    messages: Mutex<Option<mpsc::Sender<Frame>>>,
    /// The connection parameters.
    params: Option<Bytes>,
    /// Serializes changes of subscriptions: calls may overtake each other.
    subscribing: tokio::sync::Mutex<()>,
    progress: watch::Sender<Progress>,
    pub(crate) status: watch::Sender<ConnStatus>,
}

impl<A: Actor> Connection<A> {
    /// Connects through a handle. The handle's parameters are passed to the connection hooks. Generated handles have
    /// `connect()`.
    ///
    /// # Errors
    /// The error of a connection hook, or any error of a call; `actor.not_supported` over a transport without
    /// connections (HTTP).
    pub async fn open(handle: &RawHandle) -> Result<Self, Error> {
        let (shared, open) = Shared::open(handle, ConnKind::Events, String::new(), None).await?;
        let over: Arc<dyn Caller> = Arc::new(Over(shared.clone()));
        let handle = RawHandle::new(over, Target::Id(shared.actor));
        Ok(Self {
            handle: A::Handle::from(handle),
            shared,
            _open: open,
        })
    }

    /// The connection id, the same as the actor's `conn.id()`.
    pub fn id(&self) -> ConnId {
        self.shared.conn
    }

    /// Subscribes to an event: delivers the events of turns that commit from now on. The first reader of an event also
    /// gets earlier events that the actor sent to this connection only. Of those, the first 1,024 events and 4 MiB are
    /// kept, over all event names without a reader.
    ///
    /// # Errors
    /// `event.forbidden` where `can_subscribe` refuses, or any error of a call.
    pub async fn on<E: EmittedBy<A>>(&self) -> Result<Events<E>, Error> {
        let (sender, received) = mpsc::channel(UNREAD_MAX);
        let name = E::NAME.to_owned();
        let _alone = self.shared.subscribing.lock().await;
        // Register first: an event may arrive before the answer.
        self.shared.readers.lock().add(&name, sender);
        self.shared.subscribe(name, true).await?;
        Ok(Events {
            received,
            event: PhantomData,
        })
    }

    /// The current status and its changes.
    pub fn status(&self) -> watch::Receiver<ConnStatus> {
        self.shared.status.subscribe()
    }

    /// Waits for the end of the connection and returns its reason.
    pub async fn ended(&self) -> Error {
        self.shared.ended().await
    }
}

impl<A: Actor> Deref for Connection<A> {
    type Target = A::Handle;

    fn deref(&self) -> &A::Handle {
        &self.handle
    }
}

impl<E: Event> Events<E> {
    /// Returns the next event; `None` when the connection has ended.
    ///
    /// # Errors
    /// `actor.invalid_request` when the event does not fit its type: the actor has another version of the type.
    pub async fn next(&mut self) -> Option<Result<E, Error>> {
        StreamExt::next(self).await
    }
}

impl<E: Event> Stream for Events<E> {
    type Item = Result<E, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let args = std::task::ready!(self.received.poll_recv(cx));
        Poll::Ready(args.map(|args| E::decode_args(&args)))
    }
}

fn gone() -> Error {
    Error::new(
        group::ACTOR,
        "connection_closed",
        "the connection was closed by this side",
    )
}

impl Shared {
    /// Opens a connection and polls its events until the sender is dropped.
    pub(crate) async fn open(
        handle: &RawHandle,
        kind: ConnKind,
        path: String,
        messages: Option<mpsc::Sender<Frame>>,
    ) -> Result<(Arc<Self>, oneshot::Sender<()>), Error> {
        let (caller, conn) = handle.line()?;
        let reply = handle.connect_call(CallOp::Connect { conn, kind, path }).await?;
        let shared = Arc::new(Self {
            caller,
            actor: reply.meta.actor,
            conn,
            readers: Mutex::default(),
            messages: Mutex::new(messages),
            params: handle.params().cloned(),
            subscribing: tokio::sync::Mutex::default(),
            progress: watch::Sender::new(Progress::default()),
            status: watch::Sender::default(),
        });
        let (open, closed) = oneshot::channel();
        tokio::spawn(follow(shared.clone(), closed));
        Ok((shared, open))
    }

    /// Waits for the end and returns its reason.
    pub(crate) async fn ended(&self) -> Error {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|progress| progress.ended.is_some()).await;
        ended
            .ok()
            .and_then(|progress| progress.ended.clone())
            .unwrap_or_else(gone)
    }

    pub(crate) fn call(
        &self,
        op: CallOp,
        timeout: Option<Duration>,
    ) -> BoxFuture<'static, Result<CallReply, Error>> {
        self.caller.call(OutgoingCall {
            timeout,
            ..OutgoingCall::new(Target::Id(self.actor), op)
        })
    }

    async fn subscribe(&self, event: String, on: bool) -> Result<(), Error> {
        let conn = self.conn;
        self.call(CallOp::Subscribe { conn, event, on }, None)
            .await
            .map(drop)
    }

    /// Polls for the next items until the owner answers.
    async fn poll(&self, seen: u64, epoch: Epoch) -> Result<Polled, Error> {
        let begun = Instant::now();
        loop {
            let conn = self.conn;
            let mut asked = self.call(CallOp::Poll { conn, seen, epoch }, Some(POLL_MAX));
            let answer = match tokio::time::timeout(LATE, &mut asked).await {
                Ok(answer) => answer,
                Err(_) => {
                    self.becomes(ConnStatus::Reconnecting);
                    asked.await
                }
            };
            let error = match answer {
                Ok(reply) => {
                    self.becomes(ConnStatus::Connected);
                    return codec::decode(&reply.output).map_err(Error::internal);
                }
                Err(error) => error,
            };
            if error.reaction() == Reaction::Final || begun.elapsed() > OWNERLESS_MAX {
                return Err(error);
            }
            self.becomes(ConnStatus::Reconnecting);
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

    fn becomes(&self, status: ConnStatus) {
        let status_now = &self.status;
        status_now.send_if_modified(|now| std::mem::replace(now, status) != status);
    }

    /// Ends a subscription that has no reader left.
    async fn unsubscribe(&self, name: String) {
        let _alone = self.subscribing.lock().await;
        if self.readers.lock().forget(&name) {
            // A failure is harmless: the events are then discarded here.
            let _ = self.subscribe(name, false).await;
        }
    }

    /// Passes an event to its readers.
    async fn hand_over(&self, name: String, args: Vec<u8>) {
        let Some(readers) = self.readers.lock().claim(&name, &args) else {
            return;
        };
        if readers.is_empty() {
            return self.unsubscribe(name).await;
        }
        for reader in readers {
            if let Err(mpsc::error::TrySendError::Full(args)) = reader.try_send(args.clone()) {
                self.progress.send_modify(|progress| progress.stuck = true);
                // The reader may have been dropped meanwhile.
                let _ = reader.send(args).await;
                self.progress.send_modify(|progress| progress.stuck = false);
            }
        }
    }

    /// Passes a message of a raw WebSocket to its reader.
    async fn message(&self, text: bool, data: Vec<u8>) {
        let Some(reader) = self.messages.lock().clone() else {
            return;
        };
        let frame = if text {
            // The owner has checked that the data is valid UTF-8.
            Frame::Text(String::from_utf8_lossy(&data).into_owned())
        } else {
            Frame::Binary(data.into())
        };
        // The reader may have been dropped meanwhile.
        let _ = reader.send(frame).await;
    }

    /// Processes the items of an answer. Returns the reason when the connection has ended.
    async fn take(&self, polled: Polled, seen: &mut u64) -> Option<Error> {
        let before = *seen;
        for (version, item) in polled.items {
            // The new owner repeated an item that was already delivered.
            if version <= before {
                continue;
            }
            *seen = version;
            match item {
                ConnItem::Event { name, args } => self.hand_over(name, args).await,
                ConnItem::Message { text, data } => self.message(text, data).await,
                ConnItem::Close { code, reason } => {
                    let closed = Error::new(group::ACTOR, "connection_closed", reason);
                    return Some(closed.with("closeCode", code));
                }
            }
        }
        let seen = *seen;
        self.progress
            .send_if_modified(|progress| std::mem::replace(&mut progress.seen, seen) != seen);
        None
    }
}

/// Delivers events to their readers until the connection ends, or `closed` reports that its handle was dropped.
async fn follow(shared: Arc<Shared>, mut closed: oneshot::Receiver<()>) {
    let (mut seen, mut epoch) = (0, Epoch(0));
    let ended = loop {
        let step = async {
            let polled = shared.poll(seen, epoch).await?;
            if planted!("resume-skips") && epoch != Epoch(0) && epoch != polled.epoch {
                seen = polled.items.last().map_or(seen, |(version, _)| *version);
            }
            epoch = polled.epoch;
            Ok(shared.take(polled, &mut seen).await)
        };
        tokio::select! {
            biased;
            _ = &mut closed => break None,
            taken = step => match taken {
                Ok(None) => {}
                Ok(Some(reason)) | Err(reason) => break Some(reason),
            }
        }
    };
    let tell = ended.is_none();
    shared
        .progress
        .send_modify(|progress| progress.ended = Some(ended.unwrap_or_else(gone)));
    shared.becomes(ConnStatus::Ended);
    shared.readers.lock().of.clear();
    shared.messages.lock().take();
    if tell {
        let conn = shared.conn;
        if let Err(error) = shared.call(CallOp::Disconnect { conn }, Some(POLL_MAX)).await {
            tracing::info!(%conn, %error, "could not tell the actor that a connection has ended");
        }
    }
}

/// Carries calls over a connection.
struct Over(Arc<Shared>);

impl Caller for Over {
    fn call(&self, mut call: OutgoingCall) -> BoxFuture<'static, Result<CallReply, Error>> {
        if !matches!(call.op, CallOp::Action { .. }) {
            return self.0.caller.call(call);
        }
        let shared = self.0.clone();
        call.client = Some(Box::new(ClientContext {
            conn: Some(shared.conn),
            headers: Vec::new(),
            may_call_internal: true,
        }));
        Box::pin(async move {
            let mut reply = shared.caller.call(call).await?;
            let ConnReply { after, output } = codec::decode(&reply.output).map_err(Error::internal)?;
            reply.output = output;
            let mut progress = shared.progress.subscribe();
            // The end of the connection also ends this wait. The action has been executed.
            let _ = progress
                .wait_for(|progress| progress.seen >= after || progress.stuck || progress.ended.is_some())
                .await;
            Ok(reply)
        })
    }

    /// A raw request is a connection of its own. It has this connection's parameters, since it comes from the same
    /// client.
    fn exchange(
        &self,
        mut call: OutgoingCall,
        body: Option<Body>,
    ) -> BoxFuture<'static, Result<Answered, Error>> {
        call.params = call.params.or_else(|| self.0.params.clone());
        self.0.caller.exchange(call, body)
    }
}

/// The error of transports that do not support connections.
pub(crate) fn no_connections() -> Error {
    let message = "connections are not supported here: use a client over QUIC, or a client of the protocol";
    Error::new(group::ACTOR, "not_supported", message)
}
