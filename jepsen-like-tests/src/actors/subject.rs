//! An actor with most of the operations that the laws are about.

use std::time::Duration;

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

use super::{Failure, Told};

/// An event about a new number in the list.
#[derive(Debug, Clone, Serialize, Deserialize, clinch::Event)]
#[event(name = "put")]
pub struct Put {
    /// Its position in the list, from 1.
    pub place: i64,
    /// The number.
    pub number: i64,
}

/// A register, a list, a sum, a stamp in state and KV, and schedules.
#[derive(Default, Serialize, Deserialize)]
pub struct Subject {
    value: i64,
    sum: i64,
    list: Vec<i64>,
    stamp: i64,
    /// For each schedule that fired: its number, due time and firing time, both by the owner's clock in ms.
    fired: Vec<i64>,
}

impl Subject {
    /// Appends to the list in the state, and to a collection. Returns the length.
    fn push(&mut self, c: &Ctx<Self>, value: i64) -> Result<i64> {
        self.list.push(value);
        c.list("list").push(&value)?;
        Ok(self.list.len() as i64)
    }
}

#[clinch::actor(name = "subject", sleep_after = "2s", action_timeout = "900ms", events(Put))]
impl Subject {
    #[action]
    fn write(&mut self, value: i64) -> Told {
        self.value = value;
        (value, Vec::new())
    }

    /// Returns the new value. If the comparison failed, the list has the actual value (R2).
    #[action]
    fn cas(&mut self, from: i64, to: i64) -> Told {
        if self.value != from {
            return (self.value, vec![self.value]);
        }
        self.value = to;
        (to, Vec::new())
    }

    #[action]
    fn get(&self) -> Told {
        (self.value, Vec::new())
    }

    #[action]
    fn append(&mut self, c: &Ctx<Self>, value: i64) -> Result<Told> {
        Ok((self.push(c, value)?, Vec::new()))
    }

    /// If the collection differs from the list in the state, the answer has both, which breaks the laws of lists.
    #[action]
    fn list(&self, c: &Ctx<Self>) -> Result<Told> {
        let mut list = c.list("list").iter().collect::<Result<Vec<i64>>>()?;
        if list != self.list {
            list.extend(&self.list);
        }
        Ok((list.len() as i64, list))
    }

    /// Like `append`, and sends an event.
    #[action]
    fn tell(&mut self, c: &Ctx<Self>, value: i64) -> Result<Told> {
        let place = self.push(c, value)?;
        c.broadcast(Put { place, number: value });
        Ok((place, Vec::new()))
    }

    /// Like `append`, and appends the number to another list with a one-way message.
    #[action]
    fn relay(&mut self, c: &Ctx<Self>, value: i64, to: i64) -> Result<Told> {
        self.push(c, value)?;
        c.get::<Self>(format!("x{to}")).append(value).send()?;
        Ok((self.list.len() as i64, Vec::new()))
    }

    /// Has every kind of effect, and then fails: none of the effects may ever be visible.
    #[action]
    async fn spoil(&mut self, c: &Ctx<Self>, value: i64) -> Result<Told> {
        self.value = value;
        self.sum += value;
        self.push(c, value)?;
        self.stamp = value;
        c.kv().put("stamp", &value)?;
        c.me().fire(value, 0).after(Duration::from_millis(1))?;
        c.broadcast(Put {
            place: self.list.len() as i64,
            number: value,
        });
        c.get::<Self>("x0").append(value).send()?;
        Failure::of(value).strike().await
    }

    /// Writes the same number to three places (A6).
    #[action]
    fn stamp(&mut self, c: &Ctx<Self>, value: i64) -> Result<Told> {
        self.stamp = value;
        c.kv().put("stamp", &value)?;
        c.kv().put("again", &value)?;
        Ok((value, Vec::new()))
    }

    /// Reads the three places.
    #[action]
    fn stamps(&self, c: &Ctx<Self>) -> Result<Told> {
        let read = |key: &str| Ok::<i64, Error>(c.kv().get::<i64>(key)?.unwrap_or_default());
        Ok((self.stamp, vec![self.stamp, read("stamp")?, read("again")?]))
    }

    /// Adds a schedule that fires once, after this number of milliseconds.
    #[action]
    fn remind(&mut self, c: &Ctx<Self>, number: i64, after_ms: u64) -> Result<Told> {
        let due = c.now().after(Duration::from_millis(after_ms));
        c.me().fire(number, due.0 as i64).at(due)?;
        Ok((number, Vec::new()))
    }

    #[action]
    fn fire(&mut self, c: &Ctx<Self>, number: i64, due: i64) {
        self.fired.extend([number, due, c.now().0 as i64]);
    }

    /// Returns the schedules that have fired.
    #[action]
    fn fired(&self) -> Told {
        (self.fired.len() as i64, self.fired.clone())
    }

    #[action]
    fn add(&mut self, by: i64) -> Told {
        self.sum += by;
        (self.sum, Vec::new())
    }

    #[action]
    fn sum(&self) -> Told {
        (self.sum, Vec::new())
    }

    /// Destroys the actor.
    #[action]
    fn end(&mut self, c: &Ctx<Self>) -> Told {
        c.destroy();
        (self.sum, Vec::new())
    }
}
