//! A durable runner in Rust. It speaks the real protocol over a WebSocket to its node.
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
use tokio::time::{sleep, timeout};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::ledger::Ledger;
use crate::wire::{self, In, Out};

pub(crate) const NAME: &str = "tally";
/// The key of the actor that never asks to sleep.
pub(crate) const DAEMON: &str = "daemon";
const PAGE: usize = 4096;
/// Time without a request after which an actor asks to sleep.
const IDLE: Duration = Duration::from_millis(1500);
/// Time between a reminder and its alarm, in ms.
const REMIND_MS: u64 = 3000;
/// Time between two messages of one action, in which a fault can come.
const WORK: Duration = Duration::from_millis(20);

/// A request with its tunnel and path, or the command to stop.
type Work = Option<([u8; 8], String)>;

struct Runner {
    key: String,
    ledger: Arc<Mutex<Ledger>>,
    out: mpsc::UnboundedSender<Out>,
    asked: AtomicU32,
    answers: Mutex<BTreeMap<u32, oneshot::Sender<Vec<u8>>>>,
    /// The time in the last ping.
    now: AtomicU64,
}

pub(crate) async fn connect(
    node: &Node,
    namespace: &str,
    key: &str,
) -> Option<WebSocketStream<DuplexStream>> {
    let url = format!(
        "ws://simulated/envoys/connect?protocol_version=8&namespace={namespace}&pool_name=default&envoy_key={key}"
    );
    let (mut socket, _) = client_async(url, node.dial()).await.ok()?;
    socket.send(wire::hello(NAME).0.into()).await.ok()?;
    Some(socket)
}

/// Runs until its socket ends.
pub(crate) async fn run(node: Arc<Node>, key: String, ledger: Arc<Mutex<Ledger>>) -> Option<()> {
    let (mut sink, mut stream) = connect(&node, "default", &key).await?.split();
    let (out, mut unsent) = mpsc::unbounded_channel::<Out>();
    let (asked, answers, now) = Default::default();
    let runner = Arc::new(Runner {
        key,
        ledger,
        out,
        asked,
        answers,
        now,
    });
    let (mut tasks, mut actors) = (JoinSet::new(), BTreeMap::new());
    tasks.spawn(async move {
        loop {
            sink.send(unsent.recv().await?.0.into()).await.ok()?;
        }
    });
    loop {
        let message = stream
            .next()
            .await?
            .ok()
            .filter(|message| message.is_binary())?
            .into_data();
        let mut read = In(&message);
        match read.byte() {
            1 => {
                let (_count, to, _index) = (read.byte(), (read.text(), read.u32()), read.u64());
                if read.byte() == 0 {
                    let (_name, _has_key, key) = (read.text(), read.byte(), read.text());
                    let (inbox, works) = mpsc::unbounded_channel::<Work>();
                    tasks.spawn(Actor::new(runner.clone(), key, to.clone()).run(works));
                    actors.insert(to, inbox);
                } else if let Some(inbox) = actors.remove(&to) {
                    drop(inbox.send(None));
                }
            }
            4 => {
                let (tunnel, _index) = (read.take(), read.take::<2>());
                if read.byte() == 0 {
                    let (id, _has_generation, generation, _method) =
                        (read.text(), read.byte(), read.u32(), read.text());
                    drop(actors[&(id, generation)].send(Some((tunnel, read.text()))));
                }
            }
            5 => {
                runner.now.store(read.u64(), Ordering::Relaxed);
                runner.send(Out::default().raw([4]).raw(&message[1..]));
            }
            6..=10 => drop(runner.answers.lock().remove(&read.u32())?.send(read.0.to_vec())),
            _ => {}
        }
    }
}

impl Runner {
    fn send(&self, message: Out) {
        drop(self.out.send(message));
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
}

impl Actor {
    fn new(runner: Arc<Runner>, key: String, (id, generation): (String, u32)) -> Self {
        let (events, head, due, applied) = Default::default();
        Self {
            runner,
            key,
            id,
            generation,
            events,
            head,
            due,
            applied,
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

    fn event(&mut self, event: impl AsRef<[u8]>) {
        self.events += 1;
        let at = Out::default()
            .raw([1, 1])
            .data(&self.id)
            .raw(self.generation.to_le_bytes());
        self.runner.send(at.raw(self.events.to_le_bytes()).raw(event));
    }

    fn set_alarm(&mut self) {
        match self.due {
            0 => self.event([2, 0]),
            due => self.event(Out::default().raw([2]).some(due).0),
        }
    }

    async fn run(mut self, mut works: mpsc::UnboundedReceiver<Work>) -> Option<()> {
        let has_failed = self.serve(&mut works).await.is_none();
        self.event([1, 1, u8::from(has_failed), 0]);
        Some(())
    }

    async fn serve(&mut self, works: &mut mpsc::UnboundedReceiver<Work>) -> Option<()> {
        self.load().await?;
        self.runner.ledger.lock().running.insert(self.entry());
        self.event([1, 0]);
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
            match timeout(IDLE, works.recv()).await {
                Ok(Some(Some((tunnel, path)))) => self.answer(tunnel, &path).await?,
                Ok(_) => return Some(()),
                Err(_) if self.key == DAEMON => {}
                Err(_) => self.event([0, 0]),
            }
        }
    }

    async fn answer(&mut self, tunnel: [u8; 8], path: &str) -> Option<()> {
        let action = path.strip_prefix("/action/").unwrap();
        if let Some(number) = action.strip_prefix("increment") {
            if !self.applied.insert(number.parse().unwrap()) {
                self.runner
                    .ledger
                    .lock()
                    .broken
                    .push(format!("twice: increment {number} of {}", self.key));
            }
            self.commit().await?;
            sleep(WORK).await;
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
        let head = Out::default()
            .raw([6])
            .raw(tunnel)
            .raw([0, 0, 0])
            .raw(200_u16.to_le_bytes());
        self.runner
            .send(head.raw([0, 1]).data(self.applied.len().to_string()).raw([0]));
        Some(())
    }

    async fn load(&mut self) -> Option<()> {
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
                .ledger
                .lock()
                .broken
                .push(format!("torn: the pages of {} disagree", self.key));
        }
        if let Some(Some(page)) = pages.first() {
            self.due = In(page).u64();
            self.applied
                .extend((0..(PAGE - 8) * 8).filter(|bit| page[8 + bit / 8] >> (bit % 8) & 1 == 1));
        }
        Some(())
    }

    /// Every second commit is staged, one page at a time.
    async fn commit(&mut self) -> Option<()> {
        let mut page = vec![0; PAGE];
        page[..8].copy_from_slice(&self.due.to_le_bytes());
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
        if self.head.is_multiple_of(2) {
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
        }
        self.head += 1;
        Some(())
    }
}

impl Drop for Actor {
    fn drop(&mut self) {
        self.runner.ledger.lock().running.remove(&self.entry());
    }
}
