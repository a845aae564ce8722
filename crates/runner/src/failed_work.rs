//! Schedules and messages that have failed in a hosted actor. The preload hands them over, and the shard keeps them as failed sends.
//!
//! Invariant: the preload gets its answer only after the commit, because it then deletes its own record.
//! Not here: that record in the shard, and its retry (`clinch-shard`).

use std::time::Duration;

use clinch_actor::stored::to_cbor;
use clinch_types::sends::{FailedWork, SendsQuery};
use clinch_types::{CallError, CallOp, hosted};

use crate::protocol::Headers;
use crate::runners::Runners;

/// The preload waits for 5 s.
const TIMEOUT: Duration = Duration::from_secs(4);

impl Runners {
    /// Lists work among the failed sends of its actor. The caller has checked the runner's token for the namespace of the work.
    ///
    /// # Errors
    /// As any call, if that namespace has no such hosted actor, and before the newest data layout.
    pub async fn keep_failed(&self, work: FailedWork) -> Result<(), CallError> {
        let actor = work.actor;
        let request = to_cbor(&SendsQuery {
            keep: Some(work),
            ..SendsQuery::default()
        });
        self.router
            .ask_owner(actor, CallOp::Sends { request }, None, TIMEOUT)
            .await?;
        Ok(())
    }
}

/// Gives a retry its secret as the parameters of its connection. With them the preload lets it pass the hooks that admit clients.
pub(crate) fn add_secret(action: &str, args: &[u8], headers: &mut Headers) {
    if action == hosted::RETRY
        && let Ok((_, secret, _)) = ciborium::from_reader::<(String, String, String), _>(args)
    {
        let json = serde_json::Value::String(secret).to_string();
        headers.push(("x-rivet-conn-params".to_owned(), json));
    }
}
