//! An actor that leaves the records which the example actors cannot. `.ci/fixture` packs its data, and `cli_stored_forms.rs` opens them.

use std::time::Duration;

use clinch::FailedSend;
use clinch::cli::actors::{self, Counter};
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    /// What the hooks have seen.
    notes: Vec<String>,
}

#[clinch::actor(name = "clerk")]
impl Clerk {
    /// Leaves a failed run, a failed schedule, and a failed send that its hook has seen.
    #[action]
    fn begin(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().fail().after(Duration::ZERO)?;
        c.get::<Self>("other").refuse().send()?;
        c.me().pay().start()
    }

    #[action]
    fn fail(&mut self) -> Result<()> {
        Err(Error::internal("the office is closed"))
    }

    #[action]
    fn refuse(&mut self) -> Result<()> {
        Err(Error::user("refused", "not today"))
    }

    /// Never acknowledges the answer to its call.
    #[action]
    async fn hang(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.get::<Counter>("awaited").increment(Some(1)).await?;
        std::future::pending().await
    }

    /// Leaves the note of a destruction, because its hook waits.
    #[action]
    fn quit(&mut self, c: &Ctx<Self>) {
        self.notes.push("has quit".to_owned());
        c.destroy();
    }

    #[action]
    fn notes(&self) -> Vec<String> {
        self.notes.clone()
    }

    #[hook]
    fn on_send_failed(&mut self, _c: &Ctx<Self>, send: FailedSend) {
        self.notes.push(format!("{} has failed", send.action()));
    }

    #[hook]
    fn on_connect(&mut self, c: &Ctx<Self>, _conn: &Conn<Self>) {
        self.notes
            .push(format!("{} has come", c.subject().unwrap_or("nobody")));
    }

    #[hook]
    fn on_disconnect(&mut self, c: &Ctx<Self>, _conn: &Conn<Self>) {
        self.notes
            .push(format!("{} has left", c.subject().unwrap_or("nobody")));
    }

    #[hook]
    async fn on_destroy(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.get::<Counter>("farewell").increment(Some(1)).await?;
        tokio::time::sleep(Duration::from_secs(3)).await;
        c.get::<Counter>("gone").increment(Some(1)).send()
    }

    /// Its step fails once, after a write.
    #[workflow]
    async fn pay(w: Flow<Self>) -> Result<()> {
        let step = w.step("pay", |s| async move {
            s.get::<Counter>("paid").increment(Some(1)).await?;
            match s.attempt() {
                1 => Err(Error::internal("the bank is closed")),
                _ => Ok(()),
            }
        });
        step.attempts(1).await
    }
}

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(actors::registry().actor::<Clerk>())
}
