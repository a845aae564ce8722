//! Actors for the laws of backups. A *chain* is a writer that makes one step after the other, each in another actor.

use std::time::Duration;

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// The KV value of a step begins with this, so that it can be found in the files of a backup.
const MARK: &str = "diary step ";

/// A step: its chain, and its number from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Step(pub u64, pub u64);

impl Step {
    /// The key of its actor. Five actors take turns, and new ones follow after forty steps.
    pub fn key(self) -> String {
        format!("{}-{}", self.0, self.1 / 40 * 5 + self.1 % 5)
    }

    /// Whether its chain rests after it. That keeps a run small.
    pub fn ends_burst(self) -> bool {
        self.1.is_multiple_of(12)
    }

    /// The step after this one.
    pub fn next(self) -> Self {
        Self(self.0, self.1 + 1)
    }

    /// The step whose KV value this is.
    pub fn in_value(value: &[u8]) -> Option<Self> {
        let (chain, number) = str::from_utf8(value.strip_prefix(MARK.as_bytes())?)
            .ok()?
            .split_once(' ')?;
        Some(Self(chain.parse().ok()?, number.parse().ok()?))
    }
}

/// What happened to one actor. Sends and schedules have the time of their turns.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Diary {
    /// Its steps.
    pub steps: Vec<Step>,
    /// The steps whose one-way sends it has got.
    pub told: Vec<(Step, u64)>,
    /// The steps whose schedules have fired.
    pub fired: Vec<(Step, u64)>,
}

#[clinch::actor(name = "diary", sleep_after = "1s")]
impl Diary {
    /// Writes the step to the state and to a KV entry, tells the actor of the next step, and sets a schedule.
    #[action]
    fn step(&mut self, c: &Ctx<Self>, step: Step) -> Result<()> {
        self.steps.push(step);
        c.kv()
            .put_bytes(step.1.to_string(), format!("{MARK}{} {}", step.0, step.1))?;
        c.get::<Self>(step.next().key()).tell(step).send()?;
        c.me()
            .fire(step)
            .after(Duration::from_millis(step.1 * 397 % 2000))?;
        Ok(())
    }

    /// It takes long after a burst, so that most cuts have a send that has not arrived.
    #[action]
    async fn tell(&mut self, c: &Ctx<Self>, step: Step) {
        if step.ends_burst() {
            tokio::time::sleep(Duration::from_millis(350)).await;
        }
        self.told.push((step, c.now().0));
    }

    #[action]
    fn fire(&mut self, c: &Ctx<Self>, step: Step) {
        self.fired.push((step, c.now().0));
    }

    #[action]
    fn go(&mut self, c: &Ctx<Self>, region: String) -> Result<()> {
        c.move_to(region)
    }

    /// The state, and the number of KV entries.
    #[action]
    fn read(&self, c: &Ctx<Self>) -> Result<(Self, usize)> {
        Ok((self.clone(), c.kv().iter("").count()))
    }
}
