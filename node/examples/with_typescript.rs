//! A Rust actor that calls a TypeScript actor: `cargo run --example with_typescript -- dev -- node server.mjs`.
//!
//! The program of the runner needs a `counter` with the action `increment`, as in `docs/guide/runners.md`.
use clinch::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Report {
    title: String,
}

#[clinch::actor(name = "report")]
impl Report {
    /// Increments the TypeScript counter with this key.
    #[action]
    async fn count(c: &Ctx<Self>, key: String) -> Result<i64> {
        c.hosted("counter", key).action("increment", (1,)).await
    }

    /// As `count`, but once for each event, however often that is reported.
    #[action]
    async fn count_once(c: &Ctx<Self>, key: String, event: String) -> Result<i64> {
        c.hosted("counter", key)
            .action("increment", (1,))
            .idempotency_key(event)
            .await
    }

    /// As `count`, but by a send, which waits while there is no runner.
    #[action]
    fn count_later(&mut self, c: &Ctx<Self>, key: String) -> Result<()> {
        c.hosted("counter", key).action::<i64>("increment", (1,)).send()
    }

    /// TypeScript calls this with `c.client().report.getOrCreate(["a"]).rename("…")`.
    #[action]
    async fn rename(&mut self, title: String) -> String {
        std::mem::replace(&mut self.title, title)
    }
}

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(Registry::new().actor::<Report>())
}
