use clinch_actor::{Ctx, Flow, Result};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Order;

#[clinch_actor::actor(name = "order", crate = "clinch_actor")]
impl Order {
    #[workflow]
    async fn with_self(&mut self, _w: Flow<Self>) -> Result<()> {
        Ok(())
    }

    #[workflow]
    async fn with_context(_c: Ctx<Self>) -> Result<()> {
        Ok(())
    }

    #[workflow(attempts = 3)]
    async fn with_option(_w: Flow<Self>) -> Result<()> {
        Ok(())
    }
}

fn main() {}
