//! However a job reaches a step, a restore gives it the key of no other job, and gives the same job its old key.

use std::cell::Cell;
use std::collections::HashMap;
use std::ops::ControlFlow;

use clinch::{Flow, Winner};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::*;

thread_local! {
    /// What the world says is due.
    static JOB: Cell<bool> = Cell::default();
    /// What differs each time, and is no input: the number of idle rounds and of failed attempts.
    static NOISE: Cell<u32> = Cell::default();
}

const WAYS: [&str; 13] = [
    "step",
    "map",
    "step error",
    "update",
    "update error",
    "message",
    "timeout",
    "race",
    "deadline",
    "join",
    "loop result",
    "loop error",
    "loop value",
];

/// Where the step is that pays for the job.
const PLACES: [&str; 6] = ["next", "branch", "round", "tick", "deadline", "compensation"];

fn refusal<T>() -> Result<T> {
    Err(Error::user("due", "").with("job", JOB.get()))
}

fn job_in(error: &Error) -> bool {
    error.metadata::<serde_json::Value>().unwrap()["job"] == true
}

async fn read(w: &Flow<Payday>) -> Result<bool> {
    let read = w.step("read", |s| async move {
        match s.attempt() > NOISE.get().into() {
            true => Ok(JOB.get()),
            false => Err(Error::internal(s.attempt().to_string())),
        }
    });
    read.await
}

async fn find_job(w: &Flow<Payday>, way: &str) -> Result<bool> {
    // It takes two seconds for one job, and none for the other.
    let slow = || {
        w.step("slow", |_| async {
            sleep(2 * SECOND * JOB.get().into()).await;
            Ok(())
        })
    };
    Ok(match way {
        "step" => read(w).await?,
        "map" => {
            let all = || HashMap::<_, _>::from_iter((0..9).map(|item| (item, JOB.get())));
            w.step("read", |_| async { Ok(all()) }).await?[&0]
        }
        "step error" => job_in(&w.step("read", |_| async { refusal::<()>() }).await.unwrap_err()),
        "update" => w.update("read", |_, _| Ok(JOB.get())).await?,
        "update error" => job_in(&w.update("read", |_, _| refusal::<()>()).await.unwrap_err()),
        "message" => w.receive::<(bool,)>("job").await?.0,
        "timeout" => w.receive::<()>("if due").within(SECOND).await?.is_some(),
        "race" => w.race("race", slow(), w.sleep("limit", SECOND)).await? == Winner::Second(()),
        "deadline" => w.deadline("limit", SECOND, slow()).await.is_err(),
        "join" => w.join(slow(), read(w)).await?.1,
        "loop result" => {
            let round = |w, round: u32| async move {
                Ok(match round < NOISE.get() {
                    true => ControlFlow::Continue(round + 1),
                    false => ControlFlow::Break(read(&w).await?),
                })
            };
            w.repeat("poll", 0, round).await?
        }
        "loop error" => {
            let round = |w, ()| async move {
                read(&w).await?;
                refusal::<ControlFlow<()>>()
            };
            job_in(&w.repeat("poll", (), round).await.unwrap_err())
        }
        _ => unreachable!(),
    })
}

async fn pay(w: &Flow<Payday>, job: bool, place: &str) -> Result<()> {
    let pay = |w: &Flow<Payday>| w.step("pay", move |s| outside(job.to_string(), s.key()));
    match place {
        "next" => pay(w).await,
        "branch" => {
            // The other branch ends first in one run only.
            let late = async {
                w.sleep("wait", SECOND).await?;
                pay(w).await
            };
            let other = w.step("other", |_| async {
                sleep(2 * SECOND * NOISE.get()).await;
                Ok(NOISE.get())
            });
            w.join(late, other).await.map(drop)
        }
        "round" | "tick" => {
            let round = |w: Flow<Payday>, ()| async move {
                if place == "tick" {
                    w.receive::<()>("tick").await?;
                }
                pay(&w).await.map(ControlFlow::Break)
            };
            w.repeat("once", (), round).await
        }
        "deadline" => w.deadline("in time", HOUR, pay(w)).await,
        _ => {
            w.on_failure("pay", move |s| outside(job.to_string(), s.key()));
            w.step("try", |_| async { Ok(NOISE.get()) }).await.map(drop)
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Payday;

#[clinch::actor(name = "payday")]
impl Payday {
    /// The job is no argument, so the messages have the same causes for both.
    #[action]
    fn begin(&mut self, c: &Ctx<Self>, way: String, place: String) -> Result<()> {
        c.queue("job").push(&(JOB.get(),))?;
        c.queue("tick").push(&())?;
        if JOB.get() {
            c.queue("if due").push(&())?;
        }
        c.me().settle(way, place).start()
    }

    #[workflow]
    async fn settle(w: Flow<Self>, way: String, place: String) -> Result<()> {
        let place = &*place;
        if way == "loop value" {
            let round = |w, job: Option<bool>| async move {
                match job {
                    None => read(&w).await.map(|job| ControlFlow::Continue(Some(job))),
                    Some(job) => pay(&w, job, place).await.and(Err(Error::user("end", ""))),
                }
            };
            return w.repeat("jobs", None, round).await;
        }
        pay(&w, find_job(&w, &way).await?, place).await?;
        Err(Error::user("end", ""))
    }

    /// The step begins first, and the update beside it ends first.
    #[workflow]
    async fn beside(w: Flow<Self>) -> Result<()> {
        let pay = w.step("pay", |s| outside("pay", s.key())).into_future();
        let (paid, read) = futures_util::future::join(pay, w.update("read", |_, _| Ok(7))).await;
        paid.and(read).map(drop)
    }
}

/// Runs on an empty store, as after a restore to a cut before the run.
async fn key_of(way: &str, place: &str, job: bool, noise: u32) -> String {
    JOB.set(job);
    NOISE.set(noise);
    let engine = Engine::start(Registry::new().actor::<Payday>());
    let payday = engine.get::<Payday>("a");
    let begin = payday.begin(way.into(), place.into());
    begin.idempotency_key("payday").await.unwrap();
    assert_eq!(code_of(payday.settle_run().result().await), "user.end");
    engine.stop().await;
    let [(paid, key)] = CALLS.take().try_into().unwrap();
    assert_eq!(paid, job.to_string(), "{way}, {place}");
    key
}

#[tokio::test(start_paused = true)]
pub(super) async fn key_of_a_step_returns_after_a_restore_only_with_the_same_inputs() {
    for (way, place) in WAYS.into_iter().flat_map(|way| PLACES.map(|place| (way, place))) {
        let first = key_of(way, place, true, 0).await;
        assert_ne!(key_of(way, place, false, 0).await, first, "{way}, {place}");
        assert_eq!(key_of(way, place, true, 1).await, first, "{way}, {place}");
    }
}

#[tokio::test(start_paused = true)]
pub(super) async fn key_of_a_step_is_not_changed_by_a_result_that_came_while_it_ran() {
    let engine = Engine::start(Registry::new().actor::<Payday>());
    let payday = engine.get::<Payday>("a");
    payday.beside().launch().await.unwrap();
    sleep(Duration::from_millis(5)).await;
    engine.take_over_again();
    payday.beside_run().result().await.unwrap();
    assert_eq!((called().len(), effects().len()), (2, 1));
}
