//! A small change of a page is logged as a patch.

use clinch_shard::images::{Fold, Name};
use clinch_storage::Write;
use clinch_types::{Key, RegionId};

use super::*;
use crate::unpatching::{is_stored, unpatch};

/// Adds rows in a random order of their index, one in each turn.
async fn insert(base: &BaseHandle, rows: std::ops::Range<u64>) {
    for row in rows {
        let a = row.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 1;
        write(
            base,
            &[&format!("INSERT INTO t (a, b) VALUES ({a}, 'row {row}')")],
        )
        .await;
    }
}

/// All writes of the log, in order.
fn logged(engine: &Engine) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
    let log = engine.log();
    let writes = log.iter().flat_map(|batch| batch.mutations()).map(Result::unwrap);
    Vec::from_iter(writes.map(|mutation| match mutation.write {
        Write::Put(value) | Write::PutFresh(value) => (mutation.key.to_vec(), Some(value.to_vec())),
        _ => (mutation.key.to_vec(), None),
    }))
}

/// The other record with their letter is the head.
pub(super) fn count(engine: &Engine) -> usize {
    records(engine, b'd').saturating_sub(1)
}

fn start_with_log(region: u16) -> (Engine, BaseHandle) {
    let engine = Engine::start_in(registry(), RegionId(region));
    let base = engine.get::<Base>("a");
    (engine, base)
}

#[tokio::test(start_paused = true)]
async fn sql_insert_logs_little() {
    let (engine, base) = start_with_log(0);
    let bytes = || {
        logged(&engine)
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len))
            .sum::<usize>()
    };
    insert(&base, 0..300).await;
    let before = bytes();
    insert(&base, 300..500).await;
    let each = (bytes() - before) / 200;
    assert!(each < 1700, "{each} bytes for a row in two tables and an index");

    engine.restart(registry()).await;
    insert(&base, 500..502).await;
    engine.restart(registry()).await;
    assert_sound(&base).await;
}

#[tokio::test(start_paused = true)]
async fn sql_overwritten_value_is_in_no_record_after_unpatching() {
    for is_asleep in [false, true] {
        let (engine, base) = start();
        let row = "INSERT INTO t (a, b) VALUES (7, 'FIRST-9999')";
        write(&base, &[row, &fill(2)]).await;
        write(&base, &["UPDATE t SET b = 'other+3333' WHERE a = 7"]).await;
        if is_asleep {
            engine.restart(registry()).await;
        }
        assert!(is_stored(&engine, "FIRST-9999"));
        unpatch(&engine).await;
        assert!(!is_stored(&engine, "FIRST-9999") && count(&engine) == 0);
        engine.restart(registry()).await;
        assert_eq!(
            value(&base, "SELECT b FROM t WHERE a = 7").await,
            "other+3333".into()
        );
        assert_sound(&base).await;
    }
}

#[tokio::test(start_paused = true)]
async fn sql_patches_move_as_whole_pages_and_end_with_their_actor() {
    let ((old, base), (new, _)) = (start_with_log(0), start_with_log(1));
    old.send_moves_to(&new);
    insert(&base, 0..50).await;
    let (id, patches) = (base.resolve().await.unwrap(), count(&old));
    crate::record_kinds::move_actor(id, &old, &new, RegionId(1)).await;
    assert!(patches > 0 && count(&new) == 0 && records(&old, b'd') == 0);
    let base = new.get_by_id::<Base>(id);
    insert(&base, 50..52).await;
    assert!(count(&new) > 0);
    assert_sound(&base).await;
    base.destroy().await.unwrap();
    assert_eq!(records(&new, b'd'), 0);
}

#[tokio::test(start_paused = true)]
async fn sql_image_from_the_writes_of_a_backup_has_whole_pages() {
    let pages = async |has_patches: bool| {
        let (mut engine, base) = start_with_log(0);
        insert(&base, 0..50).await;
        if !has_patches {
            // A move writes the pages whole.
            let (new, _) = start_with_log(1);
            engine.send_moves_to(&new);
            crate::record_kinds::move_actor(base.resolve().await.unwrap(), &engine, &new, RegionId(1)).await;
            engine = new;
        }
        assert_eq!(count(&engine) > 0, has_patches);
        let name = Name {
            namespace: "default".into(),
            actor_type: "base".into(),
            key: Key::new(["a"]).unwrap(),
        };
        let mut fold = Fold::of_names([&name]);
        fold.begin_shard(None).unwrap();
        for (key, value) in logged(&engine) {
            fold.apply(&key, value.as_deref()).unwrap();
        }
        fold.end_shard().unwrap();
        let mut rows = crate::images::rows_of(&fold, &fold.actor(&name).unwrap().unwrap());
        rows.retain(|(key, _)| matches!(key[0], b'p' | b'd'));
        assert!(rows.len() > 3);
        rows
    };
    assert!(pages(true).await == pages(false).await);
}

#[tokio::test(start_paused = true)]
async fn sql_page_whose_patch_does_not_fit_is_an_error() {
    let (engine, base) = start();
    insert(&base, 0..50).await;
    let found = engine
        .reader()
        .scan(Bound::Included(b"d"), Bound::Excluded(b"e"), usize::MAX, false);
    for (key, patch) in found.unwrap().into_iter().skip(1) {
        engine.damage(&key, &[&[0; 4], &patch[4..]].concat());
    }
    engine.restart(registry()).await;
    assert_eq!(
        code(
            base.read("SELECT max(b), (SELECT sum(a % 2) FROM t) FROM t".into())
                .await
        ),
        "sql.storage"
    );
}
