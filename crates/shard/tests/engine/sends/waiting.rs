//! A limit, a failing hook or other code delays accepted work, and never ends it.

use super::*;

#[tokio::test(start_paused = true)]
async fn g5_full_outbox_delays_each_kind_of_work_and_repeats_nothing() {
    for action in ["deposit", "audited", "beside", "later", "push", "start"] {
        let engine = Engine::start(registry());
        let vault = pause(&engine, "vault").await;
        engine.get::<Account>("shop").work(1).await.unwrap();
        pay(&engine, "shop", "deposit", "vault", 1000).await;
        pay(&engine, "payer", action, "shop vault", 5).await;
        pass(20).await;
        let waiting = sends(&engine, SendStatus::Waiting, None).await;
        assert_eq!(
            waiting.iter().filter(|send| send.cause == "actor.paused").count(),
            1001,
            "{action}"
        );
        resume(&engine, vault).await;
        engine.get::<Account>("vault").work(100).await.unwrap();
        pass(90).await;
        assert_eq!(
            (balance(&engine, "shop").await, balance(&engine, "vault").await),
            (-1000, 1005),
            "{action}"
        );
        assert_eq!(
            balance(&engine, "auditor").await,
            5 * i64::from(action == "audited")
        );
    }
}

#[tokio::test(start_paused = true)]
async fn full_outbox_lets_other_actions_and_the_last_hook_go_on() {
    let engine = Engine::start(registry());
    pause(&engine, "vault").await;
    pay(&engine, "shop", "deposit", "vault", 1000).await;
    pay(&engine, "payer", "audited", "shop vault", 2).await;
    pass(1).await;
    pay(&engine, "other", "deposit", "shop", 3).await;
    pass(1).await;
    assert_eq!(balance(&engine, "shop").await, -997);
    engine.get::<Account>("shop").destroy().await.unwrap();
    pass(1).await;
    assert_eq!(balance(&engine, "heir").await, 1);
}

#[tokio::test(start_paused = true)]
async fn g5_actors_with_full_outboxes_that_send_to_each_other_make_progress() {
    for (ring, action, extra) in [
        ("a", "deposit", 20),
        ("ab", "deposit", 20),
        ("abc", "deposit", 20),
        ("ab", "push", 1000),
    ] {
        let engine = Engine::start(registry());
        let route = |from: usize, hops| {
            ring.chars()
                .cycle()
                .skip(from)
                .take(hops)
                .map(String::from)
                .collect::<Vec<_>>()
                .join(" ")
        };
        // No send leaves until all outboxes are full.
        engine.set_quiet(true);
        engine.restart(registry()).await;
        for at in 0..ring.len() {
            pay(&engine, &route(at, 1), action, &route(at + 1, 2), 1000).await;
            pay(&engine, &format!("x{at}"), action, &route(at, 3), extra).await;
            pay(&engine, &format!("y{at}"), action, &route(at, 3), 20).await;
        }
        engine.set_quiet(false);
        engine.restart(registry()).await;
        pass(1).await;
        for at in 0..ring.len() {
            engine.get::<Account>(route(at, 1)).work(100).await.unwrap();
        }
        pass(120).await;
        for at in 0..ring.len() {
            assert_eq!(
                balance(&engine, &route(at, 1)).await,
                extra + 20,
                "{ring} {action}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn g5_send_waits_for_days_while_its_target_cannot_wake() {
    let outage = Outage::default();
    let registry = || Registry::new().actor::<Account>().data(outage.clone());
    let engine = Engine::start(registry());
    id_of(&engine, "sick").await;
    outage.0.store(true, Ordering::Relaxed);
    engine.restart(registry()).await;
    pay(&engine, "payer", "deposit", "sick", 3).await;
    for _ in 0..4 {
        pass(20).await;
        engine.restart(registry()).await;
        engine.jump_clock(Duration::from_hours(20));
    }
    pass(1).await;
    let warnings = engine.warnings(id_of(&engine, "payer").await).await;
    assert!(warnings[0].contains("waiting send of `deposit` to default/account/sick: actor.not_ready: the actor cannot start: user.no"), "{warnings:?}");
    outage.0.store(false, Ordering::Relaxed);
    pass(10).await;
    assert_eq!(balance(&engine, "sick").await, 3);
}

/// Other code for the same type: its `deposit` has other arguments, and it lacks the other actions.
#[derive(Default, Serialize, Deserialize)]
struct Older;

#[clinch::actor(name = "account")]
impl Older {
    #[action]
    fn deposit(&mut self, _amount: u32) {}

    #[action]
    fn pay(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.get::<Account>("a").audited(Vec::new()).send()?;
        c.get::<Account>("b").deposit(Vec::new()).send()?;
        c.get::<Account>("c").forward(Vec::new()).start()
    }
}

#[tokio::test(start_paused = true)]
async fn g5_sends_outlast_a_roll_back_of_their_target() {
    let engine = Engine::start(Registry::new().actor::<Older>());
    engine.get::<Older>("payer").pay().await.unwrap();
    pass(10).await;
    let waiting = sends(&engine, SendStatus::Waiting, None).await;
    let causes: Vec<_> = waiting.iter().map(|send| &send.cause).collect();
    assert_eq!(
        causes,
        [
            "actor.action_not_found",
            "actor.not_ready",
            "actor.action_not_found"
        ]
    );
    engine.get::<Older>("b").destroy().await.unwrap();
    engine.restart(registry()).await;
    pass(10).await;
    for key in ["a", "b", "c"] {
        assert_eq!(balance(&engine, key).await, 1, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn g7_schedules_at_their_limit_can_each_set_the_next_one() {
    let engine = Engine::start(registry());
    engine.get::<Account>("a").tick(1000, true).await.unwrap();
    pay(&engine, "payer", "later", "a", 1).await;
    pass(40).await;
    assert_eq!(balance(&engine, "a").await, 2002);
}

#[tokio::test(start_paused = true)]
async fn steps_and_updates_of_a_workflow_wait_for_full_queues() {
    let engine = Engine::start(registry());
    for key in ["other", "own"] {
        pay(&engine, "payer", "push", key, 1000).await;
        pass(1).await;
    }
    let own = engine.get::<Account>("own");
    own.fill().launch().await.unwrap();
    for key in ["other", "own"] {
        pass(20).await;
        engine.get::<Account>(key).work(100).await.unwrap();
    }
    own.fill_run().result().await.unwrap();
    pass(1).await;
    assert_eq!(
        (balance(&engine, "other").await, balance(&engine, "own").await),
        (1001, 1001)
    );
}

#[tokio::test(start_paused = true)]
async fn pause_stops_a_runaway_actor_also_under_the_next_owner() {
    let engine = Engine::start(registry());
    pay(&engine, "payer", "spin", "a a", 1).await;
    pass(10).await;
    let before = balance(&engine, "a").await;
    let id = pause(&engine, "a").await;
    pass(100).await;
    engine.restart(registry()).await;
    pass(100).await;
    assert!(
        engine
            .get::<Account>("a")
            .get()
            .await
            .unwrap_err()
            .is("actor", "paused")
    );
    assert!(engine.warnings(id).await[0].starts_with("paused: "));
    resume(&engine, id).await;
    // One firing was due at the moment of the pause.
    assert!(balance(&engine, "a").await >= before - 1);
    pass(70).await;
    assert!(balance(&engine, "a").await < before - 1);

    pause(&engine, "a").await;
    pay(&engine, "payer", "deposit", "a", 1000).await;
    pass(1).await;
    assert!(
        sends(&engine, SendStatus::Waiting, Some(SendsChange::Drop))
            .await
            .len()
            >= 1000
    );
    engine.get_by_id::<Account>(id).destroy().await.unwrap();
    pass(10).await;
    assert_eq!((engine.records_of(id), balance(&engine, "a").await), (0, 0));
    pay(&engine, "payer", "deposit", "a", 1000).await;
}
