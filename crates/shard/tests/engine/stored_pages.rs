//! The pages of stored actors have everything once, are bounded, and wake nothing.

use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_shard::stored::{Blob, StoredActor, StoredPage, StoredQuery, to_cbor};
use clinch_types::{ActorId, CallOp};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Planner;

#[clinch::actor(name = "planner")]
impl Planner {
    #[action]
    fn plan(&mut self, c: &Ctx<Self>, text: String) -> Result<()> {
        c.kv().put("other", &1)?;
        c.me().plan(text).after(Duration::from_secs(3600)).map(drop)
    }
}

async fn all(engine: &Engine, mut query: StoredQuery) -> Vec<StoredActor> {
    let mut actors = Vec::new();
    loop {
        let request = to_cbor(&query);
        let output = engine
            .ask(ActorId::default(), CallOp::Stored { request })
            .await
            .unwrap();
        assert!(output.len() < 3 << 19, "a page of {} bytes", output.len());
        let page: StoredPage = ciborium::from_reader(&output[..]).unwrap();
        actors.extend(page.actors);
        query.after = page.next;
        if query.after.is_none() {
            return actors;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pages_have_each_state_schedule_and_workflow_record_once() {
    let engine = Engine::start(Registry::new().actor::<Planner>());
    for key in 0..300 {
        engine
            .get::<Planner>(key.to_string())
            .plan(String::new())
            .await
            .unwrap();
    }
    for key in 300..600 {
        engine.raw("planner", key.to_string()).resolve().await.unwrap();
    }
    for _ in 0..20 {
        engine
            .get::<Planner>("7")
            .plan("x".repeat(100_000))
            .await
            .unwrap();
    }
    let large = engine.raw("planner", "7").resolve().await.unwrap();
    engine.stop().await;
    let rows: Vec<_> = (0..40u8)
        .map(|row| (Blob(vec![0xff, b'w', row].into()), Blob(vec![row; 60_000].into())))
        .collect();
    let reader = engine.reader();
    let stored = reader
        .scan(
            std::ops::Bound::Unbounded,
            std::ops::Bound::Unbounded,
            usize::MAX,
            false,
        )
        .unwrap();
    let kv = stored.iter().find(|(key, _)| key.ends_with(b"other")).unwrap().0[0];
    for (key, value) in &rows {
        engine.damage(&[&[kv][..], large.as_bytes(), &key.0].concat(), &value.0);
    }
    engine.begin(Registry::new().actor::<Planner>());

    let before = engine.committed();
    let actors = all(&engine, StoredQuery::default()).await;
    assert_eq!(actors.iter().filter(|actor| actor.state.is_some()).count(), 600);
    assert_eq!(
        actors.iter().map(|actor| actor.schedules.len()).sum::<usize>(),
        320
    );
    assert!(actors.iter().flat_map(|actor| &actor.workflows).eq(&rows));
    assert!(!engine.awake(large).await);
    assert_eq!(engine.committed(), before);

    let elsewhere = StoredQuery {
        namespace: Some("shop".into()),
        ..StoredQuery::default()
    };
    let without_code = StoredQuery {
        without_code: true,
        ..StoredQuery::default()
    };
    assert_eq!(all(&engine, elsewhere).await, []);
    assert_eq!(all(&engine, without_code.clone()).await, []);
    engine.restart(Registry::new()).await;
    assert_eq!(all(&engine, without_code).await.len(), 600);
}

#[tokio::test(start_paused = true)]
async fn wrong_query_is_refused_and_leaves_the_shard_alone() {
    let engine = Engine::start(Registry::new());
    let short = StoredQuery {
        after: Some(Blob("x".into())),
        ..StoredQuery::default()
    };
    for request in [vec![0xff], to_cbor(&short)] {
        let error = engine
            .ask(ActorId::default(), CallOp::Stored { request })
            .await
            .unwrap_err();
        assert!(error.is("actor", "invalid_request"), "{error}");
    }
}
