//! An actor with every kind of record is destroyed, moved, split and copied.
//!
//! The table of the product says which kinds exist. What must become of each is stated here again, so a wrong answer in the table fails.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use clinch::Caller as _;
use clinch_engine_tests::actors::post::Inbox;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, outgoing, target};
use clinch_engine_tests::{Engine, eventually, gate};
use clinch_shard::{
    CopyFilter, CopyMark, CopyPart, Discard, DiscardStep, LostActor, LostQuery, Side, SlotSet, Wanted, Which,
    goes_along,
};
use clinch_storage::Write;
use clinch_types::{ActorId, CallOp, RegionHint, RegionId, ShardId, Slot, Target, wire};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use self::kinds::{OnCompare, Owner, RecordKind};

#[path = "../../src/store/kinds.rs"]
#[expect(dead_code, reason = "the test has its own answers to most questions")]
pub(crate) mod kinds;

const OLD: RegionId = RegionId(0);
const HOME: RegionId = RegionId(1);
const NAMESPACE: &str = "default";
/// Longer than a shard waits for a silent gateway.
const SETTLE: Duration = Duration::from_secs(20);

/// What a kind of record is to an actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Its data, which is wherever the actor is.
    Data,
    /// Of its connections, which move but are not copied.
    Connection,
    /// Copied, but a move does not send it as it is.
    OfRegion,
    /// Written by one of the operations.
    Bookkeeping,
    /// For operators. The tests in `sends` and `images` destroy, move and split an actor with these.
    Operator,
    /// Not the actor's.
    Foreign,
}

/// A new kind needs a role here, and [`Scene::new`] or an operation must then write it.
fn role(kind: RecordKind) -> Role {
    use RecordKind as K;
    match kind {
        K::Actor
        | K::Directory
        | K::State
        | K::StatePart
        | K::KvSize
        | K::AwakeMark
        | K::Kv
        | K::PageHead
        | K::Page
        | K::StagedPage
        | K::ScheduleIndex
        | K::Schedule
        | K::QueueMessage
        | K::KeyedAnswer
        | K::ScheduleRun => Role::Data,
        K::Connection | K::DisconnectMark | K::Events => Role::Connection,
        K::Send | K::EpochOffset | K::Answer => Role::OfRegion,
        K::PurgeMark
        | K::Home
        | K::MovedTo
        | K::MoveOut
        | K::MoveIn
        | K::MoveInByKey
        | K::Copy
        | K::Promoted => Role::Bookkeeping,
        K::FailedSend | K::PauseMark | K::ImportMark | K::Imported => Role::Operator,
        K::Rejection | K::Crash | K::CopyMark | K::DiscardMark | K::DeletedVersion | K::GivenSlots => {
            Role::Foreign
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Full {
    ticks: u64,
    text: String,
}

#[derive(Event)]
#[event(name = "said")]
struct Said(String);

#[clinch::actor(name = "full", events(Said), sleep_after = "never", sql = ["CREATE TABLE t (a)"])]
impl Full {
    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        c.queue::<u32>("empty").next().await.map(drop)
    }

    /// Writes more KV entries than the destroying turn deletes itself.
    #[action]
    fn fill(&mut self, c: &Ctx<Self>) -> Result<()> {
        (0..40).try_for_each(|entry| c.kv().put(format!("{entry}"), &entry))?;
        self.text = "a base of more than two KiB ".repeat(100);
        c.queue("numbers").push(&7_u32)?;
        c.sql().execute("INSERT INTO t VALUES ('a row')", ())?;
        c.me().tick().every("beat", Duration::from_secs(120)).map(drop)
    }

    #[action]
    fn tick(&mut self) {
        self.ticks += 1;
        self.text += &"a sealed patch ".repeat(50);
    }

    /// Ends one connection, and leaves an event for the other one and a send that waits for the gate.
    #[action]
    fn speak(&mut self, c: &Ctx<Self>, gate: String) -> Result<()> {
        c.broadcast(Said("hello".into()));
        c.conns()[0].disconnect("bye");
        c.get::<Inbox>("inbox").hold(gate).send()
    }

    #[action]
    fn send_by_id(&mut self, c: &Ctx<Self>, to: ActorId, gate: String) -> Result<()> {
        c.by_id::<Inbox>(to).hold(gate).send()
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Full>().actor::<Inbox>()
}

type Records = BTreeMap<Bytes, Bytes>;

fn kind_of(key: &[u8]) -> RecordKind {
    RecordKind::of(key).expect("a kind of the table")
}

fn kinds_of(records: &Records) -> BTreeSet<RecordKind> {
    records.keys().map(|key| kind_of(key)).collect()
}

fn with_roles(records: &Records, roles: &[Role]) -> Records {
    let mut records = records.clone();
    records.retain(|key, _| roles.contains(&role(kind_of(key))));
    records
}

pub(crate) fn all_slots() -> SlotSet {
    (0..Slot::COUNT).map(Slot).collect()
}

/// Moves an actor, and calls it in its new region.
pub(crate) async fn move_actor(id: ActorId, from: &Engine, to: &Engine, region: RegionId) {
    from.call(outgoing(Target::Id(id), CallOp::Move { region }))
        .await
        .unwrap();
    let look = |grant| {
        let (directory, caller) = (OLD, None);
        (
            outgoing(Target::Id(id), CallOp::Look),
            RegionHint::Spread {
                directory,
                caller,
                grant,
            },
        )
    };
    let (call, region_hint) = look(None);
    let refusal = from.call_with_region_hint(call, region_hint).await.unwrap_err();
    let (call, region_hint) = look(Some(wire::redirect_in(&refusal).expect("a redirect").generation));
    to.call_with_region_hint(call, region_hint).await.unwrap();
}

/// Two regions, and an actor that has come from one to the other, and has every kind of record that it can have at once.
struct Scene {
    old: Engine,
    home: Engine,
    id: ActorId,
    /// The records of the actor.
    records: Records,
    /// Holds up its send.
    gate: String,
}

impl Scene {
    async fn new(name: &str) -> Self {
        let (old, home) = (
            Engine::start_in(registry(), OLD),
            Engine::start_in(registry(), HOME),
        );
        old.send_moves_to(&home);
        home.send_moves_to(&old);
        let id = old.get::<Full>("a").resolve().await.unwrap();
        move_actor(id, &old, &home, HOME).await;
        let actor = home.get_by_id::<Full>(id);
        actor.fill().idempotency_key("fill").await.unwrap();
        tokio::time::sleep(Duration::from_secs(121)).await;
        for _ in 0..2 {
            let socket = Socket::open(&home, &target("full", "a"), "user").await.unwrap();
            socket.subscribe("said").await.unwrap();
        }
        let gate = format!("record-kinds-{name}");
        actor.speak(gate.clone()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        // A stage is gone within moments, so a test cannot hold one that the shard has made.
        home.put_record(
            &[RecordKind::StagedPage.prefix(), id.as_bytes(), &[0; 12]].concat(),
            &[1],
        );
        let mut scene = Self {
            old,
            home,
            id,
            records: Records::new(),
            gate,
        };
        scene.records = scene.records_in(&scene.home);
        let at_once =
            |kind: &RecordKind| !matches!(role(*kind), Role::Bookkeeping | Role::Operator | Role::Foreign);
        assert_eq!(
            kinds_of(&scene.records),
            RecordKind::all().filter(at_once).collect()
        );
        scene
    }

    fn mentions(&self, key: &[u8], value: &[u8]) -> bool {
        let has_id = |bytes: &[u8]| bytes.windows(16).any(|part| part == self.id.as_bytes());
        // The mark of a copy has the last key that was copied.
        has_id(key) || has_id(value) && !RecordKind::CopyMark.has(key)
    }

    /// The records of a shard that have the id of the actor.
    fn records_in(&self, engine: &Engine) -> Records {
        let all = engine
            .reader()
            .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        all.unwrap()
            .into_iter()
            .filter(|(key, value)| self.mentions(key, value))
            .collect()
    }

    fn kinds_in(&self, engine: &Engine) -> BTreeSet<RecordKind> {
        kinds_of(&self.records_in(engine))
    }

    /// Checks that a split would give each record that was ever written for the actor to the shard with its slot. Returns their kinds.
    fn written(&self) -> BTreeSet<RecordKind> {
        let own: SlotSet = [self.id.slot()].into_iter().collect();
        let others: SlotSet = (0..Slot::COUNT)
            .map(Slot)
            .filter(|slot| !own.contains(*slot))
            .collect();
        let mut written = BTreeSet::new();
        for batch in self.old.log().into_iter().chain(self.home.log()) {
            for mutation in batch.mutations().map(Result::unwrap) {
                let (Write::Put(value) | Write::PutFresh(value)) = &mutation.write else {
                    continue;
                };
                let (key, kind) = (&mutation.key, kind_of(&mutation.key));
                // Only the key of this actor gets a home.
                if self.mentions(key, value) || kind == RecordKind::Home {
                    assert!(
                        goes_along(&own, key, value) && !goes_along(&others, key, value),
                        "{kind:?}"
                    );
                    written.insert(kind);
                }
            }
        }
        written
    }

    async fn destroy(&self) {
        self.home.get_by_id::<Full>(self.id).destroy().await.unwrap();
        assert!(
            self.kinds_in(&self.home).contains(&RecordKind::Send),
            "it must still arrive"
        );
        gate(&self.gate).add_permits(1);
        tokio::time::sleep(SETTLE).await;
        assert_eq!(
            self.kinds_in(&self.home),
            [RecordKind::Answer, RecordKind::KeyedAnswer].into(),
            "left by the destruction"
        );
    }

    async fn move_back(&self) {
        gate(&self.gate).add_permits(1);
        move_actor(self.id, &self.home, &self.old, OLD).await;
        let (left, arrived) = (self.kinds_in(&self.home), self.records_in(&self.old));
        assert_eq!(
            left,
            [RecordKind::Answer, RecordKind::MovedTo].into(),
            "left by the move"
        );
        let sent = [Role::Data, Role::Connection];
        let mut expected = with_roles(&self.records, &sent);
        // A page arrives with its patch applied. `sql::patches` checks its content.
        let head = [RecordKind::PageHead.prefix(), self.id.as_bytes()].concat();
        for patch in self
            .records
            .keys()
            .filter(|key| key.starts_with(&head) && key.len() > head.len())
        {
            let base = [RecordKind::Page.prefix(), &patch[1..]].concat();
            expected.remove(patch);
            expected
                .get_mut(&base[..])
                .unwrap()
                .clone_from(&arrived[&base[..]]);
        }
        assert_eq!(with_roles(&arrived, &sent), expected);
        let rewritten = kinds_of(&with_roles(&arrived, &[Role::OfRegion, Role::Bookkeeping]));
        assert_eq!(rewritten, [RecordKind::Answer, RecordKind::EpochOffset].into());
    }

    /// [`Scene::written`] checks what the new shard gets.
    async fn split(&self) {
        self.home.give_away(self.id.slot()).await;
        self.home.begin(registry());
        tokio::time::sleep(SETTLE).await;
        assert_eq!(
            self.kinds_in(&self.home),
            [RecordKind::Answer].into(),
            "left by the split"
        );
    }

    /// Copies the namespace to the old region.
    async fn copy(&self) {
        // Then no actor runs before all records are written. `promoted_copies` has those that do.
        self.old.set_newest_layout(false);
        let wanted = Wanted {
            namespaces: [NAMESPACE.to_owned()].into(),
            slots: [self.id.slot()].into_iter().collect(),
        };
        let mut after = Some(Vec::new());
        while let Some(key) = after {
            let page = CopyFilter::new(&self.home.reader(), &wanted)
                .page(key, 16, usize::MAX)
                .unwrap();
            after = page.upto.clone();
            let part = CopyPart {
                source: ShardId(1 << 16),
                rows: Vec::new(),
                page: Some(page),
                mark: CopyMark::new(wanted.namespaces.clone(), 0, self.old.now()),
            };
            let (done, stored) = oneshot::channel();
            self.old.with_shard(|shard| shard.store_copy(part, done)).await;
            stored.await.unwrap().unwrap();
        }
        let copies = self
            .records_in(&self.old)
            .into_iter()
            .filter(|(key, _)| RecordKind::Copy.has(key));
        let copies: Records = copies.map(|(key, value)| (key.slice(1..), value)).collect();
        assert_eq!(copies, with_roles(&self.records, &[Role::Data, Role::OfRegion]));
    }

    /// Promotes the copy, and compares it with the lost region.
    async fn promote(&self) {
        for engine in [&self.old, &self.home] {
            engine.change_homes(|homes| homes.pinned.extend([(NAMESPACE.into(), OLD)]));
        }
        eventually("the copy is promoted", || {
            self.old.with_shard(|shard| shard.must_begin_again())
        })
        .await;
        let promoted = self.records_in(&self.old);
        for (key, value) in with_roles(&self.records, &[Role::Data]) {
            // The version in the state has grown.
            let is_equal = |found| found == &value || RecordKind::State.has(&key);
            assert!(promoted.get(&key).is_some_and(is_equal), "{:?}", kind_of(&key));
        }
        assert!(!kinds_of(&promoted).contains(&RecordKind::Copy));
        assert_eq!(
            self.summary(&self.old, Side::Copy),
            self.summary(&self.home, Side::Lost)
        );
        // These change without a new version.
        for kind in [
            RecordKind::QueueMessage,
            RecordKind::Schedule,
            RecordKind::ScheduleIndex,
        ] {
            assert_eq!(kind.on_compare(), OnCompare::Hash);
        }
    }

    fn summary(&self, engine: &Engine, side: Side) -> LostActor {
        let query = LostQuery {
            namespace: NAMESPACE.into(),
            side,
            which: Which::These(vec![self.id]),
            slots: all_slots(),
            with_contents: false,
        };
        query.read(&engine.reader()).unwrap().unwrap().actors.remove(0)
    }

    /// Deletes what the lost region has.
    async fn discard(&self) {
        self.home.take_over_again();
        discard(&self.home, &[Discard::Answers, Discard::Actors, Discard::Mark])
            .await
            .unwrap();
        assert_eq!(
            self.kinds_in(&self.home),
            [RecordKind::MovedTo].into(),
            "left by the discarding"
        );
    }
}

/// Walks over a shard as the driver of a deletion does.
pub(crate) async fn discard(engine: &Engine, parts: &[Discard]) -> Result<()> {
    for &part in parts {
        let mut step = DiscardStep {
            namespace: NAMESPACE.into(),
            part,
            after: Vec::new(),
            is_done: false,
        };
        while !step.is_done {
            let (done, next) = oneshot::channel();
            engine.with_shard(|shard| shard.discard(step, done)).await;
            step = *next.await.unwrap()?.downcast().unwrap();
        }
    }
    Ok(())
}

const REMOVAL: [Discard; 4] = [
    Discard::Arrivals,
    Discard::Answers,
    Discard::Actors,
    Discard::Mark,
];

/// Lets a shard have a new owner, whose cluster state has this version and these removed namespaces.
async fn change_owner(engine: &Engine, version: u64, removed: &[&str]) {
    engine.know_removed(version, removed);
    engine.take_over_again();
    engine.with_shard(|_| ()).await;
}

#[tokio::test(start_paused = true)]
async fn removed_namespace_leaves_no_record_whatever_the_next_owners_know() {
    let Scene { home, id, .. } = &Scene::new("removal").await;
    let count = || {
        let all = home
            .reader()
            .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        let has_id = |bytes: &[u8]| bytes.windows(16).any(|part| part == id.as_bytes());
        all.unwrap()
            .iter()
            .filter(|(key, value)| has_id(key) || has_id(value))
            .count()
    };
    assert!(
        discard(home, &REMOVAL).await.is_err(),
        "the owner does not know the removal"
    );
    home.know_removed(5, &[NAMESPACE]);
    eventually("no actor stays awake", || {
        home.with_shard(|shard| shard.must_begin_again())
    })
    .await;
    change_owner(home, 5, &[NAMESPACE]).await;
    discard(home, &REMOVAL[..1]).await.unwrap();

    change_owner(home, 4, &[]).await;
    for refused in [
        home.get::<Full>("new").tick().await,
        home.get_by_id::<Full>(*id).tick().await,
    ] {
        assert!(refused.unwrap_err().is("namespace", "not_found"));
    }
    assert!(count() > 40);
    discard(home, &REMOVAL).await.unwrap();
    gate("record-kinds-removal").add_permits(1);
    tokio::time::sleep(SETTLE * 10).await;
    assert_eq!(count(), 0);

    home.know_removed(7, &[]);
    let new = home.get::<Full>("a").resolve().await.unwrap();
    change_owner(home, 5, &[NAMESPACE]).await;
    assert!(
        discard(home, &REMOVAL).await.is_err(),
        "the namespace was created again"
    );
    assert_eq!(home.get::<Full>("a").resolve().await.unwrap(), new);
}

#[tokio::test(start_paused = true)]
async fn removed_namespace_takes_no_actor_of_another_region() {
    let [old, home] = [OLD, HOME].map(|region| Engine::start_in(registry(), region));
    old.send_moves_to(&home);
    home.send_moves_to(&old);
    let leave = async |key| {
        let id = old.get::<Full>(key).resolve().await.unwrap();
        old.call(outgoing(Target::Id(id), CallOp::Move { region: HOME }))
            .await
    };
    let kinds = || {
        let all = home
            .reader()
            .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        kinds_of(&all.unwrap().into_iter().collect())
    };
    leave("waits").await.unwrap();
    assert!(kinds().contains(&RecordKind::MoveIn));
    change_owner(&home, 5, &[NAMESPACE]).await;
    discard(&home, &REMOVAL).await.unwrap();
    assert!(
        leave("late")
            .await
            .unwrap_err()
            .to_string()
            .contains("was removed")
    );
    assert_eq!(kinds(), [RecordKind::DiscardMark].into());
}

#[tokio::test(start_paused = true)]
async fn record_kinds_of_an_actor_are_all_destroyed_moved_split_and_copied() {
    let mut written = BTreeSet::new();

    let scene = Scene::new("destroy").await;
    scene.destroy().await;
    written.extend(scene.written());

    let scene = Scene::new("move").await;
    scene.move_back().await;
    written.extend(scene.written());

    let scene = Scene::new("split").await;
    scene.split().await;
    written.extend(scene.written());

    let scene = Scene::new("copy").await;
    scene.copy().await;
    scene.promote().await;
    scene.discard().await;
    written.extend(scene.written());

    for kind in RecordKind::all().filter(|kind| role(*kind) != Role::Operator) {
        let is_foreign = role(kind) == Role::Foreign;
        assert_eq!(written.contains(&kind), !is_foreign, "{kind:?}");
        assert!(
            !is_foreign || matches!(kind.owner(), Owner::Caller | Owner::Shard),
            "{kind:?} is an actor's"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lost_region_holds_and_then_discards_the_sends_of_a_destroyed_actor() {
    let scene = Scene::new("outliving").await;
    let (home, actor) = (&scene.home, scene.home.get_by_id::<Full>(scene.id));
    let inbox = home.get::<Inbox>("other").resolve().await.unwrap();
    actor.send_by_id(inbox, scene.gate.clone()).await.unwrap();
    actor.destroy().await.unwrap();
    let sends = || {
        scene
            .records_in(home)
            .keys()
            .filter(|key| RecordKind::Send.has(key))
            .count()
    };
    home.change_homes(|homes| homes.pinned.extend([(NAMESPACE.into(), OLD)]));
    home.take_over_again();
    tokio::time::sleep(SETTLE).await;
    assert_eq!(sends(), 2);
    discard(home, &[Discard::Actors]).await.unwrap();
    assert_eq!(sends(), 0);
}
