//! The actor of the bank. An account begins at 0, and may be overdrawn.

use clinch::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Account {
    balance: i64,
}

#[clinch::actor(name = "account", events(Deposited))]
impl Account {
    /// `id` is the idempotency key of the payment: a repeat with the same one changes nothing.
    #[action]
    pub(crate) fn pay(&mut self, c: &Ctx<Self>, id: String, to: String, amount: u32) -> Result<()> {
        if c.kv().get_bytes(&id)?.is_some() {
            return Ok(());
        }
        // The record, the new balance and the send commit together.
        c.kv().put(&id, &amount)?;
        self.balance -= i64::from(amount);
        c.get::<Account>(to).deposit(amount).send()
    }

    #[action(internal)]
    fn deposit(&mut self, c: &Ctx<Self>, amount: u32) {
        self.balance += i64::from(amount);
        c.broadcast(Deposited(amount));
    }

    #[action]
    pub(crate) fn balance(&self) -> i64 {
        self.balance
    }
}

#[derive(serde::Serialize, serde::Deserialize, Event)]
#[event(name = "deposited")]
pub(crate) struct Deposited(u32);

pub(crate) fn registry() -> Registry {
    Registry::new().actor::<Account>()
}
