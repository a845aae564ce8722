//! One shard with its driver, on a store in memory. Batches commit at once, or when the test allows it.
//!
//! Not here: replicas, leases, disks and the network. The tests of nodes have them.

mod driver;

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clinch::{
    Actor, Answered, Body, BoxFuture, Caller, ConnId, Error, IntoKey, OutgoingCall, RawHandle, Registry,
};
use clinch_seams::{NodeRng, Tasks};
use clinch_shard::memory::{Memory, Pressure};
use clinch_shard::{
    Context, CrashNotes, EventHub, EventStream, HttpSeat, ProposerConfig, Replicas, ReplyTo, Shard, SlotSet,
    Watchdog,
};
use clinch_storage::{Batch, BatchBuilder, GroupId, GroupReader, MemoryGroup};
use clinch_types::{
    ActorId, CallError, CallOp, CallReply, CallRequest, CallResponse, Clock, ClusterId, Epoch, Homes, NodeId,
    Reaction, RegionHint, RegionId, RequestId, SessionId, ShardId, Slot, Target, WallMs,
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use self::driver::Driver;

/// Timeout of a call that names none.
const CALL_TIMEOUT: Duration = Duration::from_secs(70);
/// Pause before a call is repeated.
const PAUSE: Duration = Duration::from_millis(5);
const SHARD: ShardId = ShardId(0);

/// A shard that its tests own alone. Clones are the same shard.
#[derive(Clone)]
pub struct Engine(Arc<Inner>);

struct Inner {
    group: MemoryGroup,
    clock: Arc<TestClock>,
    rng: Arc<NodeRng>,
    events: Arc<EventHub>,
    expose_errors: bool,
    troubles: clinch::trouble::Troubles,
    /// Whether batches commit.
    commits: watch::Sender<bool>,
    /// The number of the batch during whose commit the ownership ends, and whether the batch is kept.
    power_cut: Mutex<Option<(usize, bool)>>,
    /// Committed batches, and the turns in them.
    committed: Mutex<(usize, usize)>,
    /// The session numbers of calls that bring no request id.
    calls: AtomicU64,
    epoch: AtomicU64,
    /// The current ownership, unless the shard is stopped.
    owner: Mutex<Option<Owner>>,
    /// Gets the moves to a second region, if the test plays one.
    far: Mutex<Option<mpsc::UnboundedSender<Receipt>>>,
    region: RegionId,
    /// What the shard knows of the regions.
    homes: Mutex<Arc<Homes>>,
    is_full: AtomicBool,
    has_newest_layout: AtomicBool,
    pressure: Mutex<Pressure>,
    /// As [`Context::resumed`].
    resumed: Mutex<Option<WallMs>>,
    /// What the shard knows of removed namespaces.
    removed: Mutex<clinch_shard::RemovedNamespaces>,
    /// The shard that gets the moves to another region, if the test has one.
    peer: Mutex<Option<Engine>>,
    /// The committed batches, if the test wants them.
    log: Mutex<Option<Vec<Batch>>>,
}

/// Answers the message that has the records of a moving actor.
type Receipt = oneshot::Sender<Result<CallReply, Error>>;

#[derive(Clone)]
struct Owner {
    messages: mpsc::UnboundedSender<Message>,
    tasks: Tasks,
}

enum Message {
    Call(Box<CallRequest>, Instant, ReplyTo),
    List(ActorId, oneshot::Sender<bool>),
    TakeOverAgain,
    With(Box<dyn FnOnce(&mut Shard) + Send>),
    Stop(oneshot::Sender<()>),
    /// Give these slots to another shard, and end.
    GiveAway(Box<SlotSet>, oneshot::Sender<()>),
}

/// Wall time that follows the time of tokio, which a test can pause.
struct TestClock {
    began: Instant,
    jumped: Mutex<Duration>,
}

impl Clock for TestClock {
    fn mono(&self) -> std::time::Instant {
        Instant::now().into_std()
    }

    fn wall(&self) -> WallMs {
        // 2026-01-01, because the first milliseconds of 1970 leave no room for times in the past.
        WallMs(1_767_225_600_000).after(self.began.elapsed() + *self.jumped.lock())
    }
}

impl clinch_shard::space::Room for Engine {
    fn is_limited(&self, _: &str) -> bool {
        self.0.is_full.load(Ordering::Relaxed)
    }

    fn admit(&self, namespace: &str, growth: clinch_shard::space::Growth) -> Result<(), Error> {
        match growth.adds && self.is_limited(namespace) {
            true => Err(Error::new("storage", "full", "the disk is full")),
            false => Ok(()),
        }
    }
}

impl Memory for Engine {
    fn pressure(&self) -> Pressure {
        *self.0.pressure.lock()
    }

    fn mib(&self) -> (u64, u64) {
        (0, 0)
    }
}

impl Engine {
    /// The failures and stuck turns of all ownerships.
    pub fn troubles(&self) -> &clinch::trouble::Troubles {
        &self.0.troubles
    }

    /// Sets how short the memory is.
    pub fn set_pressure(&self, pressure: Pressure) {
        *self.0.pressure.lock() = pressure;
    }

    /// Sets whether the disk is full.
    pub fn set_full(&self, is_full: bool) {
        self.0.is_full.store(is_full, Ordering::Relaxed);
    }

    /// A shard with these actor types and an empty store.
    pub fn start(registry: Registry) -> Self {
        Self::start_with(registry, false)
    }

    /// As [`Engine::start`]. `expose_errors` says whether callers see the causes of internal errors.
    pub fn start_with(registry: Registry, expose_errors: bool) -> Self {
        Self::new(registry, expose_errors, RegionId::default())
    }

    /// As [`Engine::start`], for a shard of this region. It keeps its [`Engine::log`].
    pub fn start_in(registry: Registry, region: RegionId) -> Self {
        let engine = Self::new(registry, false, region);
        *engine.0.log.lock() = Some(Vec::new());
        engine
    }

    /// A shard that goes on after the batches of another one, a minute later. It uses none of that one's ids again.
    pub async fn start_on(batches: &[Batch], registry: Registry) -> Self {
        let engine = Self::start_in(Registry::new(), RegionId::default());
        engine.stop().await;
        engine.0.calls.store(1 << 32, Ordering::Relaxed);
        engine.continue_from(&engine, batches);
        engine.jump_clock(Duration::from_secs(60));
        engine.begin(registry);
        engine
    }

    fn new(registry: Registry, expose_errors: bool, region: RegionId) -> Self {
        let engine = Self(Arc::new(Inner {
            group: MemoryGroup::new(GroupId::shard(SHARD)),
            clock: Arc::new(TestClock {
                began: Instant::now(),
                jumped: Mutex::default(),
            }),
            rng: Arc::new(NodeRng::new(Some(1 + u64::from(region.0)))),
            events: Arc::default(),
            expose_errors,
            troubles: Default::default(),
            commits: watch::Sender::new(true),
            power_cut: Mutex::default(),
            committed: Mutex::default(),
            calls: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
            owner: Mutex::new(None),
            far: Mutex::new(None),
            region,
            homes: Mutex::default(),
            is_full: AtomicBool::new(false),
            has_newest_layout: AtomicBool::new(true),
            pressure: Mutex::new(Pressure::Low),
            resumed: Mutex::new(Some(WallMs(0))),
            removed: Mutex::default(),
            peer: Mutex::new(None),
            log: Mutex::new(None),
        }));
        engine.begin(registry);
        engine
    }

    /// Sets the version of the cluster state that the node of the shard has, and its removed namespaces.
    pub fn know_removed(&self, version: u64, names: &[&str]) {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        *self.0.removed.lock() = clinch_shard::RemovedNamespaces {
            version,
            names,
            ..Default::default()
        };
    }

    /// As [`Engine::know_removed`], for a state in which the namespace `default` is being imported.
    pub fn know_import(&self, version: u64, import: clinch_types::Version) {
        self.know_removed(version, &[]);
        self.0.removed.lock().imports.insert("default".into(), import);
    }

    /// Stops the shard as a node does that ends in order: its actors fall asleep first.
    pub async fn stop(&self) {
        let owner = self.0.owner.lock().clone().expect("the shard runs");
        let (done, stopped) = oneshot::channel();
        drop(owner.messages.send(Message::Stop(done)));
        stopped.await.expect("the shard runs");
        owner.tasks.end().await;
        self.0.owner.lock().take();
    }

    /// Begins the next ownership of a stopped shard, on what the earlier ones have committed.
    pub fn begin(&self, registry: Registry) {
        let inner = &self.0;
        let epoch = Epoch(inner.epoch.fetch_add(1, Ordering::Relaxed) + 1);
        let tasks = Tasks::default();
        let (messages, received) = mpsc::unbounded_channel();
        let (ended, ended_rx) = mpsc::channel(1024);
        let (asked, asked_rx) = mpsc::channel(1024);
        let notes = CrashNotes::new(|_, _| Box::pin(std::future::ready(false)));
        let (engine, removed) = (self.clone(), self.clone());
        let context = Context {
            id: SHARD,
            cluster: ClusterId::default(),
            own_cluster: ClusterId::default(),
            node: NodeId(1),
            region: inner.region,
            proposer: Arc::new(ProposerConfig::default()),
            expose_errors: inner.expose_errors,
            reader: inner.group.reader(),
            log: clinch_storage::LogReader::default(),
            registry,
            caller: Arc::new(self.clone()),
            clock: inner.clock.clone(),
            rng: inner.rng.clone(),
            events: inner.events.clone(),
            tasks: tasks.clone(),
            ended,
            asked,
            thread: Watchdog::default().enter(notes.clone()),
            crash_notes: notes,
            troubles: inner.troubles.clone(),
            regions: Box::new(move || engine.0.homes.lock().clone()),
            removed_namespaces: Box::new(move |known| {
                Some(removed.0.removed.lock().clone()).filter(|now| now.version > known)
            }),
            has_newest_layout: {
                let engine = self.clone();
                Box::new(move || engine.0.has_newest_layout.load(Ordering::Relaxed))
            },
            resumed: {
                let engine = self.clone();
                Box::new(move || *engine.0.resumed.lock())
            },
            replicas: Box::new(|| Replicas {
                up: vec![(NodeId(1), Duration::MAX)],
                all: 1,
            }),
            room: Arc::new(self.clone()),
            memory: Arc::new(self.clone()),
            turns: AtomicU64::new(1),
            take_overs: AtomicU64::new(0),
        };
        let context = Arc::new(context);
        let shard = Shard::take_over(context.clone(), epoch).expect("a readable store");
        let driver = Driver {
            engine: self.clone(),
            shard,
            context,
            commits: inner.commits.subscribe(),
            in_flight: None,
            messages: received,
            ended: ended_rx,
            asked: asked_rx,
        };
        tasks.spawn(driver.run());
        *inner.owner.lock() = Some(Owner { messages, tasks });
    }

    /// Stops the shard in order and begins its next ownership.
    pub async fn restart(&self, registry: Registry) {
        self.stop().await;
        self.begin(registry);
    }

    /// Gives the shard up and takes it over in the same term, as a node does after a refused batch.
    pub fn take_over_again(&self) {
        self.send(Message::TakeOverAgain);
    }

    /// Ends the ownership while the batch with this number, counted from 0, is in flight. The next ownership begins at once.
    pub fn cut_power_at(&self, batch: usize, is_kept: bool) {
        *self.0.power_cut.lock() = Some((batch, is_kept));
    }

    /// Whether the batch of [`Engine::cut_power_at`] has not come yet.
    pub fn awaits_power_cut(&self) -> bool {
        self.0.power_cut.lock().is_some()
    }

    /// Lets the test play region 1: it answers the moves to there.
    pub fn second_region(&self) -> mpsc::UnboundedReceiver<Receipt> {
        let (far, moves) = mpsc::unbounded_channel();
        *self.0.far.lock() = Some(far);
        self.change_homes(|homes| drop(homes.slots.insert(RegionId(1), Vec::new())));
        moves
    }

    /// Sends the actors that move away to the shard of another region.
    pub fn send_moves_to(&self, peer: &Engine) {
        *self.0.peer.lock() = Some(peer.clone());
        self.change_homes(|homes| drop(homes.slots.insert(peer.0.region, Vec::new())));
    }

    /// Says whether the cluster has the newest layout. It has, unless this is called.
    pub fn set_newest_layout(&self, has: bool) {
        self.0.has_newest_layout.store(has, Ordering::Relaxed);
    }

    /// Makes the cluster quiet, as after a restore, or resumes it. The next ownership knows it.
    pub fn set_quiet(&self, is_quiet: bool) {
        *self.0.resumed.lock() = (!is_quiet).then(|| self.0.clock.wall());
    }

    /// Changes what the shard knows of the regions.
    pub fn change_homes(&self, change: impl FnOnce(&mut Homes)) {
        let mut homes = self.0.homes.lock();
        let mut changed = Homes::clone(&homes);
        change(&mut changed);
        *homes = Arc::new(changed);
    }

    /// Calls the shard in the task of its driver.
    pub async fn with_shard<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Shard) -> T + Send + 'static,
    ) -> T {
        let (reply, result) = oneshot::channel();
        self.send(Message::With(Box::new(|shard| drop(reply.send(call(shard))))));
        result.await.expect("the shard runs")
    }

    /// Stores a record, without the shard.
    pub fn put_record(&self, key: &[u8], value: &[u8]) {
        let mut batch = BatchBuilder::with_capacity(0);
        batch.put(key, value);
        let batch = batch.finish();
        if let Some(log) = &mut *self.0.log.lock() {
            log.push(batch.clone());
        }
        self.0.group.apply(batch).expect("a sound batch");
    }

    /// Applies batches to a stopped shard that takes the place of another one. It uses none of that one's ids again.
    pub fn continue_from(&self, other: &Self, batches: &[Batch]) {
        for batch in batches {
            self.0.group.apply(batch.clone()).expect("a sound batch");
        }
        self.0
            .calls
            .store(other.0.calls.load(Ordering::Relaxed), Ordering::Relaxed);
        for _ in 0..1000 {
            self.0.rng.u128();
        }
    }

    /// Reads the committed records.
    pub fn reader(&self) -> GroupReader {
        self.0.group.reader()
    }

    /// As [`MemoryGroup::before_get`].
    pub fn before_get(&self, hook: impl FnMut(&[u8]) + Send + 'static) {
        self.0.group.before_get(hook);
    }

    /// Overwrites a record of a stopped shard, as a faulty disk would.
    pub fn damage(&self, key: &[u8], value: &[u8]) {
        let mut batch = clinch_storage::BatchBuilder::new();
        batch.put(key, value);
        self.0.group.apply(batch.finish()).expect("a sound batch");
    }

    /// Sends an operation to an actor by its id, and returns the output.
    pub async fn ask(&self, id: ActorId, op: CallOp) -> Result<Vec<u8>, Error> {
        Ok(self.carry(OutgoingCall::new(Target::Id(id), op)).await?.output)
    }

    /// The warnings in the status of an actor, each as its code and its message.
    pub async fn warnings(&self, id: ActorId) -> Vec<String> {
        let look = self.ask(id, CallOp::Look).await.expect("the actor exists");
        let look: clinch_types::ActorLook = clinch_types::codec::decode(&look).expect("a status");
        let warnings = look.warnings.iter();
        warnings
            .map(|one| format!("{}: {}", one.code, one.message))
            .collect()
    }

    /// The committed batches of a shard from [`Engine::start_in`].
    pub fn log(&self) -> Vec<Batch> {
        self.0.log.lock().clone().expect("a shard that keeps its log")
    }

    /// Gives a slot to another shard, and ends the ownership.
    pub async fn give_away(&self, slot: Slot) {
        let owner = self.0.owner.lock().clone().expect("the shard runs");
        let (done, given) = oneshot::channel();
        let slots = Box::new([slot].into_iter().collect());
        drop(owner.messages.send(Message::GiveAway(slots, done)));
        given.await.expect("the shard runs");
        owner.tasks.end().await;
    }

    /// As [`Engine::give_away`], and starts a shard with the records that go along with the slot.
    pub async fn split_off(&self, slot: Slot, registry: Registry) -> Self {
        self.give_away(slot).await;
        let (slots, mut batch): (SlotSet, _) = ([slot].into_iter().collect(), BatchBuilder::with_capacity(0));
        let all = self
            .reader()
            .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        for (key, value) in all.expect("a readable store") {
            if clinch_shard::goes_along(&slots, &key, &value) {
                batch.put(&key, &value);
            }
        }
        let new = Self::start(Registry::new());
        new.stop().await;
        new.0.group.apply(batch.finish()).expect("a sound batch");
        new.0
            .calls
            .store(self.0.calls.load(Ordering::Relaxed), Ordering::Relaxed);
        new.begin(registry);
        new
    }

    /// Number of stored records that have the id of this actor in their key.
    pub fn records_of(&self, actor: ActorId) -> usize {
        let reader = self.0.group.reader();
        let all = reader.scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        let all = all.expect("a readable store").into_iter();
        all.filter(|(key, _)| key.windows(16).any(|part| part == actor.as_bytes()))
            .count()
    }

    /// Whether batches commit. While they do not, nothing that depends on them may leave the shard.
    pub fn let_commit(&self, commits: bool) {
        self.0.commits.send_replace(commits);
    }

    /// Number of committed batches, and of turns in them.
    pub fn committed(&self) -> (usize, usize) {
        *self.0.committed.lock()
    }

    /// The epoch of the current ownership.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.0.epoch.load(Ordering::Relaxed))
    }

    /// The wall time of the shard.
    pub fn now(&self) -> WallMs {
        self.0.clock.wall()
    }

    /// Sets the wall clock forward. Timers do not notice it.
    pub fn jump_clock(&self, by: Duration) {
        *self.0.clock.jumped.lock() += by;
    }

    /// The committed events of an actor from now on.
    pub fn subscribe(&self, actor: ActorId) -> EventStream {
        self.0.events.subscribe(actor)
    }

    /// Whether the actor is in memory. Unlike a call, this does not keep the actor awake.
    pub async fn awake(&self, actor: ActorId) -> bool {
        let (reply, awake) = oneshot::channel();
        self.send(Message::List(actor, reply));
        awake.await.expect("the shard runs")
    }

    /// A handle to the actor with this key.
    pub fn get<A: Actor>(&self, key: impl IntoKey) -> A::Handle {
        A::Handle::from(self.raw(A::NAME, key))
    }

    /// A handle to an actor by its id.
    pub fn get_by_id<A: Actor>(&self, id: ActorId) -> A::Handle {
        A::Handle::from(RawHandle::new(Arc::new(self.clone()), Target::Id(id)))
    }

    /// As [`Engine::get`], for a type of which only the name is known.
    pub fn raw(&self, name: &str, key: impl IntoKey) -> RawHandle {
        RawHandle::by_key(Arc::new(self.clone()), "default", name, key)
    }

    /// Sends a call once, as a client of a cluster with several regions does.
    pub async fn call_with_region_hint(
        &self,
        call: OutgoingCall,
        region_hint: RegionHint,
    ) -> Result<CallReply, CallError> {
        let region_hint = Some(region_hint);
        self.request(&CallRequest {
            region_hint,
            ..self.request_of(call)
        })
        .await
    }

    /// Sends a call once.
    pub async fn call_once(&self, call: OutgoingCall) -> Result<CallReply, CallError> {
        self.response_to(call).await.into_result()
    }

    /// As [`Engine::call_once`], with the whole response.
    pub async fn response_to(&self, call: OutgoingCall) -> CallResponse {
        self.respond(&self.request_of(call)).await
    }

    /// Sends a request as it is.
    pub async fn request(&self, request: &CallRequest) -> Result<CallReply, CallError> {
        self.respond(request).await.into_result()
    }

    async fn respond(&self, request: &CallRequest) -> CallResponse {
        let (reply, answer) = oneshot::channel();
        let until = Instant::now() + CALL_TIMEOUT;
        self.send(Message::Call(
            Box::new(request.clone()),
            until,
            ReplyTo::Local(reply),
        ));
        answer.await.unwrap_or_else(|_| CallResponse::failed(dropped()))
    }

    fn send(&self, message: Message) {
        let owner = self.0.owner.lock().clone();
        // A message to a stopped shard is dropped, and its sender learns of it.
        drop(owner.map(|owner| owner.messages.send(message)));
    }

    /// Sends a call, and repeats it as clients do while it may still be executed.
    async fn carry(&self, call: OutgoingCall) -> Result<CallReply, Error> {
        let far = self.0.far.lock().clone();
        if let (CallOp::Receive { .. }, Some(far)) = (&call.op, far) {
            let (receipt, answer) = oneshot::channel();
            drop(far.send(receipt));
            return answer.await.map_err(|_| overdue())?;
        }
        let peer = self.0.peer.lock().clone();
        if let (CallOp::Receive { .. }, Some(peer)) = (&call.op, peer) {
            return Ok(peer.request(&peer.request_of(call)).await?);
        }
        self.repeat(call).await.0
    }

    async fn repeat(&self, call: OutgoingCall) -> clinch::Replied {
        let until = Instant::now() + call.timeout.unwrap_or(CALL_TIMEOUT);
        let request = self.request_of(call);
        loop {
            let response = tokio::time::timeout_at(until, self.respond(&request)).await;
            let response = response.unwrap_or_else(|_| CallResponse::failed(overdue()));
            let is_stored = response.is_stored();
            match response.into_result() {
                Err(error) if error.reaction() != Reaction::Final && Instant::now() + PAUSE < until => {
                    tokio::time::sleep(PAUSE).await;
                }
                answer => return (answer.map_err(Error::from), is_stored),
            }
        }
    }

    /// Sends a call with a body, once.
    async fn offer(&self, call: OutgoingCall, body: Option<Body>) -> Result<Answered, Error> {
        let until = Instant::now() + call.timeout.unwrap_or(CALL_TIMEOUT);
        let (seat, answer) = HttpSeat::new(body);
        let request = Box::new(self.request_of(call));
        self.send(Message::Call(request, until, ReplyTo::Exchange(Box::new(seat))));
        let answer = tokio::time::timeout_at(until, answer).await;
        Ok(answer
            .map_err(|_| overdue())?
            .unwrap_or_else(|_| Err(dropped()))?)
    }

    fn request_of(&self, call: OutgoingCall) -> CallRequest {
        let mut request = call.into_request();
        if request.needs_id() {
            let seq = self.0.calls.fetch_add(1, Ordering::Relaxed) + 1;
            let session = SessionId(1 + u128::from(self.0.region.0));
            request.set_id(RequestId { session, seq }, 1);
        }
        request
    }
}

fn overdue() -> CallError {
    CallError::Perhaps {
        reason: "no answer in time".into(),
    }
}

fn dropped() -> CallError {
    CallError::Unavailable {
        shard: SHARD,
        reason: "the shard is stopped".into(),
    }
}

impl Caller for Engine {
    fn call(&self, call: OutgoingCall) -> BoxFuture<'static, Result<CallReply, Error>> {
        let engine = self.clone();
        Box::pin(async move { engine.carry(call).await })
    }

    fn call_of_turn(&self, mut call: OutgoingCall) -> BoxFuture<'static, clinch::Replied> {
        // As a node does.
        call.has_unblocked_caller = call.chain.is_empty();
        let engine = self.clone();
        Box::pin(async move { engine.repeat(call).await })
    }

    fn exchange(
        &self,
        call: OutgoingCall,
        body: Option<Body>,
    ) -> BoxFuture<'static, Result<Answered, Error>> {
        let engine = self.clone();
        Box::pin(async move { engine.offer(call, body).await })
    }

    fn draw_conn(&self) -> Option<ConnId> {
        Some(ConnId(self.0.rng.u128()))
    }
}
