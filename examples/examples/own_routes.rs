//! A program with all commands of `clinch`, an asynchronous set-up, and its own HTTP routes beside the gateway.
//!
//! Try `echo 5 > price.txt`, `cargo run -p clinch-examples --example own_routes -- dev`, and `curl -X POST localhost:6420/bills/ada`.

use anyhow::Context as _;
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// What the set-up provides. A connection pool is added in the same way.
struct Price(u64);

#[derive(Default, Serialize, Deserialize)]
struct Bill(u64);

#[clinch::actor(name = "bill")]
impl Bill {
    #[action]
    fn add(&mut self, c: &Ctx<Self>) -> Result<u64> {
        self.0 += c.data::<Price>()?.0;
        Ok(self.0)
    }
}

async fn add(State(cluster): State<Cluster>, Path(customer): Path<String>) -> Result<String> {
    Ok(cluster.get::<Bill>(customer).add().await?.to_string())
}

fn main() -> std::process::ExitCode {
    clinch::cli::App::new(Registry::new().actor::<Bill>())
        .setup(async |registry| {
            let price = tokio::fs::read_to_string("price.txt")
                .await
                .context("price.txt")?;
            Ok(registry.data(Price(price.trim().parse()?)))
        })
        .routes(|node| {
            let price = node.data::<Price>().expect("the set-up adds it");
            Router::new()
                .route("/", get(format!("each item costs {}", price.0)))
                .route("/bills/{customer}", post(add))
                .with_state(node.cluster().clone())
        })
        .main()
}
