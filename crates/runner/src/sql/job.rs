//! Runs SQLite on a thread of its own, which asks its task for pages.
//!
//! Invariant: a namespace has at most [`THREADS_OF_NAMESPACE`] of them, also if their tasks have given up.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use clinch_seams::NodeRng;
use clinch_sql::{Changes, Error, Outside};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::runners::Runners;

/// Jobs that run at the same time on one node. The others wait.
const THREADS: usize = 128;
const THREADS_OF_NAMESPACE: usize = 16;
/// How long a job may take to end after its time. SQLite does not check the time within a function.
const GRACE: Duration = Duration::from_secs(5);

/// The permits for the threads of a node.
pub(crate) struct Threads {
    all: Arc<Semaphore>,
    by_namespace: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl Default for Threads {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(THREADS)),
            by_namespace: Mutex::default(),
        }
    }
}

impl Threads {
    fn of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut all = self.by_namespace.lock();
        all.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = Arc::new(Semaphore::new(THREADS_OF_NAMESPACE));
            all.retain(|_, permits| permits.strong_count() > 0);
            all.insert(namespace.to_owned(), Arc::downgrade(&new));
            new
        })
    }
}

/// What a thread sends to its task, in order.
pub(super) enum Message<T> {
    Page(u32, oneshot::Sender<Vec<u8>>),
    Commit(Changes),
    Done(T),
}

/// The thread's end of a job.
pub(super) struct Link<T> {
    to_task: mpsc::Sender<Message<T>>,
    deadline: Instant,
    rng: Arc<NodeRng>,
}

impl<T> Link<T> {
    /// Does nothing if the task has given up.
    pub(super) fn send(&self, message: Message<T>) {
        drop(self.to_task.blocking_send(message));
    }
}

impl<T: Send> Outside for Link<T> {
    fn page(&self, number: u32) -> Result<Vec<u8>, Error> {
        let (reply, page) = oneshot::channel();
        self.send(Message::Page(number, reply));
        page.blocking_recv().map_err(|_| Error::Stopped)
    }

    fn goes_on(&self) -> bool {
        Instant::now() < self.deadline && !self.to_task.is_closed()
    }

    fn random(&self) -> u128 {
        self.rng.u128()
    }
}

/// The task's end of a job. Dropping it interrupts SQLite.
pub(super) struct Job<T> {
    messages: mpsc::Receiver<Message<T>>,
    deadline: Instant,
}

impl<T: Send + 'static> Job<T> {
    /// Waits for a thread, on which `work` then has this much time.
    pub(super) async fn start(
        runners: &Runners,
        namespace: &str,
        time: Duration,
        work: impl FnOnce(Arc<Link<T>>) -> T + Send + 'static,
    ) -> Self {
        let threads = &runners.sql_threads;
        let permits = (
            threads.of(namespace).acquire_owned().await,
            threads.all.clone().acquire_owned().await,
        );
        // Room for a commit and the end, so that no thread waits for a disk.
        let ((to_task, messages), deadline) = (mpsc::channel(2), Instant::now() + time);
        let link = Arc::new(Link {
            to_task,
            deadline,
            rng: runners.rng.clone(),
        });
        runners.tasks.tracker().spawn_blocking(move || {
            link.send(Message::Done(work(link.clone())));
            drop(permits);
        });
        Self { messages, deadline }
    }

    /// `None` if the thread has not ended in time.
    pub(super) async fn next(&mut self) -> Option<Message<T>> {
        let end = self.deadline + GRACE;
        let message = tokio::time::timeout_at(end, self.messages.recv()).await.ok()??;
        // One instruction may read a whole table.
        (Instant::now() < end || !matches!(message, Message::Page(..))).then_some(message)
    }
}

/// The text of an error of a job that had this much time.
pub(super) fn explain(error: &Error, time: Duration) -> String {
    match error {
        Error::Stopped => {
            format!("the SQL ran for more than {time:?}: add an index, or do the work in parts")
        }
        other => other.to_string(),
    }
}
