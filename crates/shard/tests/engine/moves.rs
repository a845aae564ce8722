//! The old region of an actor that moves. The test plays the new one.

use clinch::Caller as _;
use clinch_engine_tests::Engine;
use clinch_engine_tests::actors::visited::Room;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{outgoing, refusal, target};
use clinch_types::{CallOp, RegionId};

#[tokio::test(start_paused = true)]
async fn g1_late_receipt_of_an_earlier_move_does_not_let_the_actor_leave() {
    let engine = Engine::start(Registry::new().actor::<Room>());
    let mut moves = engine.second_region();
    let call = |op| engine.call(outgoing(target("room", "a"), op));
    let created = call(CallOp::Resolve).await.unwrap();
    let moved = tokio::spawn(call(CallOp::Move { region: RegionId(1) }));
    let first = moves.recv().await.unwrap();
    // The next ownership ends the move, and the retry of the call begins another one.
    engine.take_over_again();
    let second = moves.recv().await.unwrap();
    first.send(Ok(created.clone())).unwrap();
    drop(second);
    assert_eq!(refusal(moved.await.unwrap()), "actor.cannot_move");
    assert_eq!(
        call(CallOp::Resolve).await.unwrap().meta.actor,
        created.meta.actor
    );
}
