//! The actors of all workloads except counters.
//!
//! Every action returns a number and a list, so that one format of histories fits all of them.

mod account;
mod book;
mod buyer;
mod courier;
mod crasher;
mod diary;
mod hall;
mod heavy;
mod order;
mod sender;
mod subject;
mod ticker;
mod worker;

pub use account::Account;
pub use book::{Book, BookHandle, Witness};
pub use buyer::Buyer;
pub use courier::Courier;
pub use crasher::Crasher;
pub use diary::{Diary, Step};
pub use hall::{Hall, Visitor};
pub use heavy::Heavy;
pub use order::{Order, Shop};
pub use sender::Sender;
pub use subject::{Put, Subject};
pub use ticker::Ticker;
pub use worker::Worker;

use std::time::Duration;

use clinch::prelude::*;

/// The result of an action.
pub type Told = (i64, Vec<i64>);

/// The message of an intentional panic, so that it is not taken for a panic of the product.
pub const ON_PURPOSE: &str = "spoilt on purpose";

/// The ways in which a turn fails. The number of the call determines the way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    Error,
    Panic,
    Timeout,
}

impl Failure {
    fn of(number: i64) -> Self {
        // A timeout blocks the actor for its whole duration, so it is rare.
        match number % 8 {
            0 => Self::Timeout,
            1..=3 => Self::Panic,
            _ => Self::Error,
        }
    }

    /// Fails in this way, after the turn has made its changes.
    async fn strike(self) -> Result<Told> {
        match self {
            Self::Error => {}
            Self::Panic => std::panic::panic_any(ON_PURPOSE),
            Self::Timeout => {
                tokio::time::sleep(Duration::from_secs(3600)).await;
            }
        }
        Err(Error::user(
            "spoilt",
            "everything was changed, and none of it counts",
        ))
    }
}
