//! A runner in Rust, durable or plain. It speaks the real protocol over a WebSocket to a node, and can go on at another node.
//!
//! The state of an actor is in each of three pages, which must agree. It names the increments that it has applied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use clinch::Node;
use futures_util::{SinkExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::ledger::Ledger;
use crate::wire::{self, In, Out};

pub(crate) const NAME: &str = "tally";
/// The key of the actor that never asks to sleep.
pub(crate) const DAEMON: &str = "daemon";
/// The beginnings of the keys of actors that ask to sleep after each answer, and of those that need [`SLOW_STOP`].
pub(crate) const HASTY: &str = "hasty";
pub(crate) const SLOW: &str = "slow";
const PAGE: usize = 4096;
/// The bytes at the end of a page that never change. With them, a page is long enough for patches.
const CONSTANT: usize = 512;
/// Time without a request after which an actor asks to sleep.
const IDLE: Duration = Duration::from_millis(1500);
/// Time between a reminder and its alarm, in ms. It ends during a slow stop.
const REMIND_MS: u64 = 3000;
const SLOW_STOP: Duration = Duration::from_secs(2);
/// Time between two messages of one action, in which a fault can come.
const WORK: Duration = Duration::from_millis(20);
/// Time between a change and its save, on a plain runner.
pub(crate) const SAVE_AFTER: Duration = Duration::from_secs(1);

/// A request with its tunnel and path, or the command to stop.
type Work = Option<([u8; 8], String)>;
/// The id of an actor, and a generation.
type Generation = (String, u32);
type Socket = WebSocketStream<DuplexStream>;

/// What a runner shares with its actors, and with the test.
#[derive(Default)]
pub(crate) struct Runner {
    key: String,
    is_durable: bool,
    ledger: Arc<Mutex<Ledger>>,
    out: Mutex<Option<mpsc::UnboundedSender<Out>>>,
    asked: AtomicU32,
    answers: Mutex<BTreeMap<u32, oneshot::Sender<Vec<u8>>>>,
    /// The time in the last ping.
    now: AtomicU64,
    /// The events that no node has acknowledged, by their generation and index.
    unacknowledged: Mutex<BTreeMap<(Generation, u64), Out>>,
    /// By the id of an actor: the last event of its last generation here.
    last_words: Mutex<BTreeMap<String, Out>>,
    /// The commits that have begun and not ended.
    open_commits: AtomicU32,
    /// The beginning of work that no node sees. The action `fire` sets it, and the test ends it.
    pub(crate) firing: Mutex<Option<Instant>>,
    /// The generations that it has started.
    pub(crate) starts: AtomicU32,
    /// The increments that have begun.
    pub(crate) increments: AtomicU32,
    /// The staged commits that were answered.
    pub(crate) finished_stages: AtomicU32,
}

pub(crate) async fn connect(
    pipe: DuplexStream,
    namespace: &str,
    key: &str,
    is_durable: bool,
) -> Option<Socket> {
    let url = format!(
        "ws://localhost/envoys/connect?protocol_version=8&namespace={namespace}&pool_name=default&envoy_key={key}&plain={}",
        !is_durable
    );
    let (mut socket, _) = client_async(url, pipe).await.ok()?;
    socket.send(wire::hello(NAME, is_durable).0.into()).await.ok()?;
    Some(socket)
}

/// The generations of a runner.
#[derive(Default)]
struct Actors {
    tasks: JoinSet<Option<()>>,
    /// Those that were not told to stop.
    inboxes: BTreeMap<Generation, mpsc::UnboundedSender<Work>>,
    /// Those of them that the current socket has started.
    of_socket: BTreeSet<Generation>,
}

/// The order to go on with a new connection. With `true`, the old node does not learn that its socket has ended.
pub(crate) type Redial = (DuplexStream, bool);

/// Runs until a node ends its socket.
pub(crate) async fn run(
    runner: Arc<Runner>,
    namespace: &str,
    node: Arc<Node>,
    mut redials: mpsc::UnboundedReceiver<Redial>,
) -> Option<()> {
    let (mut pipe, mut actors, mut half_open) = (node.dial(), Actors::default(), Vec::new());
    drop(node);
    loop {
        let (out, mut unsent) = mpsc::unbounded_channel();
        *runner.out.lock() = Some(out);
        runner.answers.lock().clear();
        actors.of_socket.clear();
        runner
            .unacknowledged
            .lock()
            .values()
            .for_each(|event| runner.send(event.clone()));
        let (mut sink, mut stream) = connect(pipe, namespace, &runner.key, runner.is_durable)
            .await?
            .split();
        let write = async {
            loop {
                sink.send(unsent.recv().await?.0.into()).await.ok()?;
            }
        };
        let read = async {
            loop {
                let message = stream.next().await?.ok().filter(|message| message.is_binary())?;
                actors.receive(&runner, &message.into_data());
            }
        };
        let redial = async {
            let redial = redials.recv().await;
            // An actor cannot go on after a commit without an answer.
            while runner.open_commits.load(Ordering::Relaxed) > 0 {
                sleep(Duration::from_millis(1)).await;
            }
            redial
        };
        let is_silent;
        (pipe, is_silent) = tokio::select! {
            biased;
            redial = redial => redial,
            ended = write => ended,
            ended = read => ended,
        }?;
        half_open.extend(is_silent.then_some((sink, stream)));
    }
}

impl Actors {
    fn receive(&mut self, runner: &Arc<Runner>, message: &[u8]) {
        let mut read = In(message);
        match read.byte() {
            1 => {
                let (_count, to, _index) = (read.byte(), (read.text(), read.u32()), read.u64());
                if read.byte() == 0 {
                    let (_name, _has_key, key) = (read.text(), read.byte(), read.text());
                    self.start(runner, key, to);
                } else if let Some(inbox) = self.inboxes.remove(&to) {
                    self.of_socket.remove(&to);
                    drop(inbox.send(None));
                }
            }
            2 => {
                let (_count, of, index) = (read.byte(), (read.text(), read.u32()), read.u64());
                runner
                    .unacknowledged
                    .lock()
                    .retain(|at, _| at.0 != of || at.1 > index);
            }
            4 => {
                let (tunnel, _index) = (read.take(), read.take::<2>());
                if read.byte() == 0 {
                    let (id, _has_generation, generation, _method) =
                        (read.text(), read.byte(), read.u32(), read.text());
                    match read.text() {
                        path if path == "/inspector/clinch-running" => {
                            let age = runner
                                .firing
                                .lock()
                                .map(|began| began.elapsed().as_millis().to_string());
                            runner.respond(tunnel, &age.unwrap_or_default());
                        }
                        path => drop(self.inboxes[&(id, generation)].send(Some((tunnel, path)))),
                    }
                }
            }
            5 => {
                runner.now.store(read.u64(), Ordering::Relaxed);
                runner.send(Out::default().raw([4]).raw(&message[1..]));
            }
            6..=10 => {
                if let Some(asker) = runner.answers.lock().remove(&read.u32()) {
                    drop(asker.send(read.0.to_vec()));
                }
            }
            _ => {}
        }
    }

    fn start(&mut self, runner: &Arc<Runner>, key: String, generation: Generation) {
        let still_runs = |other: &Generation| other.0 == generation.0 && !self.inboxes[other].is_closed();
        if self.of_socket.iter().any(still_runs) {
            runner.report(format!(
                "unstopped: a generation of {key} was replaced, and not told to stop"
            ));
        }
        runner.starts.fetch_add(1, Ordering::Relaxed);
        let (inbox, works) = mpsc::unbounded_channel();
        self.tasks
            .spawn(Actor::new(runner.clone(), key, generation.clone()).run(works));
        self.of_socket.insert(generation.clone());
        self.inboxes.insert(generation, inbox);
    }
}

impl Runner {
    pub(crate) fn new(key: String, is_durable: bool, ledger: Arc<Mutex<Ledger>>) -> Arc<Self> {
        Arc::new(Self {
            key,
            is_durable,
            ledger,
            ..Self::default()
        })
    }

    fn send(&self, message: Out) {
        drop(self.out.lock().as_ref().map(|out| out.send(message)));
    }

    fn respond(&self, tunnel: [u8; 8], body: &str) {
        let head = Out::default()
            .raw([6])
            .raw(tunnel)
            .raw([0, 0, 0])
            .raw(200_u16.to_le_bytes());
        self.send(head.raw([0, 1]).data(body).raw([0]));
    }

    fn report(&self, broken: String) {
        self.ledger.lock().broken.push(broken);
    }

    /// The answer to a request about SQLite, without its tag. `None` for an error.
    async fn ask(&self, request: impl FnOnce(u32) -> Out) -> Option<Vec<u8>> {
        let (number, (sender, answer)) = (self.asked.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.answers.lock().insert(number, sender);
        self.send(request(number));
        Some(answer.await.ok()?.strip_prefix(&[0])?.to_vec())
    }
}

/// One generation.
struct Actor {
    runner: Arc<Runner>,
    key: String,
    id: String,
    generation: u32,
    events: u64,
    head: u64,
    /// The time of its alarm, or 0.
    due: u64,
    applied: BTreeSet<usize>,
    /// When it saves its changes, if it has any.
    save_at: Option<Instant>,
}

impl Actor {
    fn new(runner: Arc<Runner>, key: String, (id, generation): (String, u32)) -> Self {
        let (events, head, due, applied, save_at) = Default::default();
        Self {
            runner,
            key,
            id,
            generation,
            events,
            head,
            due,
            applied,
            save_at,
        }
    }

    fn entry(&self) -> (String, String, String, u32) {
        (
            self.key.clone(),
            self.runner.key.clone(),
            self.id.clone(),
            self.generation,
        )
    }

    fn event(&mut self, event: impl AsRef<[u8]>) -> Out {
        self.events += 1;
        let at = Out::default()
            .raw([1, 1])
            .data(&self.id)
            .raw(self.generation.to_le_bytes());
        let event = at.raw(self.events.to_le_bytes()).raw(event);
        let index = ((self.id.clone(), self.generation), self.events);
        self.runner.unacknowledged.lock().insert(index, event.clone());
        self.runner.send(event.clone());
        event
    }

    fn set_alarm(&mut self) {
        match self.due {
            0 => self.event([2, 0]),
            due => self.event(Out::default().raw([2]).some(due).0),
        };
    }

    async fn run(mut self, mut works: mpsc::UnboundedReceiver<Work>) -> Option<()> {
        let has_failed = self.serve(&mut works).await.is_none();
        let stopped = self.event([1, 1, u8::from(has_failed), 0]);
        self.runner.last_words.lock().insert(self.id.clone(), stopped);
        Some(())
    }

    async fn serve(&mut self, works: &mut mpsc::UnboundedReceiver<Work>) -> Option<()> {
        self.load().await?;
        self.runner.ledger.lock().running.insert(self.entry());
        self.event([1, 0]);
        // As if the acknowledgement had not come.
        if let Some(stopped) = self.runner.last_words.lock().remove(&self.id) {
            self.runner.send(stopped);
        }
        if self.due > 0 {
            self.set_alarm();
        }
        loop {
            if (1..=self.runner.now.load(Ordering::Relaxed)).contains(&self.due) {
                self.due = 0;
                self.runner.ledger.lock().rung.insert(self.key.clone());
                self.commit().await?;
                self.set_alarm();
            }
            // As in RivetKit, waiting requests do not delay a save.
            if self.save_at.is_some_and(|at| at <= Instant::now()) {
                self.commit().await?;
            }
            let wants_sleep =
                match timeout_at(self.save_at.unwrap_or(Instant::now() + IDLE), works.recv()).await {
                    Ok(Some(Some((tunnel, path)))) => {
                        self.answer(tunnel, &path).await?;
                        self.key.starts_with(HASTY)
                    }
                    Ok(_) => break,
                    Err(_) if self.save_at.is_some() => self.commit().await.map(|()| false)?,
                    Err(_) => self.key != DAEMON,
                };
            if wants_sleep {
                self.event([0, 0]);
            }
        }
        if self.save_at.is_some() {
            self.commit().await?;
        }
        if self.key.starts_with(SLOW) {
            sleep(SLOW_STOP).await;
        }
        Some(())
    }

    async fn answer(&mut self, tunnel: [u8; 8], path: &str) -> Option<()> {
        let action = path.strip_prefix("/action/").unwrap();
        if let Some(number) = action.strip_prefix("increment") {
            self.runner.increments.fetch_add(1, Ordering::Relaxed);
            sleep(WORK).await;
            let (number, is_durable) = (number.parse().unwrap(), self.runner.is_durable);
            if !(self.applied.insert(number) && self.runner.ledger.lock().begun.insert(number)) {
                self.runner
                    .report(format!("twice: increment {number} of {}", self.key));
            }
            if is_durable {
                self.commit().await?;
            } else {
                self.save_at.get_or_insert(Instant::now() + SAVE_AFTER);
            }
            sleep(WORK).await;
        } else if action.starts_with("fire") {
            *self.runner.firing.lock() = Some(Instant::now());
        } else if action.starts_with("remind") {
            self.due = self.runner.now.load(Ordering::Relaxed) + REMIND_MS;
            self.commit().await?;
            self.set_alarm();
        } else {
            self.runner
                .ledger
                .lock()
                .applied
                .insert(self.key.clone(), self.applied.clone());
        }
        self.runner.respond(tunnel, &self.applied.len().to_string());
        Some(())
    }

    async fn load(&mut self) -> Option<()> {
        let saved = self.runner.ledger.lock().saved.get(&self.key).cloned();
        let answer = self
            .runner
            .ask(|number| wire::get_pages(number, &self.id, self.generation))
            .await?;
        let mut read = In(&answer);
        let pages = (0..read.byte()).map(|_| (read.u32(), read.byte() == 1).1.then(|| read.data()));
        let pages = BTreeSet::from_iter(pages);
        self.head = (read.byte(), read.u64()).1;
        if pages.len() > 1 {
            self.runner
                .report(format!("torn: the pages of {} disagree", self.key));
        }
        if let Some(Some(page)) = pages.first() {
            self.due = In(page).u64();
            self.applied
                .extend((0..(PAGE - 8 - CONSTANT) * 8).filter(|bit| page[8 + bit / 8] >> (bit % 8) & 1 == 1));
        }
        if saved.is_some_and(|saved| !saved.is_subset(&self.applied)) {
            self.runner.report(format!(
                "forgotten: a commit of {} was answered, and is gone",
                self.key
            ));
        }
        Some(())
    }

    async fn commit(&mut self) -> Option<()> {
        self.runner.open_commits.fetch_add(1, Ordering::Relaxed);
        let written = self.write().await;
        self.runner.open_commits.fetch_sub(1, Ordering::Relaxed);
        written?;
        (self.head, self.save_at) = (self.head + 1, None);
        let mut ledger = self.runner.ledger.lock();
        ledger
            .saved
            .entry(self.key.clone())
            .or_default()
            .extend(&self.applied);
        Some(())
    }

    /// Every third commit is staged, one page at a time. The next one writes bases, and the last one may write patches.
    async fn write(&self) -> Option<()> {
        let mut page = vec![0; PAGE];
        page[..8].copy_from_slice(&self.due.to_le_bytes());
        page[PAGE - CONSTANT..].fill(1);
        self.applied
            .iter()
            .for_each(|bit| page[8 + bit / 8] |= 1 << (bit % 8));
        let (runner, generation, txid) = (
            &self.runner,
            u64::from(self.generation),
            (self.head + 1).to_le_bytes(),
        );
        let (size, now) = (3_u32.to_le_bytes(), 0_u64.to_le_bytes());
        let request = |tag, number| wire::sqlite(tag, number, &self.id);
        if self.head % 3 != 1 {
            let commit = |number| request(8, number).pages(&[1, 2, 3], &page).raw(size).raw(now);
            runner
                .ask(|number| commit(number).some(generation).some(self.head))
                .await?;
        } else {
            runner
                .ask(|number| request(9, number).some(generation).some(self.head))
                .await?;
            for first in 1..=3_u32 {
                let segment = |number| {
                    request(10, number)
                        .some(generation)
                        .raw(txid)
                        .raw(first.to_le_bytes())
                };
                runner
                    .ask(|number| segment(number).pages(&[first], &page))
                    .await?;
                sleep(WORK).await;
            }
            let firsts = [1_u32, 2, 3].map(u32::to_le_bytes).concat();
            let finish = |number| request(11, number).some(generation).raw(txid).raw(size).raw(now);
            runner.ask(|number| finish(number).raw([3]).raw(firsts)).await?;
            runner.finished_stages.fetch_add(1, Ordering::Relaxed);
        }
        Some(())
    }
}

impl Drop for Actor {
    fn drop(&mut self) {
        self.runner.ledger.lock().running.remove(&self.entry());
    }
}
