//! What a starting node does at the moment. Its gateway says so while it refuses requests.

use std::sync::Arc;

use parking_lot::Mutex;

tokio::task_local! {
    /// The stage of the start that runs in this task.
    static STAGE: Stage;
}

/// What a starting node does at the moment.
#[derive(Clone, Default)]
pub(crate) struct Stage(Arc<Mutex<String>>);

impl Stage {
    /// Runs the start of a node, whose steps call [`note_stage`].
    pub(crate) async fn follow<T>(self, start: impl Future<Output = T>) -> T {
        STAGE.scope(self, start).await
    }

    /// The last text that was noted. It is empty before the first.
    pub(crate) fn text(&self) -> String {
        self.0.lock().clone()
    }
}

/// Notes what the starting node does now, as in "it reads its data directory". Has no effect in a node that runs.
pub(crate) fn note_stage(text: impl Into<String>) {
    let _is_running = STAGE.try_with(|stage| *stage.0.lock() = text.into());
}
