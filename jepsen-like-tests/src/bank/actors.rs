//! The actors of the bank. Each send carries one coin.

use std::time::Duration;

use clinch::FailedSend;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

use super::Release;

/// A payer, the shop, the vault or the fund, by its key.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Purse(i64);

#[clinch::actor(name = "purse")]
impl Purse {
    #[hook]
    fn on_wake(&mut self, c: &Ctx<Self>) -> Result<()> {
        match (c.key().to_string().as_str(), *c.data::<Release>()?) {
            ("fund", Release::Old) => Err(Error::internal("the old release cannot wake the fund")),
            _ => Ok(()),
        }
    }

    /// Takes the coin back. In the old release it fails, so the send is kept.
    #[hook]
    fn on_send_failed(&mut self, c: &Ctx<Self>, send: FailedSend) -> Result<()> {
        self.0 += 1;
        send.dismiss();
        match *c.data::<Release>()? {
            Release::Old => Err(Error::internal("the old release cannot refund")),
            Release::New => Ok(()),
        }
    }

    #[action]
    fn pay(&mut self, c: &Ctx<Self>, to: String, coins: i64) -> Result<()> {
        self.0 -= coins;
        (0..coins).try_for_each(|_| match to.as_str() {
            "own queue" => c.queue("coins").push(&()),
            "vault" => c.get::<Self>("vault").queue("coins").push(()).send(),
            "charity" => c.get::<Charity>("charity").donate().send(),
            key => c.get::<Self>(key).deposit().send(),
        })
    }

    #[action]
    fn deposit(&mut self, c: &Ctx<Self>) -> Result<()> {
        self.0 += 1;
        match c.key().to_string().as_str() {
            "shop" => self.pay(c, "vault".into(), 1),
            "closed" => Err(Error::user("closed", "this purse takes nothing")),
            _ => Ok(()),
        }
    }

    /// Takes coins out of the queue.
    #[action]
    async fn collect(c: Ctx<Self>) -> Result<()> {
        let mut queue = c.queue::<()>("coins").lease(Duration::from_secs(5));
        if queue.is_empty()? {
            return Ok(());
        }
        let coins = queue.next_batch(100).await?;
        c.try_update(move |purse, c| {
            purse.0 += coins.len() as i64;
            coins.iter().try_for_each(|coin| coin.ack_in(c))
        })
        .await
    }

    #[action]
    fn balance(&self) -> i64 {
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Charity(i64);

#[clinch::actor(name = "charity")]
impl Charity {
    #[action]
    fn donate(&mut self) {
        self.0 += 1;
    }

    #[action]
    fn balance(&self) -> i64 {
        self.0
    }
}

/// It lacks `donate`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct OldCharity(i64);

#[clinch::actor(name = "charity")]
impl OldCharity {
    #[action]
    fn balance(&self) -> i64 {
        self.0
    }
}
