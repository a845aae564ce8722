//! What operators learn about actors that fail or are stuck: a site calls a charger, which calls a meter.

use std::time::Duration;

use ciborium::Value;
use clinch::trouble::{Kind, Report, TypeTroubles};
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};
use clinch_types::sends::{SendStatus, SendsChange, SendsPage, SendsQuery};
use clinch_types::{ActorId, ActorLook, CallOp, NodeId, codec};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

#[derive(Default, Serialize, Deserialize)]
struct Hop {
    defect: String,
}

#[clinch::actor(name = "hop", queue_max = 4)]
impl Hop {
    #[hook]
    async fn on_wake(&mut self, _c: &Ctx<Self>) -> Result<()> {
        match self.defect.as_str() {
            "cannot start" => Err(Error::user("no_link", "there is no link")),
            "hangs at start" => std::future::pending().await,
            _ => Ok(()),
        }
    }

    #[action]
    fn damage(&mut self, defect: String) {
        self.defect = defect;
    }

    /// Calls the next actor of the route.
    #[action]
    async fn read(&mut self, c: &Ctx<Self>, route: Vec<String>) -> Result<()> {
        if let [next, rest @ ..] = &route[..] {
            return c.get::<Self>(next.as_str()).read(rest.to_vec()).await;
        }
        match std::mem::replace(&mut self.defect, "not committed".into()).as_str() {
            "hung" => std::future::pending().await,
            "garbled" => Err(Error::internal("a secret cause")),
            "offline" => Err(Error::user("offline", "the meter is offline")),
            _ => Ok(()),
        }
    }

    #[action]
    fn read_later(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().read(Vec::new()).after(Duration::from_secs(1)).map(drop)
    }

    #[action]
    fn tell(&mut self, c: &Ctx<Self>, key: String, count: u32) -> Result<()> {
        (0..count).try_for_each(|_| c.get::<Self>(key.as_str()).take().send())
    }

    #[action]
    async fn take(&mut self) {
        sleep(Duration::from_secs(1)).await;
    }

    /// What the log would add to a line of this code, before and after it waits.
    #[action]
    async fn names(&self) -> [Option<String>; 2] {
        let names = || clinch_shard::with_running_turn(|turn| format!("{} {}", turn.actor.key, turn.what));
        let before = names();
        sleep(Duration::from_millis(1)).await;
        [before, names()]
    }

    #[workflow]
    async fn pay(w: Flow<Self>, is_declined: bool) -> Result<()> {
        w.sleep("a moment", Duration::from_secs(1)).await?;
        Err(match is_declined {
            true => Error::user("declined", "the bank has declined"),
            false => Error::internal("the bank is down"),
        })
    }
}

/// An engine with a meter that has this defect.
async fn with_meter(defect: &str) -> (Engine, ActorId) {
    let engine = Engine::start(Registry::new().actor::<Hop>());
    let damaged = engine.get::<Hop>("meter").damage(defect.into()).meta();
    let (_, meta) = damaged.await.unwrap();
    (engine, meta.actor)
}

async fn survey(engine: Engine) -> Result<()> {
    let route = vec!["charger".into(), "meter".into()];
    engine.get::<Hop>("site").read(route).await
}

fn report(engine: &Engine) -> Report {
    engine.troubles().report(NodeId(1))
}

fn numbers(engine: &Engine) -> TypeTroubles {
    engine.troubles().by_type(["hop"].into_iter())["hop"]
}

/// The kinds of failures that were counted.
fn counted(engine: &Engine) -> Vec<(&'static str, u64)> {
    let all = Kind::ALL
        .map(Kind::name)
        .into_iter()
        .zip(numbers(engine).failures);
    all.filter(|(_, count)| *count > 0).collect()
}

/// The state that an inspection shows. It must not wait for a turn.
async fn inspected(engine: &Engine, id: ActorId) -> String {
    let shown = timeout(Duration::from_secs(2), engine.ask(id, CallOp::Inspect)).await;
    let shown: Value = clinch::decode("it", &shown.unwrap().unwrap()).unwrap();
    format!("{:?}", shown.as_map().unwrap()[0].1)
}

async fn warnings(engine: &Engine, id: ActorId) -> Vec<String> {
    let look: ActorLook = codec::decode(&engine.ask(id, CallOp::Look).await.unwrap()).unwrap();
    look.warnings.into_iter().map(|warning| warning.message).collect()
}

#[tokio::test(start_paused = true)]
async fn stuck_actor_is_named_before_those_that_wait_for_it_and_can_be_inspected() {
    let (engine, meter) = with_meter("hung").await;
    let surveyed = tokio::spawn(survey(engine.clone()));
    sleep(Duration::from_millis(500)).await;
    // They fill the queue.
    for _ in 0..4 {
        tokio::spawn(engine.get::<Hop>("meter").take().into_future());
    }
    sleep(Duration::from_secs(12)).await;
    let stuck = report(&engine).stuck;
    let stuck = stuck
        .iter()
        .map(|turn| (turn.actor.key.as_str(), turn.waits_for.as_str()));
    let mut stuck = Vec::from_iter(stuck);
    stuck[1..].sort_unstable();
    let expected = [
        ("meter", ""),
        ("charger", "`read` of default/hop/meter"),
        ("site", "`read` of default/hop/charger"),
    ];
    assert_eq!((stuck, numbers(&engine).stuck), (expected.to_vec(), 3));
    assert_eq!(
        warnings(&engine, meter).await,
        ["`read` has run for 12 s, and waits for no other actor; 4 calls wait behind it"]
    );
    assert!(inspected(&engine, meter).await.contains("hung"));
    let (name, args) = ("$workflowRuns".to_owned(), vec![0x80]);
    let runs = timeout(
        Duration::from_secs(2),
        engine.ask(meter, CallOp::Action { name, args }),
    );
    runs.await.unwrap().unwrap();

    surveyed.await.unwrap().unwrap_err();
    sleep(Duration::from_secs(1)).await;
    let Report { failing, stuck, .. } = report(&engine);
    assert_eq!((stuck.len(), counted(&engine)), (0, vec![("timeout", 3)]));
    assert_eq!((&*failing[0].actor.key, &*failing[0].called), ("meter", ""));
    assert!(failing[1..].iter().all(|failing| !failing.called.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn actor_that_hangs_at_its_start_can_be_inspected() {
    let (engine, meter) = with_meter("hangs at start").await;
    engine.restart(Registry::new().actor::<Hop>()).await;
    assert!(inspected(&engine, meter).await.contains("hangs at start"));
    assert!(warnings(&engine, meter).await[0].starts_with("`on_wake` has run for 1 s"));
}

#[tokio::test(start_paused = true)]
async fn failing_actor_is_named_before_its_callers_without_its_cause() {
    let (engine, meter) = with_meter("garbled").await;
    for _ in 0..2 {
        survey(engine.clone()).await.unwrap_err();
    }
    let failing = report(&engine).failing;
    let text = "`read` has failed 2 times, last 0 s ago with rivetkit.internal_error";
    assert_eq!((failing[0].actor.id, failing[0].text()), (meter, text.to_owned()));
    assert_eq!((failing.len(), counted(&engine)), (3, vec![("call", 6)]));
    assert!(!format!("{failing:?}").contains("secret"));
    assert_eq!(warnings(&engine, meter).await, [text]);
    sleep(Duration::from_secs(15 * 60)).await;
    assert_eq!(report(&engine).failing.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn error_of_the_application_is_a_failure_only_where_no_caller_gets_it() {
    let (engine, _) = with_meter("offline").await;
    survey(engine.clone()).await.unwrap_err();
    let meter = engine.get::<Hop>("meter");
    meter.pay(true).await.unwrap_err();
    assert_eq!((counted(&engine), report(&engine).failing.len()), (vec![], 0));
    meter.read_later().await.unwrap();
    meter.pay(false).launch().await.unwrap();
    eventually("both have failed", || async { counted(&engine).len() == 2 }).await;
    meter.damage("cannot start".into()).await.unwrap();
    engine.restart(Registry::new().actor::<Hop>()).await;
    meter.take().await.unwrap_err();
    let counted = counted(&engine);
    assert_eq!(counted[0].0, "start");
    assert_eq!(counted[1..], [("schedule", 1), ("workflow", 1)]);
}

#[tokio::test(start_paused = true)]
async fn backlog_of_sends_is_listed_and_measured_but_not_dropped_with_the_waiting_ones() {
    let (engine, meter) = with_meter("").await;
    let ask = async |change| {
        let query = SendsQuery {
            status: Some(SendStatus::Waiting),
            change,
            ..SendsQuery::default()
        };
        let request = clinch_shard::stored::to_cbor(&query);
        let page = engine.ask(meter, CallOp::Sends { request }).await.unwrap();
        ciborium::from_reader::<SendsPage, _>(&page[..]).unwrap().sends
    };
    engine.get::<Hop>("site").tell("meter".into(), 25).await.unwrap();
    assert_eq!(ask(None).await, []);
    sleep(Duration::from_secs(16)).await;
    let (listed, pending) = (ask(None).await, numbers(&engine).sends);
    assert!(
        listed.len() >= 8 && listed[0].message.contains("backlog"),
        "{listed:?}"
    );
    assert!(
        pending.count >= 8 && pending.oldest.as_secs() >= 10,
        "{pending:?}"
    );
    assert_eq!(ask(Some(SendsChange::Drop)).await, []);
    eventually("all have arrived", || async { numbers(&engine).sends.count == 0 }).await;
}

#[tokio::test(start_paused = true)]
async fn log_knows_the_turn_whose_code_runs() {
    let (engine, _) = with_meter("").await;
    let names = engine.get::<Hop>("meter").names().await.unwrap();
    assert_eq!(names, [(); 2].map(|()| Some("meter names".to_owned())));
    assert_eq!(clinch_shard::with_running_turn(|_| ()), None);
}
