//! What tests need to store a shard without patches, as a backup does.

use std::ops::Bound;
use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_shard::{Unpatched, Unpatching};

/// Takes all steps.
pub(crate) async fn unpatch(engine: &Engine) {
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        let (done, is_done) = tokio::sync::oneshot::channel();
        engine
            .with_shard(move |shard| Unpatching(shard).step((from, true), done))
            .await;
        let step = is_done.await.unwrap().unwrap();
        let step = step.downcast::<Unpatched>().unwrap();
        if step.waits {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        next = step.next;
    }
}

/// Whether any record has this text.
pub(crate) fn is_stored(engine: &Engine, text: &str) -> bool {
    let records = engine
        .reader()
        .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
    let has = |value: &[u8]| value.windows(text.len()).any(|bytes| bytes == text.as_bytes());
    records.unwrap().iter().any(|(_, value)| has(value))
}
