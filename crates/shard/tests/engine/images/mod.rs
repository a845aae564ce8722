//! An actor is exported and imported, while it runs and while its shard changes its owner.

mod holds;
mod key_matrix;
mod keys;
mod namespace;
mod past;
mod promotion;

use std::ops::Bound;
use std::time::Duration;

use clinch::Caller as _;
use clinch_engine_tests::Engine;
use clinch_engine_tests::actors::post::{Inbox, Sender};
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, outgoing, target};
use clinch_shard::images::{Fold, Folded, Identity, Name, Plan, Present, Reply, Row, Step};
use clinch_types::{ActorId, CallOp, Key, RegionHint, RegionId, codec};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// Entries of 16 KiB: more than a page of an export, and more than a step of an import.
const ENTRIES: usize = 80;
const HOUR: Duration = Duration::from_secs(3600);

#[derive(Default, Serialize, Deserialize)]
struct Book {
    edition: u8,
    text: String,
    rings: u8,
}

#[clinch::actor(name = "book", sql = ["CREATE TABLE editions (n)"])]
impl Book {
    /// Writes the next edition into each kind of data. The state and a page get patches.
    #[action]
    fn print(&mut self, c: &Ctx<Self>) -> Result<u8> {
        self.edition += 1;
        self.text += &"words ".repeat(if self.edition == 1 { 2000 } else { 150 });
        (0..ENTRIES)
            .try_for_each(|entry| c.kv().put_bytes(format!("{entry}"), vec![self.edition; 16 << 10]))?;
        c.kv().put(format!("edition {}", self.edition), &true)?;
        let row = "n".repeat(if self.edition == 1 { 1000 } else { 1 });
        c.sql().execute("INSERT INTO editions VALUES (?)", (row,))?;
        c.queue("orders").push(&self.edition)?;
        c.me().ring().after(3 * HOUR)?;
        Ok(self.edition)
    }

    /// Fails for a mixture.
    #[action]
    fn edition(&self, c: &Ctx<Self>) -> Result<u8> {
        for entry in 0..ENTRIES {
            assert_eq!(c.kv().get_bytes(format!("{entry}"))?.unwrap()[0], self.edition);
        }
        let rows: usize = c.sql().query_one("SELECT count(*) FROM editions", ())?;
        let counts = [
            rows,
            c.kv().list("edition")?.len(),
            c.queue::<u8>("orders").len()?,
            (self.text.len() - 11_100) / 900,
        ];
        assert_eq!(counts, [usize::from(self.edition); 4]);
        Ok(self.edition)
    }

    #[action]
    fn ring(&mut self) -> u8 {
        self.rings += 1;
        self.rings
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Book>().actor::<Sender>().actor::<Inbox>()
}

fn name(actor_type: &str, key: &str) -> Name {
    Name {
        namespace: "default".into(),
        actor_type: actor_type.into(),
        key: Key::new([key]).unwrap(),
    }
}

async fn send(engine: &Engine, name: &Name, ticket: u128, step: &Step) -> Result<Reply> {
    let request = codec::encode(&(ticket, step)).unwrap();
    let call = outgoing(
        target(&name.actor_type, &name.key.to_string()),
        CallOp::Image { request },
    );
    Ok(codec::decode(&engine.call(call).await?.output).unwrap())
}

async fn ask(engine: &Engine, name: &Name, ticket: u128, step: Step) -> Result<Reply> {
    loop {
        match send(engine, name, ticket, &step).await? {
            Reply::Wait => sleep(Duration::from_millis(10)).await,
            reply => return Ok(reply),
        }
    }
}

pub(crate) fn rows_of(fold: &Fold, actor: &Folded) -> Vec<Row> {
    let mut rows = fold.rows(actor).unwrap().unwrap();
    Vec::from_iter(std::iter::from_fn(|| rows.row().unwrap()))
}

#[derive(Clone)]
struct Image {
    name: Name,
    plan: Plan,
    rows: Vec<Row>,
}

impl Image {
    async fn export(engine: &Engine, name: Name, between_pages: impl AsyncFn()) -> Self {
        let mut fold = Fold::of_names([&name]);
        fold.begin_shard(None).unwrap();
        ask(engine, &name, 0, Step::Watch).await.unwrap();
        for page in 0.. {
            let Ok(Reply::Writes { writes, is_last }) = ask(engine, &name, 0, Step::Read(page)).await else {
                panic!("no page {page}")
            };
            for (key, value) in writes {
                fold.apply(&key, value.as_deref()).unwrap();
            }
            if is_last {
                break;
            }
            between_pages().await;
        }
        fold.end_shard().unwrap();
        let actor = fold.actor(&name).unwrap().unwrap();
        let rows = rows_of(&fold, &actor);
        let Identity { id, created, .. } = actor.identity;
        Self {
            name,
            plan: Plan {
                keeps: Some((id, created)),
                code: 0,
                present: Present::Replace,
            },
            rows,
        }
    }

    fn id(&self) -> ActorId {
        self.plan.keeps.unwrap().0
    }

    /// Returns the step that is left.
    async fn stage(&self, engine: &Engine, ticket: u128) -> Result<Step> {
        ask(engine, &self.name, ticket, Step::Begin(self.plan)).await?;
        for (before, part) in (0..).step_by(40).zip(self.rows.chunks(40)) {
            ask(engine, &self.name, ticket, Step::Stage(before, part.to_vec())).await?;
        }
        Ok(Step::Finish(self.rows.len() as u64))
    }

    async fn import(&self, engine: &Engine, ticket: u128) -> Result<Reply> {
        ask(engine, &self.name, ticket, self.stage(engine, ticket).await?).await
    }
}

/// The book `a` in its third edition, and an image of the second.
async fn scene() -> (Engine, BookHandle, Image) {
    let engine = Engine::start_in(registry(), RegionId(0));
    let book = engine.get::<Book>("a");
    book.print().await.unwrap();
    book.print().idempotency_key("second").await.unwrap();
    let image = Image::export(&engine, name("book", "a"), async || {}).await;
    book.print().idempotency_key("third").await.unwrap();
    (engine, book, image)
}

/// The number of marks and staged rows.
fn of_imports(engine: &Engine) -> usize {
    let found = engine
        .reader()
        .scan(Bound::Included(b"i"), Bound::Excluded(b"k"), usize::MAX, false);
    found.unwrap().len()
}

#[tokio::test(start_paused = true)]
async fn import_sets_data_schedules_and_idempotency_keys_back_and_closes_connections() {
    let (engine, book, image) = scene().await;
    let mut socket = Socket::open(&engine, &target("book", "a"), "user").await.unwrap();
    assert_eq!(image.import(&engine, 1).await.unwrap(), Reply::Done(image.id()));
    assert!(socket.next().await[0].contains("replaced by an image"));
    assert_eq!(book.print().idempotency_key("second").await.unwrap(), 2);
    assert_eq!(book.edition().await.unwrap(), 2);
    book.print().idempotency_key("third").await.unwrap();
    image.import(&engine, 1).await.unwrap();
    assert_eq!(book.edition().await.unwrap(), 3, "repeated steps change nothing");
    // The second import has schedules that are overdue.
    for (ticket, fired) in [(2, 3), (3, 2)] {
        engine.jump_clock(4 * HOUR);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(book.ring().await.unwrap(), fired + 1);
        assert_eq!(of_imports(&engine), 0);
        image.import(&engine, ticket).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn import_whose_owner_and_command_end_at_any_batch_leaves_one_whole_actor() {
    for (batch, is_kept) in (0..).flat_map(|batch| [(batch, false), (batch, true)]) {
        let (engine, book, image) = scene().await;
        engine.cut_power_at(engine.committed().0 + batch, is_kept);
        let finish = image.stage(&engine, 1).await.unwrap();
        assert_eq!(book.edition().await.unwrap(), 3);
        send(&engine, &image.name, 1, &finish).await.unwrap();
        assert_eq!(book.edition().await.unwrap(), 2, "batch {batch}");
        assert_eq!(of_imports(&engine), 1);
        if engine.awaits_power_cut() {
            return assert!(batch > 8, "only {batch} batches");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn import_goes_on_in_the_new_shard_of_a_split() {
    for is_decided in [false, true] {
        let (old, _, image) = scene().await;
        let finish = image.stage(&old, 1).await.unwrap();
        if is_decided {
            send(&old, &image.name, 1, &finish).await.unwrap();
        }
        let new = old.split_off(image.id().slot(), registry()).await;
        ask(&new, &image.name, 1, finish).await.unwrap();
        assert_eq!(new.get::<Book>("a").edition().await.unwrap(), 2);
        old.begin(registry());
        sleep(Duration::from_secs(20)).await;
        assert_eq!(old.records_of(image.id()), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn import_brings_a_destroyed_id_back_and_destroys_the_actor_with_its_key() {
    for has_successor in [false, true] {
        let (engine, book, image) = scene().await;
        let finish = image.stage(&engine, 1).await.unwrap();
        book.destroy().await.unwrap();
        let successor = if has_successor {
            book.resolve().await.ok()
        } else {
            None
        };
        ask(&engine, &image.name, 1, finish).await.unwrap();
        sleep(Duration::from_secs(20)).await;
        assert_eq!(book.resolve().await.unwrap(), image.id());
        assert_eq!(book.edition().await.unwrap(), 2);
        assert!(successor.is_none_or(|id| engine.records_of(id) <= 1));
    }
}

#[tokio::test(start_paused = true)]
async fn imported_actor_sends_with_numbers_that_it_has_not_used() {
    let engine = Engine::start(registry());
    let sender = engine.get::<Sender>("a");
    sender.note(0).await.unwrap();
    // As after a restore whose owner had its clock years ahead.
    engine.put_record(b"v", b"\x01\xfd\0\0\0\0\0\0\x02\0");
    let image = Image::export(&engine, name("sender", "a"), async || {}).await;
    for round in 1..=4 {
        sender.send("inbox".into(), 1).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        if round > 1 {
            sender.destroy().await.unwrap();
        }
        image.import(&engine, round).await.unwrap();
    }
    assert_eq!(engine.get::<Inbox>("inbox").got().await.unwrap(), [1; 4]);
    assert!(sender.sent().meta().await.unwrap().1.version.0 > 1 << 49);
}

#[tokio::test(start_paused = true)]
async fn import_replaces_an_actor_that_cannot_wake_and_keeps_its_pause() {
    let (engine, book, image) = scene().await;
    engine.ask(image.id(), CallOp::Pause { on: true }).await.unwrap();
    engine.stop().await;
    engine.damage(&[&b"s"[..], image.id().as_bytes(), &[0, 0]].concat(), b"junk");
    engine.begin(registry());
    image.import(&engine, 1).await.unwrap();
    assert!(book.edition().await.unwrap_err().is("actor", "paused"));
    engine.ask(image.id(), CallOp::Pause { on: false }).await.unwrap();
    assert_eq!(book.edition().await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn export_of_an_actor_that_writes_is_of_one_moment_and_its_fork_has_no_idempotency_keys() {
    let (engine, book, _) = scene().await;
    let mut image = Image::export(&engine, name("book", "a"), async || {
        assert!(book.print().await.is_ok())
    })
    .await;
    (image.name, image.plan.keeps) = (name("book", "b"), None);
    image.import(&engine, 1).await.unwrap();
    let (fork, edition) = (engine.get::<Book>("b"), book.edition().await.unwrap());
    assert!(edition > 4, "the export has had several pages");
    assert_eq!(fork.edition().await.unwrap(), edition);
    assert_eq!(fork.print().idempotency_key("third").await.unwrap(), edition + 1);
    assert_eq!(book.edition().await.unwrap(), edition);
}

#[tokio::test(start_paused = true)]
async fn import_of_wrong_records_changes_nothing_and_its_stage_expires() {
    let (engine, book, image) = scene().await;
    let mut ticket = 0;
    let mut refuses = async |why: &str, change: &dyn Fn(&mut Image)| {
        let mut wrong = image.clone();
        change(&mut wrong);
        ticket += 1;
        let error = wrong.import(&engine, ticket).await.unwrap_err();
        assert!(error.message().contains(why), "{why}: {error}");
    };
    for letter in *b"QSTdk" {
        refuses("cannot be read", &|image| {
            image.rows.iter_mut().find(|row| row.0[0] == letter).unwrap().1 = vec![9]
        })
        .await;
    }
    refuses("does not know", &|image| image.rows[0].0 = b"G".to_vec()).await;
    refuses("not in order", &|image| image.rows.swap(0, 1)).await;
    refuses("lacks its state", &|image| image.rows.retain(|row| row.0 != b"S")).await;
    refuses("code version 9", &|image| image.plan.code = 9).await;
    refuses("is taken", &|image| image.plan.present = Present::Refuse).await;
    refuses("does not belong", &|image| image.name = name("book", "b")).await;
    refuses("no code", &|image| image.name = name("other", "a")).await;
    let far = ActorId::new(RegionId(1), image.id().slot(), 1);
    refuses("--as", &|image| image.plan.keeps = Some((far, engine.now()))).await;
    assert!(of_imports(&engine) > ENTRIES);
    engine.jump_clock(HOUR);
    sleep(Duration::from_secs(5)).await;
    assert_eq!((of_imports(&engine), book.edition().await.unwrap()), (0, 3));
    engine.set_full(true);
    refuses("full", &|_| {}).await;
}

#[tokio::test(start_paused = true)]
async fn import_is_not_decided_after_its_key_has_gone_to_another_region() {
    // Without idempotency keys, whose answers would keep the key here.
    let engine = Engine::start_in(registry(), RegionId(0));
    let book = engine.get::<Book>("a");
    book.print().await.unwrap();
    let image = Image::export(&engine, name("book", "a"), async || {}).await;
    let finish = image.stage(&engine, 1).await.unwrap();
    book.destroy().await.unwrap();
    sleep(Duration::from_secs(5)).await;
    // A mark that the owner does not know makes the import wait, as a long purge would.
    engine.put_record(&[&b"X"[..], image.id().as_bytes()].concat(), &[1]);
    assert_eq!(send(&engine, &image.name, 1, &finish).await.unwrap(), Reply::Wait);
    let from = |region, grant| RegionHint::Spread {
        directory: RegionId(0),
        caller: Some(RegionId(region)),
        grant,
    };
    let create = outgoing(target("book", "a"), CallOp::Resolve);
    engine
        .call_with_region_hint(create, from(1, None))
        .await
        .unwrap_err();
    sleep(Duration::from_secs(1)).await;
    let request = codec::encode(&(1_u128, finish)).unwrap();
    let finish = outgoing(target("book", "a"), CallOp::Image { request });
    let error = engine
        .call_with_region_hint(finish, from(0, Some(9)))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("another region has got"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn import_mark_keeps_its_bytes() {
    let (engine, id) = (
        Engine::start(registry()),
        ActorId::new(RegionId(0), name("inbox", "a").slot(), 1),
    );
    engine.stop().await;
    let time = [&[253][..], &engine.now().0.to_le_bytes()].concat();
    let mark = [
        &[1, 9][..],
        id.as_bytes(),
        b"\x07default\x05inbox\x01\x01a\x05",
        &[0, 0, 0, 0],
        &time,
        b"\x01\x01S\0\0",
    ];
    engine.put_record(&[&b"i"[..], id.as_bytes()].concat(), &mark.concat());
    let code = registry().get("inbox").unwrap().version().to_le_bytes();
    let state = [&[1][..], &[0; 8], &code, b"\xa1\x63got\x81\x07"];
    engine.put_record(&[&b"j"[..], id.as_bytes(), b"S"].concat(), &state.concat());
    engine.begin(registry());
    assert_eq!(
        ask(&engine, &name("inbox", "a"), 9, Step::Finish(1))
            .await
            .unwrap(),
        Reply::Done(id)
    );
    assert_eq!(engine.get::<Inbox>("a").got().await.unwrap(), [7]);
}
