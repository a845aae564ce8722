//! The requests of a running turn to its node: reads of the store, calls, time, changes of the state.
//!
//! Invariant: a turn reads the effects of all turns that were executed before it, committed or not.
//! Not here: handling the requests that need the shard's task (`shard`).

use std::any::{Any, TypeId};
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use clinch_actor::database::{PageHead, PageStore};
use clinch_actor::{
    BoxFuture, CallSessions, Caller, ConnSeat, Error, Host, MessageId, ReadState, RunRecord, ScheduleEntry,
    ScheduleId, Spawn, Stored, Turn, UpdateState,
};
use clinch_types::{ActorId, CallError, Epoch, NodeId, WallMs, codec};
use tokio::sync::oneshot;

use crate::connections::subscribers::OpenConnections;
use crate::context::Ownership;
use crate::durable::pages;
use crate::store::keys;
use crate::store::records::{self, MessageRecord, Prefix};
use crate::{Asked, Context, Provisional};

/// Gets the answer to a request.
pub(crate) type Done = oneshot::Sender<Result<Box<dyn Any + Send>, Error>>;

/// What a running turn, or background work, asks of the shard.
pub(crate) enum Internal {
    Read {
        actor: ActorId,
        turn: Arc<Turn>,
        work: ReadState,
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    },
    Update {
        actor: ActorId,
        turn: Arc<Turn>,
        work: UpdateState,
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    },
    /// A large turn stages pages of its database.
    Stage {
        turn: Arc<Turn>,
        pages: Vec<(u32, Bytes)>,
        done: Done,
    },
    /// Background work waits until everything that its actor has executed is committed.
    Settled {
        turn: Arc<Turn>,
        done: oneshot::Sender<Result<Box<dyn std::any::Any + Send>, Error>>,
    },
}

/// The node, as turns of one shard in one epoch see it.
pub(crate) struct ShardHost {
    context: Arc<Context>,
    provisional: Arc<Provisional>,
    epoch: Epoch,
    seats: OpenConnections,
    /// `None` for a stale read, which no owner runs again.
    ownership: Option<Ownership>,
    sessions: OnceLock<Arc<CallSessions>>,
}

impl ShardHost {
    pub(crate) fn new(
        context: Arc<Context>,
        provisional: Arc<Provisional>,
        epoch: Epoch,
        ownership: Option<Ownership>,
    ) -> Self {
        Self {
            ownership,
            context,
            provisional,
            epoch,
            seats: OpenConnections::default(),
            sessions: OnceLock::new(),
        }
    }

    pub(crate) fn seats(&self) -> &OpenConnections {
        &self.seats
    }

    fn ask(
        &self,
        make: impl FnOnce(Done) -> Internal,
    ) -> BoxFuture<'static, Result<Box<dyn Any + Send>, Error>> {
        ask(&self.context, make)
    }
}

fn ask(
    context: &Context,
    make: impl FnOnce(Done) -> Internal,
) -> BoxFuture<'static, Result<Box<dyn Any + Send>, Error>> {
    let (done, answer) = oneshot::channel();
    let message = make(done);
    let asked = context.asked.clone();
    let shard = context.id;
    Box::pin(async move {
        let lost = || {
            Error::from(CallError::Unavailable {
                shard,
                reason: "the shard changed its owner".into(),
            })
        };
        asked.send(Asked(message)).await.map_err(|_| lost())?;
        answer.await.map_err(|_| lost())?
    })
}

impl PageStore for ShardHost {
    fn head(&self, actor: ActorId) -> Result<PageHead, Error> {
        let head = pages::Head::read(&self.provisional, actor);
        Ok(head.map_err(Error::internal)?.shown())
    }

    fn packed(&self, actor: ActorId, head: &PageHead, number: u32) -> Result<Option<Bytes>, Error> {
        pages::read(&self.provisional, actor, head, number).map_err(|error| {
            tracing::error!(%actor, number, %error, "a page of a database cannot be read");
            Error::new(
                "sql",
                "storage",
                format!("page {number} cannot be read: see the node's log"),
            )
        })
    }

    fn stage(&self, turn: &Arc<Turn>, mut pages: Vec<(u32, Bytes)>) -> BoxFuture<'static, Result<(), Error>> {
        let (context, turn) = (self.context.clone(), turn.clone());
        Box::pin(async move {
            while !pages.is_empty() {
                let turn = turn.clone();
                let left = ask(&context, |done| Internal::Stage { turn, pages, done }).await?;
                pages = *left
                    .downcast()
                    .map_err(|_| Error::internal("the shard answered with no pages"))?;
            }
            Ok(())
        })
    }

    fn pace(&self) -> bool {
        crate::runtime::pool::pace()
    }
}

impl Host for ShardHost {
    fn troubles(&self) -> Option<&clinch_actor::trouble::Troubles> {
        Some(&self.context.troubles)
    }

    fn now(&self) -> WallMs {
        self.context.clock.wall()
    }

    fn clock_uncertainty(&self) -> std::time::Duration {
        self.context.clock.uncertainty()
    }

    fn restored_at(&self, actor: ActorId) -> Result<Option<WallMs>, Error> {
        let head = crate::store::states::read_head(&self.provisional, actor).map_err(Error::internal)?;
        Ok(head.and_then(|head| crate::images::versions::imported_at(head.version)))
    }

    fn has_newest_layout(&self) -> bool {
        (self.context.has_newest_layout)()
    }

    fn resumed(&self) -> WallMs {
        (self.context.resumed)().unwrap_or_else(|| self.now())
    }

    fn random_u128(&self) -> u128 {
        self.context.rng.u128()
    }

    fn kv_get(&self, actor: ActorId, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.provisional
            .get(&keys::kv(actor, key))
            .map_err(Error::internal)
    }

    fn kv_scan(
        &self,
        actor: ActorId,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, Error> {
        let prefix = keys::kv(actor, &[]);
        let start = match start {
            Bound::Included(key) => Bound::Included(keys::kv(actor, key)),
            Bound::Excluded(key) => Bound::Excluded(keys::kv(actor, key)),
            Bound::Unbounded => Bound::Included(prefix.clone()),
        };
        let end = match end {
            Bound::Included(key) => Bound::Included(keys::kv(actor, key)),
            Bound::Excluded(key) => Bound::Excluded(keys::kv(actor, key)),
            Bound::Unbounded => Bound::Excluded(keys::end_of(&prefix)),
        };
        let rows = self
            .provisional
            .scan(
                start.as_ref().map(Vec::as_slice),
                end.as_ref().map(Vec::as_slice),
                limit,
                reverse,
            )
            .map_err(Error::internal)?;
        Ok(rows
            .into_iter()
            .map(|(key, value)| (key[keys::KV_PREFIX..].to_vec(), value))
            .collect())
    }

    fn schedule_due(&self, actor: ActorId, id: ScheduleId) -> Result<Option<WallMs>, Error> {
        let due = self
            .provisional
            .get(&keys::schedule_of_actor(actor, id))
            .map_err(Error::internal)?;
        Ok(due.and_then(|due| Some(WallMs(u64::from_be_bytes(*due.first_chunk()?)))))
    }

    fn schedules(&self, actor: ActorId) -> Result<Vec<ScheduleEntry>, Error> {
        let prefix = keys::schedules_of_actor(actor);
        let end = keys::end_of(&prefix);
        let rows = self
            .provisional
            .scan(Bound::Included(&prefix), Bound::Excluded(&end), usize::MAX, false)
            .map_err(Error::internal)?;
        let mut entries = Vec::with_capacity(rows.len());
        for (key, due) in rows {
            let malformed = || Error::internal(format!("a schedule of actor {actor} is malformed"));
            let id = key
                .get(prefix.len()..)
                .and_then(|k| k.try_into().ok())
                .ok_or_else(malformed)?;
            let id = ScheduleId(u128::from_be_bytes(id));
            let due = WallMs(u64::from_be_bytes(due[..].try_into().map_err(|_| malformed())?));
            let Some(bytes) = self
                .provisional
                .get(&keys::schedule(due, actor, id))
                .map_err(Error::internal)?
            else {
                continue;
            };
            entries.push(records::read_schedule(due, id, &bytes).map_err(Error::internal)?);
        }
        entries.sort_by_key(|e| (e.due, e.id));
        Ok(entries)
    }

    fn queue(&self, actor: ActorId, queue: &str, committed: bool) -> Result<Vec<Stored>, Error> {
        self.queue_page(actor, queue, committed, MessageId(0), usize::MAX)
    }

    fn queue_page(
        &self,
        actor: ActorId,
        queue: &str,
        committed: bool,
        from: MessageId,
        limit: usize,
    ) -> Result<Vec<Stored>, Error> {
        let (first, range) = (
            records::message(actor, queue, from),
            Prefix::of(records::queue_of(actor, queue)),
        );
        let (start, end) = (Bound::Included(&first[..]), range.end());
        let rows = if !committed {
            self.provisional.scan(start, end, limit, false)
        } else if let Some(inheritance) = self.provisional.inheritance() {
            let applied = Provisional::new(self.context.reader.clone());
            applied.inherit(inheritance.clone());
            applied.scan(start, end, limit, false)
        } else {
            self.context.reader.scan(start, end, limit, false)
        };
        let mut messages = Vec::new();
        for (key, value) in rows.map_err(Error::internal)? {
            let record: MessageRecord = codec::decode(&value).map_err(Error::internal)?;
            let Some((_, id)) = records::parse_message(&key) else {
                return Err(Error::internal(format!(
                    "a queue message of actor {actor} is malformed"
                )));
            };
            messages.push(record.into_stored(queue, id));
        }
        Ok(messages)
    }

    fn schedule_history(&self, actor: ActorId, schedule: ScheduleId) -> Result<Vec<RunRecord>, Error> {
        let range = Prefix::of(records::history_of(actor, schedule));
        let rows = self
            .provisional
            .scan(range.start(), range.end(), records::HISTORY_MAX as usize, true)
            .map_err(Error::internal)?;
        rows.iter()
            .map(|(key, value)| records::read_run(key, value).map_err(Error::internal))
            .collect()
    }

    fn spawn(&self, turn: &Turn, spawn: Spawn) {
        crate::runtime::spawned::begin(&self.context, turn, spawn);
    }

    fn conns(&self, actor: ActorId) -> Vec<Arc<ConnSeat>> {
        self.seats.of(actor)
    }

    fn pages(&self) -> Option<&dyn PageStore> {
        Some(self)
    }

    fn node(&self) -> NodeId {
        self.context.node
    }

    fn epoch(&self) -> Epoch {
        self.epoch
    }

    fn caller(&self) -> Arc<dyn Caller> {
        self.context.caller.clone()
    }

    fn call_sessions(&self) -> Option<&Arc<CallSessions>> {
        let (context, sessions, ownership) = (&self.context, &self.sessions, self.ownership?);
        let new = || CallSessions::new(context.own_cluster, context.region, self.epoch, ownership.0);
        (sessions.get().is_some() || (context.has_newest_layout)()).then(|| sessions.get_or_init(new))
    }

    fn data(&self, type_id: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.context.registry.data_of(type_id)
    }

    fn settled(&self, turn: &Arc<Turn>) -> BoxFuture<'static, Result<(), Error>> {
        let turn = turn.clone();
        let settled = self.ask(|done| Internal::Settled { turn, done });
        Box::pin(async { settled.await.map(drop) })
    }

    fn with_state(
        &self,
        actor: ActorId,
        turn: Arc<Turn>,
        f: ReadState,
    ) -> BoxFuture<'static, Result<Box<dyn Any + Send>, Error>> {
        if let Err(error) = check_chain(actor, &turn) {
            return Box::pin(std::future::ready(Err(error)));
        }
        self.ask(|done| Internal::Read {
            actor,
            turn,
            work: f,
            done,
        })
    }

    fn update_state(
        &self,
        actor: ActorId,
        turn: Arc<Turn>,
        f: UpdateState,
    ) -> BoxFuture<'static, Result<Box<dyn Any + Send>, Error>> {
        if let Err(error) = check_chain(actor, &turn) {
            return Box::pin(std::future::ready(Err(error)));
        }
        self.ask(|done| Internal::Update {
            actor,
            turn,
            work: f,
            done,
        })
    }
}

/// Refuses access to the state for an action that the actor's own turn waits for: the state is free only after that turn.
fn check_chain(actor: ActorId, turn: &Turn) -> Result<(), Error> {
    if !turn.chain.contains(&actor) {
        return Ok(());
    }
    Err(crate::shard::deadlock::deadlock(&turn.actor, &turn.chain).into())
}
