//! An actor that fails, parks and hangs on request. The browser tests of the inspector use it (`crates/gateway/tests/inspector-pages`).

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Parcel {
    labels: u32,
}

#[clinch::actor(name = "parcel")]
impl Parcel {
    #[action]
    fn start(&mut self, c: &Ctx<Self>, parks: bool) -> Result<()> {
        c.me().deliver(parks).start()
    }

    #[action]
    async fn hang(&mut self) {
        self.labels += 1;
        std::future::pending::<()>().await;
    }

    /// It fails at `ship`, and succeeds when it is continued.
    #[workflow]
    async fn deliver(w: Flow<Self>, parks: bool) -> Result<()> {
        w.update("label", |parcel, _| {
            parcel.labels += 1;
            Ok(())
        })
        .await?;
        assert!(!parks, "the address has no street");
        let ship = w.step("ship", |s| async move {
            match s.attempt() {
                1 => Err(Error::internal("the carrier is closed")),
                _ => Ok(()),
            }
        });
        ship.attempts(1).await
    }
}

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(Registry::new().actor::<Parcel>())
}
