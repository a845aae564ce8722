//! The actors of W12. Each has the actions `fill(size)`, `work()` and `count()`: `work` adds one to what `count` returns.
//!
//! Invariant: as all measured actors, they never fall asleep by themselves.

use clinch::Flow;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// Steps of one run of [`Stepper`].
pub(super) const STEPS: u32 = 100;
/// About the encoded size of a [`Message`].
pub(super) const MESSAGE_BYTES: u32 = 101;

#[derive(Serialize, Deserialize)]
struct Message {
    id: u64,
    author: String,
    text: String,
}

fn message(id: u64) -> Message {
    let mixed = id.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    Message {
        id,
        author: format!("user-{:03}", mixed % 1000),
        text: format!("{mixed:016x} is what I say, with as many words as people often use."),
    }
}

/// A count beside a list of small records, all in the state.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Records {
    count: i64,
    messages: Vec<Message>,
}

#[clinch::actor(name = "records", sleep_after = "never")]
impl Records {
    #[action]
    fn fill(&mut self, messages: u32) -> i64 {
        let ids = self.messages.len() as u64..;
        self.messages.extend(ids.take(messages as usize).map(message));
        self.count
    }

    #[action]
    fn work(&mut self) -> i64 {
        self.count += 1;
        self.count
    }

    /// As `work`, and appends a record.
    #[action]
    fn append(&mut self) -> i64 {
        self.fill(1);
        self.work()
    }

    #[action]
    fn count(&self) -> i64 {
        self.count
    }
}

/// A list beside the state.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Journal;

#[clinch::actor(name = "journal", sleep_after = "never")]
impl Journal {
    #[action]
    fn fill(&mut self, c: &Ctx<Self>, messages: u32) -> Result<u64> {
        (0..messages).try_fold(0, |last, _| c.list("messages").push(&message(last)))
    }

    #[action]
    fn work(&mut self, c: &Ctx<Self>) -> Result<u64> {
        c.list("messages").push(&message(c.random_u64()))
    }

    #[action]
    fn count(&self, c: &Ctx<Self>) -> Result<u64> {
        c.list::<Message>("messages").len()
    }
}

const SCHEMA: &[&str] = &["CREATE TABLE messages (id INTEGER PRIMARY KEY, author TEXT, text TEXT)"];

/// A table of SQL.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Table;

#[clinch::actor(name = "table", sql = SCHEMA, sleep_after = "never", action_timeout = "10m")]
impl Table {
    #[action]
    fn fill(&mut self, c: &Ctx<Self>, rows: u32) -> Result<i64> {
        (0..rows).try_fold(0, |_, _| self.work(c))
    }

    #[action]
    fn work(&mut self, c: &Ctx<Self>) -> Result<i64> {
        let Message { author, text, .. } = message(c.random_u64());
        c.sql().execute(
            "INSERT INTO messages (author, text) VALUES (?, ?)",
            (author, text),
        )?;
        Ok(0)
    }

    #[action]
    fn count(&self, c: &Ctx<Self>) -> Result<i64> {
        c.sql().query_one("SELECT count(*) FROM messages", ())
    }

    /// One query that counts to this number.
    #[action]
    fn think(&self, c: &Ctx<Self>, until: i64) -> Result<i64> {
        let query = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT max(i) FROM n";
        c.sql().query_one(query, (until,))
    }
}

/// A workflow whose steps do nothing.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Stepper {
    runs: i64,
}

#[clinch::actor(name = "stepper", sleep_after = "never")]
impl Stepper {
    #[action]
    fn fill(&self, _size: u32) -> i64 {
        self.runs
    }

    #[action]
    async fn work(c: Ctx<Self>) -> Result<i64> {
        c.me().steps().await
    }

    #[workflow]
    async fn steps(w: Flow<Self>) -> Result<i64> {
        for step in 1..STEPS {
            w.step(
                format!("step-{step}"),
                move |_| async move { Ok::<_, Error>(step) },
            )
            .await?;
        }
        w.update("last", |stepper, _| {
            stepper.runs += 1;
            Ok(stepper.runs)
        })
        .await
    }

    #[action]
    fn count(&self) -> i64 {
        self.runs
    }
}
