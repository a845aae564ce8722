//! The socket of a runner while it is open: reading, writing and pings.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_types::ActorId;
use futures_util::{FutureExt as _, Sink, SinkExt as _, Stream, StreamExt as _};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::MissedTickBehavior;

use super::actor::Work;
use super::{Leaving, Socket, lost_after, moving, probe};
use crate::pools::residency;
use crate::protocol::{Close, FromRunner, KvAnswer, Output, SqliteAnswer, ToRunner};
use crate::tunnel::Share;

/// Bytes of a runner's messages that may wait for storage actors and links, and what a message counts at least.
const WAITING_BYTES: usize = 128 << 20;
const MESSAGE_BYTES_MIN: usize = 1 << 10;
/// Time between two pings. A runner stops its actors if it reconnects and the last one is older than [`lost_after`].
const PING: Duration = Duration::from_millis(400);
/// Pings without an answer after which a runner gets no actors, and after which its socket is closed: 2 s and 10 s.
const SILENT_PINGS: u32 = 5;
const LOST_PINGS: u32 = 25;

/// What the reader tells the pings.
#[derive(Default)]
struct Heard {
    unanswered: AtomicU32,
    /// The socket is not read, so silence does not count.
    is_paused: AtomicBool,
}

pub(super) async fn run(
    socket: &Arc<Socket>,
    messages: &mut (impl Stream<Item = Result<Bytes, Close>> + Unpin),
    sink: &mut (impl Sink<Bytes> + Unpin),
    unsent: mpsc::Receiver<Vec<u8>>,
) -> Close {
    const { assert!(PING.as_millis() * 2 < lost_after(false).as_millis()) };
    let heard = Heard::default();
    let gone = || Close::new(1000, "the connection has ended");
    let close = tokio::select! {
        biased;
        () = socket.closed.cancelled() => gone(),
        _ = write(sink, unsent) => gone(),
        close = ping(socket, &heard) => close,
        close = read(socket, messages, &heard) => close.unwrap_or_else(gone),
        _ = Box::pin(moving::watch_other_runners(socket)) => gone(),
        _ = Box::pin(moving::move_actors_away(socket)) => gone(),
        never = Box::pin(moving::spread(socket)) => match never {},
        never = Box::pin(residency::record(&socket.runners, &socket.info)) => match never {},
        close = Box::pin(probe::until_blocked(socket)) => close,
    };
    socket.state.lock().close.get_or_insert(close).clone()
}

async fn write(sink: &mut (impl Sink<Bytes> + Unpin), mut unsent: mpsc::Receiver<Vec<u8>>) -> Option<()> {
    loop {
        let mut next = Some(unsent.recv().await?);
        while let Some(message) = next {
            sink.feed(message.into()).await.ok()?;
            next = unsent.try_recv().ok();
        }
        sink.flush().await.ok()?;
    }
}

/// Counts pings and not time, so that a node that was paused does not give up its runners.
async fn ping(socket: &Socket, heard: &Heard) -> Close {
    let mut pings = tokio::time::interval(PING);
    pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        pings.tick().await;
        let step = u32::from(!heard.is_paused.load(Ordering::Relaxed));
        let unanswered = heard.unanswered.fetch_add(step, Ordering::Relaxed);
        if unanswered >= LOST_PINGS {
            return Close::new(1011, "ws.timed_out");
        }
        let is_silent = unanswered >= SILENT_PINGS;
        if std::mem::replace(&mut socket.state.lock().is_silent, is_silent) != is_silent {
            socket.runners.sockets.publish(&socket.runners.directory);
        }
        let ping = ToRunner::Ping(socket.runners.clock.wall().0.cast_signed());
        // A full queue is being written, or the runner is frozen.
        drop(socket.to_runner.try_send(ping.encode(socket.protocol)));
    }
}

/// RivetKit writes the copies of an event one by one. If each few were passed on at once, they would take a wake-up, a confirmation and
/// a packet of their own.
#[derive(Default)]
struct Copies {
    /// The tunnel, the length and the last bytes of the last message to a client.
    last: (u64, usize, [u8; 16]),
    /// How many in a row were alike, and for different clients.
    row: u32,
}

impl Copies {
    const ROW_MIN: u32 = 32;
    const PAUSE: Duration = Duration::from_millis(1);

    fn count(&mut self, message: &FromRunner) {
        let row = std::mem::take(&mut self.row);
        if let FromRunner::Tunnel(id, Output::Message(frame)) = message {
            let this = (
                id.0,
                frame.data.len(),
                frame.data.last_chunk().copied().unwrap_or_default(),
            );
            let last = std::mem::replace(&mut self.last, this);
            if last.0 != this.0 && (last.1, last.2) == (this.1, this.2) {
                self.row = row.saturating_add(1);
            }
        }
    }

    /// The next message of the runner. Amid copies, it pauses when the socket is empty.
    async fn next<S: Stream + Unpin>(&mut self, messages: &mut S) -> Option<S::Item> {
        if self.row >= Self::ROW_MIN {
            // When the task's budget is used up, a full socket would seem empty.
            if let Some(ready) = tokio::task::coop::unconstrained(messages.next()).now_or_never() {
                return ready;
            }
            self.row = 0;
            tokio::time::sleep(Self::PAUSE).await;
        }
        messages.next().await
    }
}

async fn read(
    socket: &Arc<Socket>,
    messages: &mut (impl Stream<Item = Result<Bytes, Close>> + Unpin),
    heard: &Heard,
) -> Option<Close> {
    let room = Arc::new(Semaphore::new(WAITING_BYTES));
    let mut copies = Copies::default();
    loop {
        let bytes = match copies.next(messages).await? {
            Ok(bytes) => bytes,
            Err(close) => return Some(close),
        };
        heard.unanswered.store(0, Ordering::Relaxed);
        let message = match FromRunner::decode(socket.protocol, &bytes) {
            Ok(message) => message,
            Err(error) => {
                tracing::warn!(runner = socket.info.key, %error, "a runner has sent a malformed message: its socket is closed");
                return Some(Close::new(1011, format!("ws.invalid_packet#{error}")));
            }
        };
        copies.count(&message);
        let cost = match &message {
            FromRunner::Events(events) => events.len() * MESSAGE_BYTES_MIN,
            FromRunner::Sql { op, .. } => bytes.len() + op.overhead(),
            _ => 0,
        };
        let cost = cost.max(bytes.len()).clamp(MESSAGE_BYTES_MIN, WAITING_BYTES);
        heard.is_paused.store(true, Ordering::Relaxed);
        let share = room.clone().acquire_many_owned(cost as u32).await.ok()?;
        heard.is_paused.store(false, Ordering::Relaxed);
        if let Some(refusal) = route(socket, message, Some(Arc::new(share))) {
            socket.send(&refusal).await;
        }
    }
}

/// Passes a message to its actor. Returns the answer if there is none.
fn route(socket: &Arc<Socket>, message: FromRunner, share: Share) -> Option<ToRunner> {
    let give = |actor: &str, work| socket.give(actor.parse::<ActorId>().ok()?, true, work).map(drop);
    let unknown = || "there is no such actor".to_owned();
    let refuse =
        |request, code, message| Some(ToRunner::Sqlite(request, SqliteAnswer::Error { code, message }));
    match message {
        FromRunner::Hello { .. } | FromRunner::AckCommands | FromRunner::Pong => {}
        FromRunner::Stopping => socket.leave(Leaving::Stopping),
        FromRunner::Events(events) => {
            for (at, event) in events {
                give(
                    &at.actor,
                    Work::Event(at.generation, at.index, event, share.clone()),
                );
            }
        }
        FromRunner::Tunnel(id, output) => {
            let mut state = socket.state.lock();
            state.answers += u64::from(matches!(&output, Output::Response(head) if head.status < 400));
            state.tunnels.get(&id)?.give(Work::Output(id, output, share));
        }
        FromRunner::Kv { actor, request, op } => {
            if give(&actor, Work::Kv(request, op, share)).is_none() {
                return Some(ToRunner::Kv(request, KvAnswer::Error(unknown())));
            }
        }
        FromRunner::Sqlite {
            actor,
            generation,
            request,
            op,
        } => {
            let generation = generation.map(|generation| u32::try_from(generation).unwrap_or(u32::MAX));
            if give(&actor, Work::Sqlite(generation, request, op, share)).is_none() {
                return refuse(request, "invalid_request", unknown());
            }
        }
        FromRunner::Sql {
            actor,
            generation,
            request,
            op,
        } => {
            let generation = u32::try_from(generation).unwrap_or(u32::MAX);
            if give(&actor, Work::Sql(generation, request, op, share)).is_none() {
                return refuse(request, "invalid_request", unknown());
            }
        }
    }
    None
}
