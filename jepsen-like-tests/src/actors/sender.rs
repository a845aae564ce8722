//! An actor whose one-way sends fail, each in the middle of a batch.

use clinch::FailedSend;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// The numbers that it has sent, and those whose failure it was told.
#[derive(Default, Serialize, Deserialize)]
pub struct Sender {
    sent: Vec<u64>,
    failed: Vec<u64>,
    /// The sends around the failing ones that it has received. They are numbered from 0.
    got: Vec<usize>,
}

impl Sender {
    /// The sends that succeed for each one that fails.
    pub const AROUND: usize = 3;
}

#[clinch::actor(name = "sender", sleep_after = "1s")]
impl Sender {
    /// Returns the time of the turn.
    #[action]
    pub fn post(&mut self, c: &Ctx<Self>, number: u64, to: u64) -> Result<u64> {
        let (to, first) = (c.get::<Self>(to), Self::AROUND * self.sent.len());
        self.sent.push(number);
        to.accept(first).send()?;
        to.accept(first + 1).send()?;
        to.refuse(number).send()?;
        to.accept(first + 2).send()?;
        Ok(c.now().0)
    }

    #[action]
    fn refuse(&mut self, number: u64) -> Result<()> {
        self.failed.push(number);
        Err(Error::user("refused", "this action always fails"))
    }

    #[action]
    fn accept(&mut self, place: usize) {
        self.got.push(place);
    }

    /// Returns all lists.
    #[action]
    pub fn lists(&self) -> (Vec<u64>, Vec<u64>, Vec<usize>) {
        (self.sent.clone(), self.failed.clone(), self.got.clone())
    }

    /// The cluster keeps the sends of odd numbers.
    #[hook]
    fn on_send_failed(&mut self, _c: &Ctx<Self>, send: FailedSend) -> Result<()> {
        let (number,): (u64,) = send.args()?;
        self.failed.push(number);
        if number.is_multiple_of(2) {
            send.dismiss();
        }
        Ok(())
    }
}
