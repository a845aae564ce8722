//! Calls whose callers leave while they wait for their actor, at each node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::prelude::*;
use clinch_types::limits::ABANDONED_AFTER;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::common::TestCluster;

static IS_BLOCKED: AtomicBool = AtomicBool::new(false);

#[derive(Default, Serialize, Deserialize)]
struct Turnstile(u32);

#[clinch::actor(name = "turnstile")]
impl Turnstile {
    #[action]
    async fn block(&mut self) {
        IS_BLOCKED.store(true, Ordering::Relaxed);
        while IS_BLOCKED.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.0 += 100;
    }

    #[action]
    fn pass(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_call_does_not_start_after_its_caller_has_left_any_node() {
    let cluster = TestCluster::start(3, Registry::new().actor::<Turnstile>()).await;
    cluster.settled().await;
    let handles = [0, 1, 2].map(|node| cluster.node(node).cluster().get::<Turnstile>("gate"));
    let blocking = tokio::spawn(handles[0].block().into_future());
    while !IS_BLOCKED.load(Ordering::Relaxed) {
        assert!(!blocking.is_finished());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // It has started, so it goes on.
    blocking.abort();
    let calls = join_all(handles.iter().map(|handle| handle.pass().into_future()));
    let left = tokio::time::timeout(ABANDONED_AFTER * 2, calls).await;
    assert!(left.is_err(), "the actor is blocked");
    // Each call follows the notices of its node, and waits in their place.
    let staying = join_all(handles.iter().map(|handle| handle.pass().into_future()));
    let (counts, ()) = tokio::join!(staying, async {
        tokio::time::sleep(ABANDONED_AFTER).await;
        IS_BLOCKED.store(false, Ordering::Relaxed);
    });
    assert_eq!(counts.into_iter().flatten().max(), Some(103));
}
