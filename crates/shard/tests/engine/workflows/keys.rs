//! Random programs with a power cut at each commit: each piece of work has one key, and no other piece has it.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use clinch::BoxFuture;
use clinch_seams::NodeRng;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::*;

thread_local! {
    /// How often the function has begun. Each replay has the new code.
    static EXECUTIONS: Cell<u32> = Cell::default();
    /// Chooses how long each step takes.
    static TIMING: Cell<u32> = Cell::default();
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Kind {
    Step,
    Compensated,
    Call,
    Update,
    Pop,
    Receive,
    Signal,
    Sequence,
    Join,
    Race,
    Repeat,
    Deadline,
    /// `tokio::join!`
    PlainJoin,
    /// A deadline that the new code has removed.
    Removed,
    /// A join of which the new code has made a `tokio::join!`.
    Rewritten,
}

/// The number is its name, and that of its queue.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Part(Kind, u32, Vec<Part>);

/// Without `is_free`, the keys of the program do not depend on timing.
fn random_part(rng: &NodeRng, next: &Cell<u32>, depth: u32, is_free: bool) -> Part {
    use Kind::*;
    let kinds: &[Kind] = match depth {
        _ if depth == 0 || depth < 3 && rng.u128().is_multiple_of(3) => &[
            Step,
            Step,
            Compensated,
            Call,
            Update,
            Update,
            Pop,
            Receive,
            Receive,
            Signal,
        ],
        _ if is_free => &[
            Sequence, Join, Race, Repeat, Repeat, PlainJoin, PlainJoin, Removed, Rewritten,
        ],
        _ => &[Sequence, Join, Join, Race, Repeat, Repeat, Deadline],
    };
    let kind = kinds[rng.u128() as usize % kinds.len()];
    let count = match kind {
        Sequence | Join | PlainJoin | Rewritten => 2,
        Race | Repeat | Deadline | Removed => 1,
        _ => 0,
    };
    let inner = (0..count).map(|_| random_part(rng, next, depth - 1, is_free));
    Part(kind, next.replace(next.get() + 1), inner.collect())
}

fn note(work: &str, key: impl ToString) {
    CALLS.with_borrow_mut(|calls| calls.push((work.to_owned(), key.to_string())));
}

fn pay(work: &str, key: String) -> impl Future<Output = Result<()>> + use<> {
    note(work, key);
    let time = clinch_types::hash_128(&[work.as_bytes(), &TIMING.get().to_be_bytes()]) % 30;
    async move {
        sleep(Duration::from_millis(time as u64)).await;
        Ok(())
    }
}

/// `rounds` has the rounds of the loops around the part.
fn play(w: Flow<Payer>, Part(kind, number, parts): Part, rounds: String) -> BoxFuture<'static, Result<()>> {
    Box::pin(async move {
        let (name, work) = (number.to_string(), format!("{kind:?} {number}{rounds}"));
        let inner = |index: usize| play(w.clone(), parts[index].clone(), rounds.clone());
        let kind = match kind {
            Kind::Removed if EXECUTIONS.get() == 1 => Kind::Deadline,
            Kind::Rewritten if EXECUTIONS.get() == 1 => Kind::Join,
            kind => kind,
        };
        match kind {
            Kind::Step => w.step(name, |s| pay(&work, s.key())).await?,
            Kind::Compensated => {
                let (step, paid) = (name.clone(), work.clone());
                w.on_failure(&name, move |s| {
                    note(&paid, s.key_of(&step));
                    pay(&format!("refund of {paid}"), s.key())
                });
                w.step(name, |s| pay(&work, s.key())).await?;
            }
            Kind::Call => {
                let cart = || HashMap::from_iter((0..8).map(|item| (item.to_string(), item)));
                w.step(name, |s| s.get::<Payer>("shop").buy(work.clone(), cart()))
                    .await?;
            }
            Kind::Update | Kind::Pop => {
                let update = w.update(name.clone(), move |_, c| {
                    c.get::<Payer>("shop")
                        .buy(format!("send of {work}"), HashMap::new())
                        .send()?;
                    note(&work, c.request_id());
                    c.queue::<u32>(name).pop().map(|_| number)
                });
                update.await?;
            }
            Kind::Receive => w.receive::<u32>(name).await.map(drop)?,
            Kind::Signal => w.receive::<bool>(name).await.map(drop)?,
            Kind::Sequence => inner(0).await.and(inner(1).await)?,
            Kind::Join => w.join(inner(0), inner(1)).await.map(drop)?,
            Kind::PlainJoin | Kind::Rewritten => {
                let (first, second) = tokio::join!(inner(0), inner(1));
                first.and(second)?;
            }
            Kind::Race => {
                let loser = async {
                    w.step("lost", |s| pay(&work, s.key())).await?;
                    w.receive::<()>("never").await
                };
                w.race(name, loser, inner(0)).await?;
            }
            Kind::Repeat => {
                let round = |w, round: u32| {
                    let inner = play(w, parts[0].clone(), format!("{rounds}/{round}"));
                    let next = [ControlFlow::Continue(1), ControlFlow::Break(number)][round as usize];
                    async move { inner.await.map(|()| next) }
                };
                w.repeat(name, 0, round).await?;
            }
            Kind::Deadline => w.deadline(name, HOUR, inner(0)).await?,
            Kind::Removed => w.removed(&name),
        }
        Ok(())
    })
}

/// Pushes equal messages for each round of a part.
fn supply(c: &Ctx<Payer>, Part(kind, number, parts): &Part) -> Result<()> {
    match kind {
        Kind::Receive | Kind::Pop => c.queue(number.to_string()).push(&7),
        Kind::Signal => c.queue(number.to_string()).push(&number.is_multiple_of(2)),
        Kind::Repeat => (0..2).try_for_each(|_| supply(c, &parts[0])),
        _ => parts.iter().try_for_each(|part| supply(c, part)),
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Payer(u32);

#[clinch::actor(name = "payer")]
impl Payer {
    #[action]
    fn supply(&mut self, c: &Ctx<Self>, program: Part) -> Result<()> {
        supply(c, &program)
    }

    #[action]
    fn begin(&mut self, c: &Ctx<Self>, program: Part) -> Result<()> {
        c.me().play(program).start()
    }

    #[action]
    fn buy(&mut self, c: &Ctx<Self>, work: String, _cart: HashMap<String, u32>) {
        self.0 += 1;
        note(&work, c.request_id());
    }

    #[workflow]
    async fn play(w: Flow<Self>, program: Part) -> Result<()> {
        EXECUTIONS.set(EXECUTIONS.get() + 1);
        play(w, program, String::new()).await?;
        Err(Error::user("ended", "the compensations run"))
    }
}

/// Runs the program to its end. Returns whether the power was cut.
async fn run(program: &Part, batch: u32, has_newest_layout: bool) -> bool {
    EXECUTIONS.set(0);
    TIMING.set(batch);
    let engine = Engine::start(Registry::new().actor::<Payer>());
    engine.set_newest_layout(has_newest_layout);
    let payer = engine.get::<Payer>("a");
    payer
        .supply(program.clone())
        .idempotency_key("supply")
        .await
        .unwrap();
    engine.cut_power_at(engine.committed().0 + batch as usize, false);
    payer
        .begin(program.clone())
        .idempotency_key("begin")
        .await
        .unwrap();
    sleep(2 * SECOND).await;
    assert_eq!(
        code_of(payer.play_run().result().await),
        "user.ended",
        "{program:?}"
    );
    let was_cut = !engine.awaits_power_cut();
    engine.stop().await;
    was_cut
}

async fn check(seed: u64, is_free: bool) {
    let rng = NodeRng::new(Some(seed));
    for number in 0..40 {
        let program = random_part(&rng, &Cell::new(1), 3, is_free);
        let (mut keys, mut works) = (BTreeMap::new(), BTreeMap::new());
        for batch in 1.. {
            let was_cut = run(&program, batch, number % 4 > 0).await;
            for (work, key) in CALLS.take() {
                assert_eq!(
                    keys.entry(work.clone()).or_insert(key.clone()),
                    &key,
                    "{work}, batch {batch} of {program:?}"
                );
                assert_eq!(
                    works.entry(key).or_insert(work.clone()),
                    &work,
                    "batch {batch} of {program:?}"
                );
            }
            // Otherwise the next run is what a restore would repeat, with other timing.
            if is_free {
                (keys, works) = Default::default();
            }
            if !was_cut {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn keys_of_random_programs_survive_replays_and_restores() {
    check(1, false).await;
}

#[tokio::test(start_paused = true)]
async fn keys_of_random_programs_survive_plain_joins_and_changed_code() {
    check(2, true).await;
}

#[tokio::test(start_paused = true)]
async fn keys_of_random_programs_from_layout_7_survive_an_upgrade_at_each_commit() {
    let mut repeated = 0;
    for (number, log) in crate::old_work::logs("random-programs").iter().enumerate() {
        // The first two batches have the messages, and begin the run.
        for end in 2..=log.batches.len() {
            TIMING.set(end as u32);
            let engine = Engine::start_on(&log.batches[..end], Registry::new().actor::<Payer>()).await;
            sleep(120 * SECOND).await;
            let ended = engine.get::<Payer>("a").play_run().result().await;
            assert_eq!(code_of(ended), "user.ended", "{number}, batch {end}");
            engine.stop().await;
            let (mut keys, mut works) = (BTreeMap::new(), BTreeMap::new());
            for (work, key) in log.calls_until(end).into_iter().chain(CALLS.take()) {
                repeated += usize::from(keys.contains_key(&work));
                // Such a run keeps the keys of earlier releases, which depend on the order of a map.
                if !work.starts_with("Call") {
                    assert_eq!(
                        keys.entry(work.clone()).or_insert(key.clone()),
                        &key,
                        "{work} of {number}, batch {end}"
                    );
                }
                assert_eq!(
                    works.entry(key).or_insert(work.clone()),
                    &work,
                    "{number}, batch {end}"
                );
            }
        }
    }
    assert!(repeated > 100, "{repeated}");
}
