//! The first start of a fork: RivetKit draws a new token for its inspector if it finds none, and from 3.1 on runs a hook.
//!
//! Invariant: the mark of the fork is deleted last, so an interrupted start does this again.

use bincode::{Decode, Encode};
use clinch_actor::{Ctx, Error};
use clinch_types::codec;

use super::actor::INSPECTOR_TOKEN;
use super::keys::{FORKED, LINEAGE};
use super::messages::FencedChange;
use super::{Record, Sqlite, Store, StoreError};
use crate::protocol::{Fork, SqlOp};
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

/// The actor that last started on these data. A fork finds its original here.
#[derive(Debug, Encode, Decode)]
struct Lineage {
    actor: String,
    key: String,
    original: Option<Fork>,
}

/// Records a new actor in the turn that creates it, so that [`original`] has nothing to commit.
pub(super) fn note_creation(c: &Ctx<Record>) -> Result<(), Error> {
    let own = Lineage {
        actor: c.id().to_string(),
        key: c.key().escaped(),
        original: None,
    };
    c.kv()
        .put_bytes(LINEAGE, codec::encode(&own).map_err(Error::internal)?)
}

/// Records that this actor starts, and returns its original if it is a fork. `is_marked`: it has not started as one yet.
pub(super) async fn original(
    store: &Store,
    runners: &Runners,
    key: &str,
    is_marked: bool,
) -> Result<Option<Fork>, StoreError> {
    let broken = |error| StoreError::Refused(format!("its record of forks is damaged: {error}"));
    let stored = store.get(&[LINEAGE.to_vec()]).await?.pop();
    let actor = store.id.to_string();
    let original = match stored
        .map(|(_, bytes)| codec::decode::<Lineage>(&bytes))
        .transpose()
        .map_err(broken)?
    {
        Some(last) if last.actor == actor => return Ok(last.original),
        Some(Lineage { actor, key, .. }) if is_marked => Some(Fork {
            number: runners.rng.u128(),
            actor,
            key,
        }),
        _ => None,
    };
    let own = Lineage {
        actor,
        key: key.to_owned(),
        original,
    };
    let entry = (LINEAGE.to_vec(), codec::encode(&own).map_err(broken)?);
    store.change::<()>(FencedChange::KvPut(vec![entry])).await?;
    Ok(own.original)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lineage_keeps_its_stored_form() {
        let lineage = Lineage {
            actor: "a".into(),
            key: "b".into(),
            original: Some(Fork {
                number: 7,
                actor: "c".into(),
                key: "d".into(),
            }),
        };
        assert_eq!(
            codec::encode(&lineage).unwrap(),
            b"\x01\x01a\x01b\x01\x07\x01c\x01d"
        );
    }
}
