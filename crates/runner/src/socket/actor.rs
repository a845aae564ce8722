//! The task of one actor on one socket. It runs one generation after the other, and ends when nothing is left to do.
//!
//! A runner that reconnects may still have generations of its earlier socket. The task *adopts* such a leftover of a plain runner, so that it
//! can save once more, and stops it. That of a durable runner is only stopped.

use std::sync::Arc;

use clinch_types::{ActorId, CallError, planted};
use tokio::sync::{mpsc, oneshot};

use super::generation::{Beginning, Generation, STOP_INDEX};
use super::{Leaving, Socket};
use crate::protocol::{
    Checkpoint, Event, KvAnswer, KvOp, Output, SqlOp, SqliteAnswer, SqliteOp, SqliteRequest, StopReason,
    ToRunner, TunnelId,
};
use crate::storage::messages::{Adopted, Change, Claimed, FencedChange};
use crate::storage::{Fence, Outcome, Store, StoreError, change};
use crate::tunnel::{Down, Downlink, Open, Share, Up};

/// The code with which a runner learns that its generation has ended.
pub(super) const FENCE_MISMATCH: &str = "head_fence_mismatch";

/// What an actor's task gets.
pub(super) enum Work {
    Open(Box<Open>, Downlink),
    Up(TunnelId, Up),
    /// With its generation and index.
    Event(u32, i64, Event, Share),
    Kv(u32, KvOp, Share),
    Sqlite(Option<u32>, SqliteRequest, SqliteOp, Share),
    Sql(u32, SqliteRequest, SqlOp, Share),
    Output(TunnelId, Output, Share),
    /// Deletes the dictionary, for a backup. The sender gets whether that is done.
    DeleteDictionary(oneshot::Sender<bool>),
    /// The actor leaves if [`Socket::leaving`] includes it. The sender is dropped afterwards.
    Leave(oneshot::Sender<()>),
    /// The actor leaves if it has no long request, and unless `with_clients`, no client at all. The sender is dropped afterwards.
    Spread {
        with_clients: bool,
        stays: oneshot::Sender<()>,
    },
}

impl Work {
    /// The generation of a runner's message, if it names one.
    pub(super) fn generation(&self) -> Option<u32> {
        match self {
            Self::Event(generation, ..) | Self::Sql(generation, ..) => Some(*generation),
            Self::Sqlite(generation, ..) => *generation,
            _ => None,
        }
    }
}

/// The queue of an actor's task. Windows and [`Share`]s bound it.
#[derive(Clone)]
pub(crate) struct Inbox(mpsc::UnboundedSender<Work>);

impl Inbox {
    pub(super) fn give(&self, work: Work) {
        // The task ends only after its tunnels.
        drop(self.0.send(work));
    }

    pub(crate) fn up(&self, id: TunnelId, up: Up) {
        self.give(Work::Up(id, up));
    }
}

/// An actor on a socket.
pub(super) struct Actor {
    pub(super) socket: Arc<Socket>,
    pub(super) id: ActorId,
    pub(super) inbox: Inbox,
}

pub(super) fn spawn(socket: Arc<Socket>, id: ActorId) -> Inbox {
    let (sender, works) = mpsc::unbounded_channel();
    let (inbox, tasks) = (Inbox(sender), socket.runners.tasks.clone());
    let actor = Actor {
        socket,
        id,
        inbox: inbox.clone(),
    };
    tasks.spawn_until_stop(Box::pin(actor.run(works)));
    inbox
}

impl Actor {
    async fn run(self, mut works: mpsc::UnboundedReceiver<Work>) {
        while let Some(work) = self.next(&mut works) {
            let begun = match &work {
                Work::Open(open, downlink) => Box::pin(self.claim(open, downlink)).await,
                Work::Event(..) | Work::Kv(..) | Work::Sqlite(..) | Work::Sql(..) => {
                    Box::pin(self.adopt(work.generation())).await
                }
                Work::Up(..)
                | Work::Output(..)
                | Work::DeleteDictionary(_)
                | Work::Leave(_)
                | Work::Spread { .. } => None,
            };
            match begun {
                Some((claimed, beginning)) => {
                    Generation::run(&self, claimed, beginning, work, &mut works).await
                }
                None => self.refuse(work).await,
            }
        }
    }

    /// The next work. Without any, the socket forgets this task.
    fn next(&self, works: &mut mpsc::UnboundedReceiver<Work>) -> Option<Work> {
        let mut state = self.socket.state.lock();
        let work = works.try_recv().ok();
        if work.is_none() {
            state.actors.remove(&self.id);
        }
        work
    }

    pub(super) fn store(&self, generation: u32) -> Store {
        let socket = self.socket.info.socket;
        Store {
            router: self.socket.runners.router.clone(),
            id: self.id,
            fence: Fence { socket, generation },
        }
    }

    pub(super) fn checkpoint(&self, generation: u32, index: i64) -> Checkpoint {
        let actor = self.id.to_string();
        Checkpoint {
            actor,
            generation,
            index,
        }
    }

    async fn claim(&self, open: &Open, downlink: &Downlink) -> Option<(Claimed, Beginning)> {
        let socket = &self.socket;
        let last = open.last.filter(|_| !socket.closed.is_cancelled())?;
        if *socket.leaving.borrow() >= Leaving::Drained {
            if last == 0 {
                // The creation may have assigned it to this runner.
                self.end_later(1);
            }
            return None;
        }
        let claim = Change::Claim {
            namespace: socket.info.namespace.clone(),
            last,
            place: socket.info.place(),
        };
        match change::<Option<Claimed>>(&socket.runners.router, self.id, claim).await {
            Ok(claimed) => Some((claimed?, Beginning::Start)),
            Err(CallError::Perhaps { .. }) => {
                self.end_later(last + 1);
                None
            }
            // The gateway finds an actor that was destroyed meanwhile, or the reason, when it looks again.
            Err(CallError::Failed(_)) => None,
            Err(error) => {
                downlink.send(Down::Failed(error));
                None
            }
        }
    }

    async fn adopt(&self, generation: Option<u32>) -> Option<(Claimed, Beginning)> {
        let Socket {
            runners,
            info,
            adoptions,
            ..
        } = &*self.socket;
        let _turn = adoptions.acquire().await.ok()?;
        // The id may be that of any actor, and a call would wake it.
        let actor = runners.hosted_by_id(self.id).await.ok()??;
        if actor.namespace() != info.namespace && !planted!("runner-foreign-namespace") {
            return None;
        }
        let adopt = Change::Adopt {
            namespace: info.namespace.clone(),
            pool: info.pool.clone(),
            generation,
            place: self.socket.info.place(),
        };
        match change(&runners.router, self.id, adopt).await {
            Ok(Adopted::Starting(claimed)) => Some((claimed, Beginning::Started)),
            Ok(Adopted::Leftover(claimed)) => Some((claimed, Beginning::Leftover)),
            Err(CallError::Perhaps { .. }) => {
                // Without a generation, only the end of the socket frees the place.
                match generation {
                    Some(generation) => self.end_later(generation),
                    None => self
                        .socket
                        .close(crate::Close::new(1011, "guard.service_unavailable")),
                }
                None
            }
            Ok(Adopted::No) | Err(_) => None,
        }
    }

    /// Answers work that belongs to no generation of this socket.
    pub(super) async fn refuse(&self, work: Work) {
        let message = "this generation of the actor has ended".to_owned();
        let stop = |generation| ToRunner::Stop(self.checkpoint(generation, STOP_INDEX), StopReason::Lost);
        let answer = match work {
            Work::Open(_, downlink) => return downlink.send(Down::Retry),
            Work::Kv(request, ..) => ToRunner::Kv(request, KvAnswer::Error(message)),
            Work::Sqlite(_, request, ..) | Work::Sql(_, request, ..) => ToRunner::Sqlite(
                request,
                SqliteAnswer::Error {
                    code: FENCE_MISMATCH,
                    message,
                },
            ),
            // In the runner protocol, an acknowledgement holds for any generation of the actor.
            Work::Event(generation, index, Event::Stopped { .. }, _) if self.socket.protocol.is_envoy() => {
                ToRunner::AckEvents(self.checkpoint(generation, index))
            }
            Work::Event(_, _, Event::Stopped { .. }, _)
            | Work::Up(..)
            | Work::Output(..)
            | Work::DeleteDictionary(_)
            | Work::Leave(_)
            | Work::Spread { .. } => return,
            Work::Event(generation, ..) => stop(generation),
        };
        self.socket.send(&answer).await;
    }

    /// Frees the place of a generation, as soon as the storage actor answers. After the end of the socket, its supervisor does that.
    pub(super) fn end_later(&self, generation: u32) {
        let (store, closed) = (self.store(generation), self.socket.closed.clone());
        self.socket.runners.tasks.spawn_until_stop(async move {
            let end = || store.change::<()>(FencedChange::End(Outcome::Lost));
            while matches!(end().await, Err(StoreError::Unreachable(_))) && !closed.is_cancelled() {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
        });
    }
}
