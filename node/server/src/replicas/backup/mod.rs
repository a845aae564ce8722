//! What the replicas of a node do for backups and restores, when the node with the gateway asks for it.
//!
//! Requests with writes travel in an exchange, which has the lowest priority and a stream of its own. The others are small, and a pause
//! must not wait behind pages.
//! Not here: choosing the nodes, and the cut (`crate::api::backup`), the files (`clinch-backup`).

mod feed;
mod fill;
mod pausing;
mod unpatching;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_backup::protocol::{self, Fill, Position, Read};
use clinch_backup::rows;
use clinch_raft::{Group, kinds};
use clinch_storage::Storage;
use clinch_transport::{Class, InStream, Inbound, InboundExchange, Transport};
use clinch_types::{Clock, NodeId, ShardId, limits};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub(crate) use self::pausing::Paused;
use super::LocalReplicas;
use crate::control::Control;
use crate::rpc::{Dispatcher, Service};

/// The longest pause in the bytes of a request.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// How long a position that this node has sent needs no comparison with its log. The entry there may have megabytes.
const KNOWN_MAX: Duration = Duration::from_secs(3);

/// A request of another node. Each variant names the type of its answer.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Ask {
    /// The encoded cluster state, from the control leader → `Vec<u8>`.
    State,
    /// The next writes of a shard → `Option<Fed>` and the writes.
    Read(Read),
    /// Pauses the owners on the node for a cut, or only waits for their batches in flight → `Vec<Paused>`.
    Pause { id: Option<u128>, within: Duration },
    /// Ends that pause → the shards that have held it, as `Vec<ShardId>`.
    Continue { id: u128 },
    /// Writes for a shard that the node leads → `Filled`.
    Fill(Fill),
    /// The step that begins at this key, in a shard that the node owns → `(Unpatched, Option<ActorId>)`.
    Unpatch(ShardId, Vec<u8>),
}

/// The replicas of this node, for backups and restores.
pub(crate) struct Backups {
    me: Weak<Self>,
    node: NodeId,
    groups: Arc<Mutex<BTreeMap<ShardId, Group>>>,
    storage: Storage,
    transport: Transport,
    dispatcher: Arc<Dispatcher>,
    control: Control,
    clock: Arc<dyn Clock>,
    /// The position of the last answer for each shard, and its time.
    sent: Mutex<BTreeMap<ShardId, (Position, Instant)>>,
    /// Held while a shard is filled.
    filling: Mutex<BTreeMap<ShardId, Arc<tokio::sync::Mutex<()>>>>,
}

impl Backups {
    /// Answers other nodes for as long as the result lives.
    pub(crate) fn start(replicas: &LocalReplicas) -> Arc<Self> {
        let backups = Arc::new_cyclic(|me| Self {
            me: me.clone(),
            node: replicas.config.node,
            groups: replicas.groups.clone(),
            storage: replicas.parts.storage.clone(),
            transport: replicas.parts.transport.clone(),
            dispatcher: replicas.dispatcher.clone(),
            control: replicas.control.clone(),
            clock: replicas.clock.clone(),
            sent: Mutex::default(),
            filling: Mutex::default(),
        });
        replicas.dispatcher.put_backups(Arc::<Self>::downgrade(&backups));
        backups
    }

    fn group(&self, shard: ShardId) -> anyhow::Result<Group> {
        let group = self.groups.lock().get(&shard).cloned();
        group.context("it has no replica of the shard")
    }

    /// Asks a node, which may be this one. `patience` is the longest pause: an answer that keeps arriving may take any time.
    pub(crate) async fn ask<T: Decode<()>>(
        &self,
        node: NodeId,
        (ask, rows): (&Ask, &[u8]),
        patience: Duration,
    ) -> anyhow::Result<(T, Bytes)> {
        let message = protocol::encode(ask, rows)?;
        let late = || format!("no answer within {patience:?}");
        let answer = async {
            let answer = match ask {
                _ if node == self.node => timeout(patience, self.answer(message)).await.with_context(late)?,
                Ask::Read(_) | Ask::Fill(_) => {
                    let exchange = self
                        .transport
                        .exchange(node, kinds::BACKUP, Bytes::new(), patience);
                    let (mut out, input) = exchange.await?.split();
                    let sent = async { anyhow::Ok((out.write(message).await?, out.finish().await?)) };
                    timeout(patience + SILENCE_MAX, sent).await.with_context(late)??;
                    read_all(input, patience).await?
                }
                _ => {
                    self.transport
                        .call(node, Class::Control, kinds::BACKUP, message, patience)
                        .await?
                }
            };
            let (answer, rows): (Result<T, String>, _) = protocol::decode(answer)?;
            anyhow::Ok((answer.map_err(|reason| anyhow!(reason))?, rows))
        };
        answer.await.with_context(|| format!("node {node}"))
    }

    /// The answer to a message: a `Result` with a text as its error, and perhaps writes.
    async fn answer(&self, message: Bytes) -> Bytes {
        fn reply(answer: impl Encode, rows: &[u8]) -> anyhow::Result<Bytes> {
            Ok(protocol::encode(&Ok::<_, String>(answer), rows)?)
        }
        let answer = async {
            match protocol::decode(message).context("it runs another release")? {
                (Ask::State, _) => {
                    let state = self.control.latest().await?.context("it has no cluster state")?;
                    reply(state.encode()?, &[])
                }
                (Ask::Read(read), _) => {
                    let sent = self.sent.lock().get(&read.shard).copied();
                    let is_known = sent.is_some_and(|(position, at)| {
                        read.after == Some(position) && at.elapsed() < KNOWN_MAX
                    });
                    match feed::read(&self.storage, &self.group(read.shard)?, &read, is_known).await? {
                        Some((fed, rows)) => {
                            self.sent
                                .lock()
                                .insert(read.shard, (fed.position, Instant::now()));
                            reply(Some(fed), &rows)
                        }
                        None => reply(None::<()>, &[]),
                    }
                }
                (Ask::Pause { id, within }, _) => reply(pausing::pause(self, id, within).await, &[]),
                (Ask::Continue { id }, _) => reply(pausing::finish(self, id).await, &[]),
                (Ask::Unpatch(shard, from), _) => reply(unpatching::step(self, shard, from).await?, &[]),
                (Ask::Fill(head), rows) => reply(fill::fill(self, &head, &rows).await?, &[]),
            }
        };
        let failed = |error: anyhow::Error| {
            protocol::encode(&Err::<(), _>(format!("{error:#}")), &[]).unwrap_or_default()
        };
        answer.await.unwrap_or_else(failed)
    }
}

impl Service for Backups {
    fn request(&self, inbound: Inbound) {
        let Some(me) = self.me.upgrade() else { return };
        self.dispatcher.tasks().spawn_until_stop(async move {
            let answer = me.answer(inbound.body.clone()).await;
            inbound.respond(answer);
        });
    }

    fn exchange(&self, inbound: InboundExchange) {
        let Some(me) = self.me.upgrade() else { return };
        let InboundExchange {
            from, mut out, input, ..
        } = inbound;
        self.dispatcher.tasks().spawn_until_stop(async move {
            let answered = async {
                let answer = timeout(4 * SILENCE_MAX, me.answer(read_all(input, SILENCE_MAX).await?));
                out.write(answer.await?).await?;
                anyhow::Ok(out.finish().await?)
            };
            if let Err(error) = answered.await {
                crate::debug!(to = %from, %error, "an answer for a backup has not arrived");
            }
        });
    }
}

async fn read_all(mut input: InStream, patience: Duration) -> anyhow::Result<Bytes> {
    let mut message = Vec::new();
    loop {
        let read = timeout(patience, input.read()).await;
        match read.with_context(|| format!("it has sent nothing for {patience:?}"))?? {
            Some(bytes) => message.extend_from_slice(&bytes),
            None => return Ok(message.into()),
        }
        ensure!(
            message.len() <= rows::BYTES_MAX + limits::FRAME_MAX,
            "its message is too long"
        );
    }
}
