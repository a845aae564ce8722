//! A copy in another region is promoted in the middle of an import.

use clinch_shard::{CopyFilter, CopyMark, CopyPart, Wanted};
use clinch_types::ShardId;

use super::*;

#[tokio::test(start_paused = true)]
async fn copy_that_is_promoted_after_any_batch_of_an_import_has_one_whole_actor() {
    for is_fork in [false, true] {
        let (home, _, mut image) = scene().await;
        if is_fork {
            (image.name, image.plan.keeps) = (name("book", "b"), None);
        }
        let before = home.log().len();
        image.import(&home, 1).await.unwrap();
        let wanted = Wanted {
            namespaces: ["default".to_owned()].into(),
            slots: [image.name.slot()].into_iter().collect(),
        };
        let (log, mut editions) = (home.log(), Vec::new());
        for copied in before..=log.len() {
            let copy = Engine::start_in(registry(), RegionId(1));
            for batch in &log[..copied] {
                let rows = CopyFilter::new(&home.reader(), &wanted).writes(batch).unwrap();
                let mark = CopyMark::new(wanted.namespaces.clone(), 0, copy.now());
                let part = CopyPart {
                    source: ShardId(1 << 16),
                    rows,
                    page: None,
                    mark,
                };
                let (done, stored) = tokio::sync::oneshot::channel();
                copy.with_shard(|shard| shard.store_copy(part, done)).await;
                stored.await.unwrap().unwrap();
            }
            copy.change_homes(|homes| homes.pinned.extend([("default".into(), RegionId(1))]));
            sleep(Duration::from_secs(10)).await;
            copy.restart(registry()).await;
            if ask(&copy, &image.name, 0, Step::Watch).await.unwrap() == Reply::Ready {
                editions.push(
                    copy.get::<Book>(image.name.key.to_string())
                        .edition()
                        .await
                        .unwrap(),
                );
            }
            assert!(
                of_imports(&copy) <= 1,
                "staged rows are left after batch {copied}"
            );
        }
        assert!(
            editions.ends_with(&[2; 3]),
            "the exchange takes several batches: {editions:?}"
        );
        editions.dedup();
        assert_eq!(editions, [3, 2][usize::from(is_fork)..]);
    }
}
