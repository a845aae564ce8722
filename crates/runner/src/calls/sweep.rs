//! Names the calls that are stuck, and counts the failures that no runner has reported.
//!
//! A runner's report says more than the node of a caller knows, and may go to any node. So a node asks all others before it speaks itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::watch::kind_of;
use crate::runners::{PeerRequest, Runners};

const EVERY: Duration = Duration::from_secs(1);

impl Runners {
    /// Runs as long as the node. It has no timer while there is no call.
    pub(crate) async fn sweep_calls(self: Arc<Self>) {
        let (calls, mut guards) = (&self.calls, BTreeMap::new());
        loop {
            if guards.is_empty() && calls.log.lock().is_idle() {
                calls.has_work.notified().await;
            }
            tokio::time::sleep(EVERY).await;
            let (now, mut heard) = (Instant::now(), BTreeSet::new());
            let must_ask = calls.log.lock().expire(now);
            if must_ask {
                let others: Vec<BTreeSet<u128>> = self.ask_peers(&PeerRequest::Heard).await;
                heard.extend(others.into_iter().flatten().chain(calls.heard()));
            }
            let unexplained = calls.log.lock().take_unexplained(&heard, now);
            for (subject, failed) in unexplained {
                calls.fail(subject, kind_of(&failed.error), failed, 1);
            }
            let (all, mut before) = (calls.log.lock().stuck(&heard, now), std::mem::take(&mut guards));
            for stuck in all {
                let call = &stuck.call;
                let begin = || {
                    calls.troubles.stuck(
                        call.subject.who(),
                        &call.what,
                        call.began,
                        stuck.waits_for.clone(),
                    )
                };
                let guard = before.remove(&stuck.id).unwrap_or_else(begin);
                guard.waits_for(stuck.waits_for);
                guards.insert(stuck.id, guard);
            }
        }
    }
}
