//! A node of a Clinch cluster, with one actor.

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

#[global_allocator]
static ALLOCATOR: clinch::Allocator = clinch::Allocator;

/// The state of the actor. Each key has a counter of its own.
#[derive(Default, Serialize, Deserialize)]
struct Counter {
    count: i64,
}

#[clinch::actor(name = "counter")]
impl Counter {
    /// The caller gets the answer when a majority of the replicas has stored the change.
    #[action]
    fn increment(&mut self, by: i64) -> i64 {
        self.count += by;
        self.count
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Counter>()
}

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(registry())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_key_has_its_own_count() {
        let node = registry().start_local().await.unwrap();
        let counter = |key: &str| node.cluster().get::<Counter>(key);
        assert_eq!(counter("a").increment(2).await.unwrap(), 2);
        assert_eq!(counter("a").increment(3).await.unwrap(), 5);
        assert_eq!(counter("b").increment(1).await.unwrap(), 1);
        node.stop().await;
    }
}
