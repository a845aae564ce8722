//! An actor whose one-way sends fail.

use clinch::FailedSend;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// The numbers that it has sent, and those whose failure it was told.
#[derive(Default, Serialize, Deserialize)]
pub struct Sender {
    sent: Vec<u64>,
    failed: Vec<u64>,
}

#[clinch::actor(name = "sender", sleep_after = "1s")]
impl Sender {
    /// Returns the time of the turn.
    #[action]
    pub fn post(&mut self, c: &Ctx<Self>, number: u64, to: u64) -> Result<u64> {
        self.sent.push(number);
        c.get::<Self>(to).refuse(number).send()?;
        Ok(c.now().0)
    }

    #[action]
    fn refuse(&mut self, number: u64) -> Result<()> {
        self.failed.push(number);
        Err(Error::user("refused", "this action always fails"))
    }

    /// Returns both lists.
    #[action]
    pub fn lists(&self) -> (Vec<u64>, Vec<u64>) {
        (self.sent.clone(), self.failed.clone())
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
