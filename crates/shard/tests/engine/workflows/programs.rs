//! Random programs of all operations: each prefix of their histories replays, and a power cut changes neither result nor effects.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::time::Duration;

use clinch::{ActorType as _, BoxFuture, TypeOf, Winner};
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_seams::NodeRng;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{CALLS, effects, outside, rows_of};

/// Each part has a number, which is its name.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Part {
    Step(u32),
    Refused(u32),
    Update(u32),
    Sleep(u32),
    Receive(u32),
    Sequence(Vec<Part>),
    Join(Vec<Part>),
    /// Against a branch that records something and never ends. The flag says whether that is the first branch.
    Race(u32, bool, Box<Part>),
    Repeat(u32, Box<Part>),
}

fn random_part(rng: &NodeRng, next: &Cell<u32>, depth: u32) -> Part {
    let name = next.replace(next.get() + 1);
    let inner = || random_part(rng, next, depth - 1);
    match rng.u128() % if depth == 0 { 5 } else { 12 } {
        0 => Part::Step(name),
        1 => Part::Refused(name),
        2 => Part::Update(name),
        3 => Part::Sleep(name),
        4 => Part::Receive(name),
        5 | 6 => Part::Sequence(vec![inner(), inner()]),
        7 | 8 => Part::Join(vec![inner(), inner()]),
        9 | 10 => Part::Race(name, rng.u128().is_multiple_of(2), Box::new(inner())),
        _ => Part::Repeat(name, Box::new(inner())),
    }
}

/// Returns a sum over the results of the operations.
fn play(w: Flow<Player>, part: Part) -> BoxFuture<'static, Result<u32>> {
    Box::pin(async move {
        match part {
            Part::Step(n) => w
                .step(n.to_string(), |s| outside(n.to_string(), s.key()))
                .await
                .map(|()| n),
            Part::Refused(n) => w
                .step(n.to_string(), |_| async { Err(Error::user("no", "")) })
                .await
                .or(Ok(n)),
            Part::Update(n) => {
                let update = move |player: &mut Player, _: &Ctx<Player>| {
                    player.0 += 1;
                    Ok(n)
                };
                w.update(n.to_string(), update).await
            }
            Part::Sleep(n) => w
                .sleep(n.to_string(), Duration::from_millis(30))
                .await
                .map(|()| n),
            Part::Receive(n) => w.receive(n.to_string()).from("numbers").await,
            Part::Sequence(parts) => {
                let mut sum = 0;
                for part in parts {
                    sum += play(w.clone(), part).await?;
                }
                Ok(sum)
            }
            Part::Join(parts) => Ok(w
                .join_all(parts.into_iter().map(|part| play(w.clone(), part)))
                .await?
                .iter()
                .sum()),
            Part::Race(n, is_second, part) => {
                let loser: BoxFuture<'_, Result<u32>> = Box::pin(async {
                    w.step("lost", |_| async { Ok(()) }).await?;
                    w.receive("never").await
                });
                let (mut first, mut second) = (play(w.clone(), *part), loser);
                if is_second {
                    std::mem::swap(&mut first, &mut second);
                }
                let (Winner::First(sum) | Winner::Second(sum)) = w.race(n.to_string(), first, second).await?;
                Ok(sum)
            }
            Part::Repeat(n, part) => {
                let round = |w, (round, sum): (u32, u32)| {
                    let inner = play(w, (*part).clone());
                    async move {
                        let sum = sum + inner.await?;
                        Ok(if round == 0 {
                            ControlFlow::Continue((1, sum))
                        } else {
                            ControlFlow::Break(sum)
                        })
                    }
                };
                w.repeat(n.to_string(), (0, 0), round).await
            }
        }
    })
}

/// What a program must do: its sum, and the numbers of its steps, updates and messages.
fn expected(part: &Part) -> [u32; 4] {
    match part {
        Part::Step(n) => [*n, 1, 0, 0],
        Part::Refused(n) | Part::Sleep(n) => [*n, 0, 0, 0],
        Part::Update(n) => [*n, 0, 1, 0],
        Part::Receive(_) => [1000, 0, 0, 1],
        Part::Sequence(parts) | Part::Join(parts) => {
            std::array::from_fn(|index| parts.iter().map(|part| expected(part)[index]).sum())
        }
        Part::Race(_, _, part) => expected(part),
        Part::Repeat(_, part) => expected(part).map(|count| 2 * count),
    }
}

/// Counts its updates.
#[derive(Default, Serialize, Deserialize)]
struct Player(u32);

#[clinch::actor(name = "player")]
impl Player {
    #[action]
    fn begin(&mut self, c: &Ctx<Self>, program: Part, messages: u32) -> Result<()> {
        (0..messages).try_for_each(|_| c.queue("numbers").push(&1000))?;
        c.me().play(program).start()
    }

    #[action]
    fn look(&self, c: &Ctx<Self>) -> Result<(u32, usize)> {
        Ok((self.0, c.queue::<u32>("numbers").len()?))
    }

    #[workflow]
    async fn play(w: Flow<Self>, program: Part) -> Result<u32> {
        play(w, program).await
    }
}

#[tokio::test(start_paused = true)]
async fn random_programs_replay_each_prefix_of_their_histories() {
    let (rng, player_type) = (NodeRng::new(Some(7)), TypeOf::<Player>::new().unwrap());
    let mut prefixes = 0;
    for _ in 0..40 {
        let program = random_part(&rng, &Cell::new(1), 3);
        let [sum, steps, updates, messages] = expected(&program);
        for batch in 1.. {
            CALLS.take();
            let engine = Engine::start(Registry::new().actor::<Player>());
            // The next owner replays the first `batch` commits.
            engine.cut_power_at(batch, false);
            let player = engine.get::<Player>("a");
            let id = player
                .begin(program.clone(), messages + 1)
                .meta()
                .await
                .unwrap()
                .1
                .actor;
            sleep(Duration::from_millis(batch as u64)).await;
            assert_eq!(
                player_type.check_workflows(&rows_of(&engine, id)),
                [""; 0],
                "{program:?}"
            );
            sleep(Duration::from_secs(2)).await;
            let is_last = engine.committed().0 <= batch;
            let what = format!("batch {batch} of {program:?}");
            assert_eq!(player.play_run().result().await.expect(&what), sum, "{what}");
            assert_eq!(player.look().await.unwrap(), (updates, 1), "{what}");
            assert_eq!(effects().len(), steps as usize, "{what}");
            engine.stop().await;
            prefixes += 1;
            if is_last {
                break;
            }
        }
    }
    assert!(prefixes > 200, "{prefixes}");
}
