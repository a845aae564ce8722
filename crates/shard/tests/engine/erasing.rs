//! A mark is erased from each place of a Rust actor. Then no record has it, so no full backup and no export can.
//!
//! The scenario `erasing` of the runners does this for TypeScript, and searches the files.

use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::actors::room::Params;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, target};
use clinch_types::sends::{SendStatus, SendsChange};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::sends::sends;
use crate::unpatching::{is_stored, unpatch};

const HOUR: Duration = Duration::from_secs(3600);
const PLACES: [&str; 11] = [
    "small state",
    "large state",
    "KV entry",
    "deleted row",
    "updated row",
    "message",
    "schedule",
    "repeated schedule",
    "workflow",
    "failed send",
    "connection",
];

#[derive(Default, Serialize, Deserialize)]
struct Holder {
    text: String,
    padding: String,
}

#[clinch::actor(name = "holder", sql = ["CREATE TABLE t (a)"])]
impl Holder {
    #[hook]
    fn conn_state(&self, params: Params) -> String {
        params.user
    }

    #[action]
    fn store(&mut self, c: &Ctx<Self>, place: String, mark: String) -> Result<()> {
        match place.as_str() {
            "small state" => self.text = mark,
            "large state" => (self.text, self.padding) = (mark, "x".repeat(9000)),
            "KV entry" => c.kv().put("key", &mark)?,
            "deleted row" | "updated row" => {
                c.sql()
                    .execute("INSERT INTO t VALUES (?)", (mark + &"x".repeat(900),))?;
            }
            "message" => c.queue("jobs").push(&mark)?,
            "schedule" => c.me().refuse(mark).after(HOUR).map(drop)?,
            "repeated schedule" => c.me().refuse(mark).every("job", HOUR).map(drop)?,
            "workflow" => c.me().copy(mark).start()?,
            "failed send" => c.get::<Self>("other").refuse(mark).send()?,
            _ => {}
        }
        Ok(())
    }

    #[action]
    fn erase(&mut self, c: &Ctx<Self>, place: String) -> Result<()> {
        match place.as_str() {
            "small state" | "large state" => self.text.clear(),
            "KV entry" => c.kv().delete("key")?,
            "deleted row" => {
                c.sql().execute("DELETE FROM t", ())?;
            }
            "updated row" => {
                c.sql()
                    .execute("UPDATE t SET a = upper(substr(a, 1, 9)) || substr(a, 10)", ())?;
            }
            "message" => drop(c.queue::<String>("jobs").pop()?),
            "schedule" | "repeated schedule" => {
                for schedule in c.schedules().list()? {
                    c.schedules().cancel(schedule.id)?;
                }
            }
            "workflow" => c.destroy(),
            _ => {}
        }
        Ok(())
    }

    #[action]
    fn refuse(&mut self, _mark: String) -> Result<()> {
        Err(Error::user("no", "not this one"))
    }

    #[action]
    fn echo(&mut self, mark: String) -> String {
        self.padding.push('x');
        mark
    }

    #[workflow]
    async fn copy(w: Flow<Self>, mark: String) -> Result<()> {
        w.update("copy", move |_, _| Ok(mark)).await.map(drop)
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Holder>()
}

#[tokio::test(start_paused = true)]
async fn an_erased_mark_leaves_each_place() {
    let mark = "<the mark>";
    for (place, sleeps) in PLACES
        .into_iter()
        .flat_map(|place| [(place, false), (place, true)])
    {
        let engine = Engine::start(registry());
        let holder = engine.get::<Holder>("a");
        holder.store(place.into(), mark.into()).await.unwrap();
        let user = if place == "connection" { mark } else { "nobody" };
        let socket = Socket::open(&engine, &target("holder", "a"), user).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(is_stored(&engine, mark), "{place}");

        socket.leave().await;
        holder.erase(place.into()).await.unwrap();
        sends(&engine, SendStatus::Failed, Some(SendsChange::Drop)).await;
        if sleeps {
            engine.restart(registry()).await;
        }
        sleep(Duration::from_secs(20)).await;
        unpatch(&engine).await;
        assert!(!is_stored(&engine, mark), "{place}, sleeps: {sleeps}");
    }
}

/// TypeScript actors have the same records for their idempotency keys.
#[tokio::test(start_paused = true)]
async fn the_answers_of_a_destroyed_actor_leave_within_a_day_and_two_hours() {
    let (engine, marks) = (Engine::start(registry()), ["<with a key>", "<without>"]);
    let holder = engine.get::<Holder>("a");
    holder.echo(marks[0].into()).idempotency_key("key").await.unwrap();
    holder.echo(marks[1].into()).await.unwrap();
    holder.erase("workflow".into()).await.unwrap();
    assert!(is_stored(&engine, marks[0]));
    engine.jump_clock(25 * HOUR);
    engine.take_over_again();
    sleep(HOUR).await;
    assert_eq!(marks.map(|mark| is_stored(&engine, mark)), [false; 2]);
}
