//! An actor that calls, sends, hangs, panics and blocks on demand, to try traces, logs and probes:
//! `cargo run --example misbehaving -- dev`.
use std::path::PathBuf;
use std::time::Duration;

use clinch::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Hop(u32);

#[clinch::actor(name = "hop", action_timeout = "2s")]
impl Hop {
    #[hook]
    fn on_create(&mut self) {}

    /// Counts here and in each of these further actors, one inside the other.
    #[action]
    async fn forward(&mut self, c: &Ctx<Self>, further: Vec<String>) -> Result<u32> {
        if let Some((next, rest)) = further.split_first() {
            c.get::<Self>(next.as_str()).forward(rest.to_vec()).await?;
        }
        self.0 += 1;
        Ok(self.0)
    }

    #[action]
    fn notify(&mut self, c: &Ctx<Self>, target: String) -> Result<()> {
        c.get::<Self>(target).forward(Vec::new()).send()
    }

    #[action]
    fn begin(&mut self, c: &Ctx<Self>, target: String) -> Result<()> {
        c.me().deliver(target).start()
    }

    #[workflow]
    async fn deliver(w: Flow<Self>, target: String) -> Result<u32> {
        w.step("hand over", |s| {
            s.get::<Self>(target.as_str()).forward(Vec::new())
        })
        .await
    }

    #[action]
    async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }

    #[action]
    fn crash(&mut self) {
        panic!("a bug in the application");
    }

    /// Blocks its thread until the file exists.
    #[action]
    fn block(&mut self, file: PathBuf) {
        while !file.exists() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    #[action]
    fn log(&self, lines: u32, bytes: usize) {
        (0..lines).for_each(|_| tracing::warn!("{}", "x".repeat(bytes)));
    }
}

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(Registry::new().actor::<Hop>())
}
