//! A turn writes what it changes of a large state, and every later owner reads the whole state.

use std::ops::Bound;
use std::time::Duration;

use clinch::Consistency;
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_storage::Write;
use clinch_types::{RegionId, hash_128};
use serde::{Deserialize, Serialize};

use crate::unpatching::{is_stored, unpatch};

#[derive(Event)]
struct Typing;

/// Removes `1` lines at line `0`, and puts `2` new ones there.
type Edit = (usize, usize, usize);

fn edit(lines: &mut Vec<String>, (at, removed, added): Edit, turn: u64) {
    let at = at.min(lines.len());
    let line = |n| {
        format!(
            "{:032x} says the same words as all of the others in this room do",
            draw(turn, n)
        )
    };
    lines.splice(at..lines.len().min(at + removed), (0..added).map(line));
}

fn draw(turn: u64, n: usize) -> u128 {
    hash_128(&[&turn.to_le_bytes(), &n.to_le_bytes()])
}

macro_rules! text {
    ($name:ident, $text:literal, $durability:literal) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name {
            turns: u64,
            lines: Vec<String>,
        }

        #[clinch::actor(name = $text, durability = $durability, events(Typing))]
        impl $name {
            #[action]
            fn edit(&mut self, c: &Ctx<Self>, change: Edit, turn: u64, then: String) -> Result<()> {
                edit(&mut self.lines, change, turn);
                self.turns += 1;
                match then.as_str() {
                    "fail" => return Err(Error::user("no", "changed my mind")),
                    "save" => c.save(),
                    "sleep" => c.sleep(),
                    _ => {}
                }
                Ok(())
            }

            #[action]
            fn typing(&mut self, c: &Ctx<Self>) {
                c.broadcast(Typing);
            }

            #[action]
            async fn emit(c: Ctx<Self>) -> Result<()> {
                c.emit(Typing).await
            }

            #[action]
            fn nothing(&mut self) {}

            #[action]
            fn lines(&self) -> Vec<String> {
                self.lines.clone()
            }
        }
    };
}

text!(Text, "text", "replicated");
text!(Draft, "draft", "may lose 1h");

fn registry() -> Registry {
    Registry::new().actor::<Text>().actor::<Draft>()
}

/// The bytes of all committed batches.
fn logged(engine: &Engine) -> usize {
    let size = |write: clinch_storage::Mutation| match write.write {
        Write::Put(value) | Write::PutFresh(value) => write.key.len() + value.len(),
        Write::Delete => write.key.len(),
    };
    let log = engine.log();
    log.iter()
        .flat_map(|batch| batch.mutations())
        .map(|write| size(write.unwrap()))
        .sum()
}

/// The bytes of all bases and sealed patches.
fn stored_parts(engine: &Engine) -> usize {
    let parts = engine
        .reader()
        .scan(Bound::Included(b"s"), Bound::Excluded(b"t"), usize::MAX, false);
    parts.unwrap().iter().map(|(_, value)| value.len()).sum()
}

#[tokio::test(start_paused = true)]
async fn large_states_cost_what_a_turn_changes() {
    let engine = Engine::start_in(registry(), RegionId(0));
    let text = engine.get::<Text>("a");
    text.edit((0, 0, 2000), 0, String::new()).await.unwrap();
    let mut events = engine.subscribe(text.resolve().await.unwrap());
    let before = logged(&engine);
    assert!(before > 180_000);
    text.nothing().await.unwrap();
    assert_eq!(logged(&engine), before, "a turn that changes nothing is a read");
    text.typing().await.unwrap();
    text.emit().await.unwrap();
    assert!(logged(&engine) - before < 600, "{}", logged(&engine) - before);
    assert!(events.recv().await.is_some() && events.recv().await.is_some());
    for turn in 1..=100 {
        text.edit((usize::MAX, 0, 1), turn, String::new()).await.unwrap();
    }
    let each = (logged(&engine) - before) / 100;
    assert!(each < 700, "an append writes {each} bytes");
}

#[tokio::test(start_paused = true)]
async fn large_states_from_before_layout_6_get_patches_and_shrink_again() {
    let engine = crate::old_work::logs("whole-state")[0].open(registry()).await;
    let text = engine.get::<Text>("a");
    assert_eq!(
        (text.lines().await.unwrap().len(), stored_parts(&engine)),
        (200, 0)
    );
    text.edit((0, 0, 800), 3, String::new()).await.unwrap();
    assert!(stored_parts(&engine) > 90_000);
    engine.restart(registry()).await;
    text.edit((0, 900, 0), 1, String::new()).await.unwrap();
    assert!((9000..14_000).contains(&stored_parts(&engine)));
    text.edit((0, 99, 0), 2, String::new()).await.unwrap();
    assert_eq!(stored_parts(&engine), 0);
    engine.restart(registry()).await;
    assert_eq!(text.lines().await.unwrap().len(), 1);
}

/// Makes random edits, several to a batch, between failing turns, sleep and changes of the owner. Returns whether every read was right.
/// With `unpatches`, the shard is also stored without patches, beside the edits and after them.
async fn edits_read_back(name: &str, unpatches: bool) -> bool {
    let engine = Engine::start(registry());
    let actor = engine.raw(name, "a");
    let mut lines = Vec::new();
    for turn in (0..600).step_by(3) {
        let edits = (turn..turn + 3).map(|turn| {
            let number = |n: usize, end: usize| draw(turn, n + 1_000_000) as usize % end;
            let most = [2, 2, 9, 9, 9, 9, 80][number(0, 7)];
            let change = (number(1, lines.len() + 1), number(2, most), number(3, most + 1));
            let then = ["", "", "", "save", "save", "fail", "sleep"][number(4, 7)];
            if then != "fail" {
                edit(&mut lines, change, turn);
            }
            actor.action::<()>("edit", (change, turn, then)).into_future()
        });
        let edits = futures_util::future::join_all(edits.collect::<Vec<_>>());
        let unpatch_at = async |rest: u64| {
            if unpatches && turn % 7 == rest {
                unpatch(&engine).await;
            }
        };
        futures_util::future::join(edits, unpatch_at(0)).await;
        unpatch_at(3).await;
        match turn % 45 {
            0 => engine.restart(registry()).await,
            // Longer than an actor keeps its sealed state.
            15 => tokio::time::sleep(Duration::from_secs(22)).await,
            _ => {}
        }
        let read = actor.action::<Vec<String>>("lines", [(); 0]);
        let stale = Consistency::stale(Duration::from_secs(turn % 2));
        if read.consistency(stale).await.ok().as_ref() != Some(&lines) {
            return false;
        }
    }
    lines.len() > 50
}

/// Moves an actor with sealed patches to another region. Returns whether it arrives whole.
async fn a_move_keeps_the_state() -> bool {
    let [old, new] = [0, 1].map(|region| Engine::start_in(registry(), RegionId(region)));
    old.send_moves_to(&new);
    new.send_moves_to(&old);
    let text = old.get::<Text>("a");
    for (turn, added) in [(0, 100), (1, 10), (2, 1)] {
        text.edit((0, 0, added), turn, String::new()).await.unwrap();
    }
    let (id, lines) = (text.resolve().await.unwrap(), text.lines().await.unwrap());
    crate::record_kinds::move_actor(id, &old, &new, RegionId(1)).await;
    stored_parts(&old) == 0 && new.get_by_id::<Text>(id).lines().await.ok() == Some(lines)
}

#[tokio::test(start_paused = true)]
async fn large_states_read_back_after_any_edits_and_after_a_move() {
    for unpatches in [false, true] {
        assert!(edits_read_back("text", unpatches).await);
        assert!(edits_read_back("draft", unpatches).await);
    }
    assert!(a_move_keeps_the_state().await);
}

#[tokio::test(start_paused = true)]
async fn large_states_keep_no_removed_line_after_unpatching() {
    for is_asleep in [false, true] {
        let (engine, mut lines) = (Engine::start(registry()), Vec::new());
        let text = engine.get::<Text>("a");
        edit(&mut lines, (0, 0, 200), 0);
        text.edit((0, 0, 200), 0, String::new()).await.unwrap();
        let removed = lines.remove(5);
        text.edit((5, 1, 0), 1, String::new()).await.unwrap();
        if is_asleep {
            engine.restart(registry()).await;
        }
        assert!(is_stored(&engine, &removed));
        unpatch(&engine).await;
        assert!(!is_stored(&engine, &removed));
        engine.restart(registry()).await;
        assert_eq!(text.lines().await.unwrap(), lines);
    }
}

#[cfg(all(feature = "planted", debug_assertions))]
#[tokio::test(start_paused = true)]
async fn large_states_with_a_planted_bug_do_not_read_back() {
    use clinch_types::probe::plant;
    plant(Some("patch-against-unwritten-state"));
    assert!(!edits_read_back("draft", false).await);
    plant(Some("base-keeps-patches"));
    assert!(!edits_read_back("text", false).await);
    plant(Some("move-without-patches"));
    assert!(!a_move_keeps_the_state().await);
}
