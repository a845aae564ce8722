//! An actor is held between its stop and its replacement.

use super::*;

async fn hold(engine: &Engine, image: &Image) -> Step {
    match ask(engine, &image.name, 1, Step::Hold).await {
        Ok(Reply::Held(number)) => Step::FinishHeld(image.rows.len() as u64, number),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn hold_that_has_expired_or_lost_its_owner_replaces_nothing() {
    let (engine, book, image) = scene().await;
    image.stage(&engine, 1).await.unwrap();
    for (edition, expires) in [(4, true), (5, false)] {
        let finish = hold(&engine, &image).await;
        match expires {
            true => sleep(Duration::from_secs(6)).await,
            false => engine.restart(registry()).await,
        }
        assert_eq!(book.print().await.unwrap(), edition);
        assert_eq!(
            ask(&engine, &image.name, 1, finish.clone()).await.unwrap(),
            Reply::Missing
        );
        hold(&engine, &image).await;
        assert_eq!(
            ask(&engine, &image.name, 1, finish).await.unwrap(),
            Reply::Missing,
            "a late renewal is another hold"
        );
    }
    ask(&engine, &image.name, 1, Step::Cancel).await.unwrap();
    assert_eq!(book.edition().timeout(Duration::from_secs(1)).await.unwrap(), 5);
}

/// Has the field by which a shard knows that a hosted actor is on a runner.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    place: Option<u8>,
}

#[clinch::actor(name = "stored")]
impl Stored {
    #[action]
    fn put(&mut self, place: Option<u8>) {
        self.place = place;
    }
}

#[tokio::test(start_paused = true)]
async fn hold_tells_a_runner_once_a_second_until_its_actor_has_left_it() {
    let engine = Engine::start(Registry::new().built_in::<Stored>("@"));
    let put = |place: Option<u8>| {
        let op = CallOp::Action {
            name: "put".to_owned(),
            args: clinch::encode(&(place,)).unwrap(),
        };
        engine.call_once(outgoing(target("@tenant", "a"), op))
    };
    put(Some(1)).await.unwrap();
    let tenant = name("@tenant", "a");
    let plan = Plan {
        keeps: None,
        code: 0,
        present: Present::Edit,
    };
    ask(&engine, &tenant, 1, Step::Begin(plan)).await.unwrap();
    for _ in 0..2 {
        for expected in [Reply::Runs, Reply::Wait, Reply::Wait] {
            assert_eq!(send(&engine, &tenant, 1, &Step::Hold).await.unwrap(), expected);
        }
        sleep(Duration::from_secs(1)).await;
    }
    put(None).await.unwrap();
    let held = ask(&engine, &tenant, 1, Step::Hold).await.unwrap();
    assert!(matches!(held, Reply::Held(_)), "{held:?}");
}

#[tokio::test(start_paused = true)]
async fn hold_lasts_while_it_is_renewed_and_its_actor_can_only_be_exported() {
    let (engine, book, image) = scene().await;
    image.stage(&engine, 1).await.unwrap();
    let finish = hold(&engine, &image).await;
    for _ in 0..30 {
        let refused = engine
            .call_once(outgoing(target("book", "a"), CallOp::Destroy))
            .await;
        assert!(refused.unwrap_err().to_string().contains("being replaced"));
        sleep(Duration::from_secs(3)).await;
        assert_eq!(hold(&engine, &image).await, finish);
    }
    let undo = Image::export(&engine, image.name.clone(), async || {}).await;
    ask(&engine, &image.name, 1, finish).await.unwrap();
    assert_eq!(book.edition().await.unwrap(), 2);
    undo.import(&engine, 2).await.unwrap();
    assert_eq!(book.edition().await.unwrap(), 3);
}
