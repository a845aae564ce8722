//! Reads the state, the workflow and the pages of a hosted actor for a search: on the search's thread, and without a turn of the storage actor.
//!
//! Not here: reading at one moment, and the limit of time (`clinch-shard`).

use std::sync::Arc;

use clinch_actor::Error;
use clinch_actor::stored::{HostedReader, StoredKv, StoredPages};
use clinch_types::find::Run;

use super::workflow::{self, History};
use crate::sql;
use crate::storage::{OLD_STATE, Record};

/// A registry needs it among its data for a search of TypeScript actors.
pub const READER: HostedReader = HostedReader { state, run, pages };

fn state(record: &[u8], kv: Arc<dyn StoredKv>) -> Result<Option<(Vec<u8>, bool)>, Error> {
    let record: Record = ciborium::from_reader(record).map_err(Error::internal)?;
    if record.has_pages() {
        let query = "SELECT state FROM _rivet_actor_state LIMIT 1";
        let value = sql::fold_stored(
            record,
            kv.clone(),
            query,
            |value: &mut Option<ciborium::Value>, mut row| *value = row.pop(),
        )?;
        if let Some(value) = value {
            return value
                .into_bytes()
                .map(|state| Some((state, true)))
                .map_err(|_| Error::internal("its stored state is not a blob"));
        }
    }
    // An actor of an earlier RivetKit has this entry until a later one has written the row.
    kv.get(&OLD_STATE)?
        .map(|entry| Ok((super::state_in(&entry)?, false)))
        .transpose()
}

fn pages(record: &[u8], kv: Arc<dyn StoredKv>) -> Result<StoredPages, Error> {
    let record: Record = ciborium::from_reader(record).map_err(Error::internal)?;
    let count = record.size_in_any_version(|key| kv.get(key))?;
    Ok(StoredPages {
        count,
        page: Box::new(move |number| record.page_in_any_version(number, |key| kv.get(key))),
    })
}

fn run(record: &[u8], kv: Arc<dyn StoredKv>) -> Result<Option<Run>, Error> {
    let record: Record = ciborium::from_reader(record).map_err(Error::internal)?;
    let history = if record.has_pages() {
        sql::fold_stored(record, kv, workflow::QUERY, History::add_row)?
    } else {
        History::in_stored(&*kv)?
    };
    Ok(history.run().map(workflow::Run::summary))
}
