//! The first start of a fork: RivetKit draws a new token for its inspector if it finds none.
//!
//! Invariant: the mark of the fork is deleted last, so an interrupted start does this again.

use super::actor::INSPECTOR_TOKEN;
use super::keys::FORKED;
use super::messages::FencedChange;
use super::{Sqlite, Store, StoreError};
use crate::protocol::SqlOp;
use crate::runners::Runners;
use crate::sql::Engine;

/// Deletes the token that the fork has from its original.
pub(super) async fn forget_token(
    store: &Store,
    runners: &Runners,
    namespace: &str,
) -> Result<(), StoreError> {
    if store.confirm().await? > 0 {
        let forget = SqlOp::Script("UPDATE _rivet_runtime SET inspector_token = NULL".to_owned());
        let mut pages = Sqlite::new(store.clone(), true);
        match Engine::default()
            .run(runners, namespace, &mut pages, forget)
            .await
        {
            Ok(_) => {}
            // Its RivetKit has only the KV entry.
            Err(StoreError::Refused(why)) if why.contains("no such table") => {}
            Err(StoreError::Refused(why)) => {
                tracing::warn!(actor = %store.id, why, "a fork keeps the inspector token of its original");
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
    store
        .change(FencedChange::KvDelete(vec![
            INSPECTOR_TOKEN.to_vec(),
            FORKED.to_vec(),
        ]))
        .await
}
