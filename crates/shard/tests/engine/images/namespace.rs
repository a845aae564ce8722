//! A namespace is folded from the log of its shard, and written into a shard that has closed it.

use clinch_engine_tests::gate;
use clinch_shard::images::{Fill, Part, is_state, unused_version};
use clinch_storage::{Batch, Write};
use clinch_types::{CallError, Target, Version};

use super::*;

/// The actors after these batches, and their highest version.
fn export(log: &[Batch]) -> (Vec<Part>, Version) {
    let (mut fold, mut parts, mut last) = (Fold::of_namespace("default"), Vec::new(), None);
    fold.begin_shard(None).unwrap();
    for mutation in log.iter().flat_map(Batch::mutations).map(Result::unwrap) {
        match &mutation.write {
            Write::Put(value) | Write::PutFresh(value) => fold.apply(&mutation.key, Some(value)).unwrap(),
            Write::Delete => fold.apply(&mutation.key, None).unwrap(),
        }
    }
    fold.end_shard().unwrap();
    let highest = fold.end_namespace().unwrap();
    while let Some(actor) = fold.next_actor(last.as_ref()).unwrap() {
        let mut rows = rows_of(&fold, &actor);
        rows.sort_by_key(|row| is_state(&row.0));
        parts.push(Part {
            actor: actor.identity.clone(),
            rows,
            kv_bytes: 0,
        });
        last = Some(actor);
    }
    (parts, highest)
}

async fn write(engine: &Engine, version: Version, part: &Part) -> Result<Reply, CallError> {
    let request = codec::encode(&Fill::Write(version, vec![part.clone()])).unwrap();
    let reply = engine
        .call_once(outgoing(Target::Id(part.actor.id), CallOp::Image { request }))
        .await?;
    Ok(codec::decode(&reply.output).unwrap())
}

/// Sends each part twice, as a repeated command does. The cluster state has version 2 meanwhile.
async fn fill(engine: &Engine, (parts, highest): &(Vec<Part>, Version)) -> Version {
    let version = unused_version(*highest, engine.now());
    engine.know_import(2, version);
    for part in parts.iter().chain(parts) {
        assert_eq!(write(engine, version, part).await.unwrap(), Reply::Ready);
    }
    version
}

async fn open(engine: &Engine) {
    engine.know_removed(3, &[]);
    sleep(Duration::from_secs(2)).await;
    assert!(engine.with_shard(|shard| shard.must_begin_again()).await);
    engine.restart(registry()).await;
    sleep(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn namespace_of_any_moment_delivers_each_send_once_and_in_order_also_that_of_a_destroyed_actor() {
    let old = Engine::start_in(registry(), RegionId(0));
    let (inbox, sender) = (old.get::<Inbox>("in"), old.get::<Sender>("a"));
    let (held, first) = tokio::join!(inbox.hold("namespace".into()), async {
        sender.send("in".into(), 2).await.unwrap();
        sender.send_refused_then("in".into(), 7).await.unwrap();
        old.get::<Sender>("b").send_and_end("in".into(), 9).await.unwrap();
        gate("namespace").add_permits(1);
        old.log().len()
    });
    held.unwrap();
    sleep(Duration::from_secs(5)).await;
    let log = old.log();
    assert!(log.len() > first + 4);
    for cut in first..=log.len() {
        let new = Engine::start(registry());
        fill(&new, &export(&log[..cut])).await;
        open(&new).await;
        new.get::<Sender>("a").send("in".into(), 1).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let mut got = new.get::<Inbox>("in").got().await.unwrap();
        got.sort_by_key(|number| *number == 9);
        assert_eq!(got, [1, 2, 7, 3, 9], "cut {cut}");
        let failed = new
            .reader()
            .scan(Bound::Included(b"f"), Bound::Excluded(b"g"), 9, false);
        assert_eq!(failed.unwrap().len(), 1, "cut {cut}");
    }
    // This shard remembers the old numbers.
    sender.destroy().await.unwrap();
    inbox.destroy().await.unwrap();
    old.jump_clock(48 * HOUR);
    fill(&old, &export(&log[..first])).await;
    open(&old).await;
    assert_eq!(inbox.got().await.unwrap().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn namespace_is_neither_served_early_nor_filled_late_by_an_owner_with_an_old_cluster_state() {
    let (old, ..) = scene().await;
    let (new, image) = (Engine::start(registry()), export(&old.log()));
    let (version, part) = (fill(&new, &image).await, &image.0[0]);
    new.jump_clock(4 * HOUR);
    new.know_removed(1, &[]);
    new.restart(registry()).await;
    for target in [
        target("book", "a"),
        target("book", "new"),
        Target::Id(part.actor.id),
    ] {
        let refused = new.call_once(outgoing(target, CallOp::Resolve)).await;
        assert!(refused.unwrap_err().to_string().contains("is being imported"));
    }
    open(&new).await;
    let book = new.get::<Book>("a");
    assert_eq!(book.print().idempotency_key("second").await.unwrap(), 2);
    assert_eq!(
        (book.edition().await.unwrap(), book.ring().await.unwrap()),
        (3, 4)
    );
    new.know_import(2, version);
    new.restart(registry()).await;
    write(&new, version, part).await.unwrap_err();
    assert_eq!(book.ring().await.unwrap(), 5);
}

/// Counts its refunds.
#[derive(Default, Serialize, Deserialize)]
struct Refunder(u32);

#[clinch::actor(name = "refunder")]
impl Refunder {
    #[action]
    fn pay(&mut self, c: &Ctx<Self>) -> Result<()> {
        [true, false]
            .into_iter()
            .try_for_each(|is_refunded| c.me().refuse(is_refunded).send())
    }

    #[action]
    fn refuse(&mut self, _is_refunded: bool) -> Result<()> {
        Err(Error::user("no", "never"))
    }

    #[hook]
    fn on_send_failed(&mut self, _c: &Ctx<Self>, send: clinch::FailedSend) -> Result<()> {
        if send.args::<(bool,)>()?.0 {
            self.0 += 1;
            send.dismiss();
        }
        Ok(())
    }

    #[action]
    fn refunds(&self) -> u32 {
        self.0
    }
}

fn registry() -> Registry {
    super::registry().actor::<Refunder>()
}

#[tokio::test(start_paused = true)]
async fn namespace_of_any_moment_refunds_once_and_keeps_no_dismissed_send() {
    let old = Engine::start_in(registry(), RegionId(0));
    old.get::<Refunder>("a").pay().await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let log = old.log();
    let has_send = |batch: &Batch| batch.mutations().any(|write| write.unwrap().key[0] == b'O');
    let first = log.iter().position(has_send).unwrap() + 1;
    for cut in first..=log.len() {
        let new = Engine::start(registry());
        fill(&new, &export(&log[..cut])).await;
        open(&new).await;
        let failed = new
            .reader()
            .scan(Bound::Included(b"f"), Bound::Excluded(b"g"), 9, false);
        let refunds = new.get::<Refunder>("a").refunds().await.unwrap();
        assert_eq!((refunds, failed.unwrap().len()), (1, 1), "cut {cut}");
    }
}
