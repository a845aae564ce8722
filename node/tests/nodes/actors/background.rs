//! The background work of an actor goes on at the next owner.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::common::{TestCluster, eventually};
use clinch::prelude::*;
use clinch_types::{Key, Target};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The events of each actor, by its key.
static STORY: Mutex<BTreeMap<String, Vec<&'static str>>> = Mutex::new(BTreeMap::new());

fn tell(key: impl ToString, what: &'static str) {
    STORY.lock().entry(key.to_string()).or_default().push(what);
}

fn story(key: &str) -> Vec<&'static str> {
    STORY.lock().get(key).cloned().unwrap_or_default()
}

/// The latest tick of the game. Tests read it without a call, because a call would wake the actor.
static TICKED: AtomicU64 = AtomicU64::new(0);

/// Counts ticks in its background work.
#[derive(Default, Serialize, Deserialize)]
struct Game {
    ticks: u64,
}

#[clinch::actor(name = "game")]
impl Game {
    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        loop {
            let ticks = c.update(|game| {
                game.ticks += 1;
                game.ticks
            });
            let ticks = ticks.await?;
            TICKED.store(ticks, Ordering::Relaxed);
            if ticks == 5 {
                tell(c.key(), "fails");
                return Err(Error::user("broken", "on purpose"));
            }
            tokio::select! {
                () = c.cancelled() => return Ok(()),
                () = tokio::time::sleep(Duration::from_millis(20)) => {}
            }
        }
    }

    #[action]
    fn ticks(&self) -> u64 {
        self.ticks
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Game>()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_hook_that_fails_is_begun_again_and_another_owner_goes_on_with_it() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let target = Target::Key {
        namespace: "default".into(),
        name: "game".into(),
        key: Key::new(["g"]).unwrap(),
        create: None,
    };
    let (_, owner) = cluster.owner(0, &target).unwrap();
    let game = cluster.node((owner + 1) % 3).cluster().get::<Game>("g");
    game.ticks().await.unwrap();
    eventually("it has failed and gone on", || async {
        game.ticks().await.unwrap() > 8
    })
    .await;
    assert_eq!(story("g"), ["fails"]);
    cluster.stop_node(owner).await;
    let before = TICKED.load(Ordering::Relaxed);
    // There is no call: the new owner wakes the actor because of its background work.
    eventually("it goes on without a call", || async {
        TICKED.load(Ordering::Relaxed) > before + 20
    })
    .await;
    assert!(game.ticks().await.unwrap() > before + 20);
}
