//! An actor whose connections together have more bytes than a batch. The engine panics at a batch that is too long.

use clinch::Caller as _;
use clinch_engine_tests::actors::visited::Params;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, outgoing, refusal, target};
use clinch_engine_tests::{Engine, eventually};
use clinch_types::{CallOp, RegionId};
use serde::{Deserialize, Serialize};

const CONNS: usize = 280;
const STATE: usize = 60_000;

#[derive(Default, Serialize, Deserialize)]
struct Hall {
    left: usize,
    says_bye: bool,
}

#[clinch::actor(name = "hall")]
impl Hall {
    #[hook]
    fn conn_state(&self, params: Params) -> String {
        let Params { user } = params;
        user.repeat(STATE)
    }

    #[hook]
    fn on_disconnect(&mut self, conn: &Conn<Self>) -> Result<()> {
        self.left += conn.state()?.len() / STATE;
        Ok(())
    }

    #[hook]
    fn on_destroy(&mut self, c: &Ctx<Self>) -> Result<()> {
        if self.says_bye {
            for conn in c.conns() {
                conn.set_state(&String::new())?;
                conn.disconnect("bye");
            }
        }
        Ok(())
    }

    #[action]
    fn emigrate(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.move_to(RegionId(1))
    }

    #[action]
    fn kick(&mut self, c: &Ctx<Self>, count: usize) {
        for conn in c.conns().iter().take(count) {
            conn.disconnect("out");
        }
    }

    #[action]
    fn rename(&mut self, c: &Ctx<Self>) -> Result<()> {
        for conn in c.conns() {
            conn.set_state(&String::new())?;
        }
        Ok(())
    }

    #[action]
    fn left(&self) -> usize {
        self.left
    }

    #[action]
    fn end(&mut self, c: &Ctx<Self>, says_bye: bool) {
        self.says_bye = says_bye;
        c.destroy();
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Hall>()
}

async fn fill(engine: &Engine) -> Vec<Socket> {
    let mut sockets = Vec::new();
    for _ in 0..CONNS {
        sockets.push(Socket::open(engine, &target("hall", "a"), "x").await.unwrap());
    }
    sockets
}

#[tokio::test(start_paused = true)]
async fn turn_that_changes_too_many_is_refused_and_destruction_closes_all() {
    let engine = Engine::start(registry());
    let (sockets, hall) = (fill(&engine).await, engine.get::<Hall>("a"));
    assert_eq!(refusal(hall.kick(CONNS).await), "actor.turn_too_large");
    assert_eq!(refusal(hall.rename().await), "actor.turn_too_large");
    hall.end(false).await.unwrap();
    engine.restart(registry()).await;
    for mut socket in sockets {
        assert!(socket.next().await[0].starts_with("close:"));
    }
}

#[tokio::test(start_paused = true)]
async fn move_closes_all_and_each_hook_gets_its_state() {
    let engine = Engine::start(registry());
    let _moves = engine.second_region();
    let (mut sockets, hall) = (fill(&engine).await, engine.get::<Hall>("a"));
    let call = outgoing(target("hall", "a"), CallOp::Move { region: RegionId(1) });
    let _moving = tokio::spawn(engine.call(call));
    assert!(sockets[0].next().await[0].contains("moves to another region"));
    eventually("all have left", || async { hall.left().await.unwrap() == CONNS }).await;
}

#[tokio::test(start_paused = true)]
async fn on_destroy_may_change_and_close_all() {
    let engine = Engine::start(registry());
    let (sockets, hall) = (fill(&engine).await, engine.get::<Hall>("a"));
    hall.end(true).await.unwrap();
    for mut socket in sockets {
        assert_eq!(socket.next().await, ["close:1000:bye"]);
    }
}

#[tokio::test(start_paused = true)]
async fn each_hook_runs_once_with_the_power_cut_between_the_closes() {
    let engine = Engine::start(registry());
    let _moves = engine.second_region();
    let (sockets, hall) = (fill(&engine).await, engine.get::<Hall>("a"));
    hall.emigrate().await.unwrap();
    // The note of the move comes first, and then the closes take at least four batches.
    engine.cut_power_at(engine.committed().0 + 2, true);
    eventually("the power is cut", || async { !engine.awaits_power_cut() }).await;
    for socket in sockets {
        socket.leave().await;
    }
    assert_eq!(hall.left().await.unwrap(), CONNS);
}
