//! A search in the writes of a shard up to each of its commits, as in the cuts of a backup.

use clinch_seams::NodeRng;
use clinch_shard::Past;
use clinch_shard::images::OpenSend;
use clinch_storage::{Batch, Write};
use clinch_types::WallMs;
use clinch_types::find::{Found, Query};
use serde_json::{Value, json};

use super::*;

const TOTAL: i64 = 3000;

#[derive(Default, Serialize, Deserialize)]
struct Purse {
    balance: i64,
    payments: u32,
}

#[clinch::actor(name = "purse")]
impl Purse {
    #[action]
    fn deposit(&mut self, amount: i64) {
        self.balance += amount;
    }

    #[action]
    fn refuse(&mut self, _amount: i64) -> Result<()> {
        Err(Error::user("no", "never"))
    }

    /// Sends in each way: plainly, with an idempotency key, and in vain.
    #[action]
    fn pay(&mut self, c: &Ctx<Self>, to: String) -> Result<()> {
        self.payments += 1;
        let (other, name) = (c.get::<Purse>(to), format!("{}-{}", c.key(), self.payments));
        self.balance -= 1 + 2 + 4 + 8;
        other.deposit(1).send()?;
        other.deposit(2).idempotency_key(name).send()?;
        other.refuse(4).send()?;
        other.deposit(8).send()
    }

    #[action]
    fn close(&mut self, c: &Ctx<Self>, to: String) -> Result<()> {
        c.get::<Purse>(to).deposit(self.balance).send()?;
        c.destroy();
        Ok(())
    }

    #[hook]
    fn on_send_failed(&mut self, _c: &Ctx<Self>, send: clinch::FailedSend) -> Result<()> {
        self.balance += send.args::<(i64,)>()?.0;
        send.dismiss();
        Ok(())
    }
}

fn apply(fold: &mut Fold, log: &[Batch]) {
    for mutation in log.iter().flat_map(Batch::mutations).map(Result::unwrap) {
        match &mutation.write {
            Write::Put(value) | Write::PutFresh(value) => fold.apply(&mutation.key, Some(value)).unwrap(),
            Write::Delete => fold.apply(&mutation.key, None).unwrap(),
        }
    }
}

fn query(actor_type: &str, field: &str) -> Query {
    Query {
        name: Some(actor_type.to_owned()),
        fields: vec![field.to_owned()],
        ..Query::default()
    }
}

fn search(query: &Query, log: &[Batch]) -> Past {
    let mut past = Past::new(query, Registry::new(), WallMs(86_400_000), NodeRng::new(Some(1))).unwrap();
    let mut fold = Fold::of_namespace("default");
    fold.begin_shard(None).unwrap();
    apply(&mut fold, log);
    fold.end_shard().unwrap();
    past.fold = fold.into();
    past
}

fn matches(past: &mut Past) -> Vec<Found<Value>> {
    let mut actors = Vec::new();
    while let Some(page) = past.page::<Value>().unwrap() {
        assert!(page.unreadable.is_empty(), "{page:?}");
        actors.extend(page.actors);
    }
    actors
}

/// The law: at each cut, balances plus sends are constant.
async fn total_is_constant() {
    let engine = Engine::start_in(Registry::new().actor::<Purse>(), RegionId(0));
    let [ada, bob, eve] = ["ada", "bob", "eve"].map(|key| engine.get::<Purse>(key));
    for purse in [&ada, &bob, &eve] {
        purse.deposit(TOTAL / 3).await.unwrap();
    }
    let first = engine.log().len();
    for _ in 0..3 {
        ada.pay("bob".into()).await.unwrap();
        bob.pay("ada".into()).await.unwrap();
    }
    eve.close("ada".into()).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let (log, mut seen) = (engine.log(), Vec::new());
    for cut in first..=log.len() {
        let (mut past, mut sends) = (search(&query("purse", "balance"), &log[..cut]), Vec::new());
        let balances = matches(&mut past)
            .into_iter()
            .map(|purse| purse.fields["balance"].clone());
        let keep = |send: OpenSend| -> std::io::Result<()> {
            sends.push(send);
            Ok(())
        };
        past.sends(keep).unwrap();
        let amounts = balances.chain(sends.iter().map(|send| json!(send.args)[0].take()));
        let total: i64 = amounts.map(|amount| amount.as_i64().unwrap()).sum();
        assert_eq!(total, TOTAL, "cut {cut}: {sends:?}");
        assert!(cut < log.len() || sends.is_empty(), "{sends:?}");
        seen.extend(sends);
    }
    assert!(seen.iter().any(|send| send.status == "failed"));
    assert!(seen.iter().any(|send| send.source == send.id.source.to_string()));
    assert!(
        seen.iter()
            .any(|send| send.source == "default/purse/ada" && send.target == "default/purse/bob")
    );
}

#[tokio::test(start_paused = true)]
async fn past_has_each_amount_in_one_balance_or_send_at_each_cut() {
    total_is_constant().await;
}

#[cfg(all(feature = "planted", debug_assertions))]
#[tokio::test(start_paused = true)]
async fn past_bug_arrived_send_counts_is_caught() {
    use futures_util::FutureExt as _;

    clinch_types::probe::plant(Some("arrived-send-counts"));
    let outcome = std::panic::AssertUnwindSafe(total_is_constant())
        .catch_unwind()
        .await;
    assert!(outcome.is_err());
}

#[tokio::test(start_paused = true)]
async fn past_reads_patched_states_and_pages_in_a_new_fold_and_in_one_that_goes_on() {
    let (engine, book) = (Engine::start_in(registry(), RegionId(0)), name("book", "a"));
    let query = Query {
        sql: Some("SELECT count(*) AS editions, date('now') AS day FROM editions".to_owned()),
        ..query("book", "edition")
    };
    let (mut going_on, mut mark, mut read) = (search(&query, &[]), None, 0);
    going_on.fold = Fold::of_names([&book]).into();
    for edition in 1..=3 {
        engine.get::<Book>("a").print().await.unwrap();
        let log = engine.log();
        let fold = std::sync::Arc::get_mut(&mut going_on.fold).unwrap();
        fold.begin_cut().unwrap();
        fold.begin_shard(None).unwrap();
        assert!(mark.take().is_none_or(|mark| fold.resume(mark)));
        apply(fold, &log[read..]);
        (mark, read) = (Some(fold.mark()), log.len());
        fold.end_shard().unwrap();
        let actor = fold.actor(&book).unwrap().unwrap();
        going_on.look_at(&actor).unwrap();
        let one: Found<Value> = going_on.take().unwrap().actors.remove(0);
        assert_eq!(json!(matches(&mut search(&query, &log))), json!([one]));
        let expected = json!([edition, [{ "editions": edition, "day": "1970-01-02" }]]);
        assert_eq!(json!([one.fields["edition"], one.rows]), expected);
    }
}
