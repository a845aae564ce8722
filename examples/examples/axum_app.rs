//! A web application with a node inside: its handlers call actors like any other async function.
//!
//! Try `curl -X POST localhost:PORT/carts/ada/items/apple`, then `curl localhost:PORT/carts/ada`. Clients can also call
//! the actors directly, through the gateway at `http://localhost:PORT/api/actors`.
//!
//! With the arguments `CONFIG ADDRESS` it is one node of a cluster, as in `clinch faults --args '{{config}} {{address}}'`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use clinch::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

/// The cart of one customer; the key is the customer's name.
#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: BTreeMap<String, u32>,
}

#[clinch::actor(name = "cart")]
impl Cart {
    #[action]
    fn add(&mut self, item: String) -> Result<u32> {
        if self.items.len() >= 100 {
            return Err(Error::user(
                "cart_full",
                "a cart holds at most 100 kinds of items",
            ));
        }
        let count = self.items.entry(item).or_default();
        *count += 1;
        Ok(*count)
    }

    #[action]
    fn items(&self) -> BTreeMap<String, u32> {
        self.items.clone()
    }
}

async fn add(
    State(cluster): State<Cluster>,
    Path((customer, item)): Path<(String, String)>,
) -> Result<String> {
    let count = cluster.get::<Cart>(customer).add(item).await?;
    Ok(format!("{count}\n"))
}

async fn show(State(cluster): State<Cluster>, Path(customer): Path<String>) -> Result<String> {
    let items = cluster.get::<Cart>(customer).items().await?;
    Ok(items
        .into_iter()
        .map(|(item, count)| format!("{count} {item}\n"))
        .collect())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let (registry, args) = (
        Registry::new().actor::<Cart>(),
        Vec::from_iter(std::env::args().skip(1)),
    );
    let dir;
    let (node, address) = if let [file, address] = &args[..] {
        (
            registry.node_from(clinch::Settings::load(file)?),
            address.as_str(),
        )
    } else {
        dir = tempfile::tempdir()?;
        let mut config = NodeConfig::embedded(dir.path())?;
        // Only for this toy: whoever reaches the server may do everything. An application sets `config.tokens` instead.
        config.insecure = true;
        (registry.node(config), "127.0.0.1:0")
    };
    let node = node.start().await?;
    node.ready(Duration::from_secs(60)).await?;
    let app = Router::new()
        .route("/carts/{customer}", get(show))
        .route("/carts/{customer}/items/{item}", post(add))
        .with_state(node.cluster().clone())
        .nest_service("/api/actors", node.router());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    axum::serve(listener, app).with_graceful_shutdown(stop).await?;
    node.stop().await;
    Ok(())
}
